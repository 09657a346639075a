package quorum

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

const (
	raftFile  = metaDir + "/raft/00000000000000000000.log"
	metaFile  = metaDir + "/00000000000000000000.log"
	statePath = metaDir + "/" + stateName
)

// alter durably replaces a file's contents with the result of change, or removes the file if
// change returns nil.
func alter(t testing.TB, fs vfs.FS, name string, change func([]byte) []byte) {
	t.Helper()
	data, err := vfs.ReadFile(fs, name, 1<<30)
	if err == nil {
		if data = change(data); data == nil {
			err = errors.Join(fs.Remove(name), fs.SyncDir(filepath.Dir(name)))
		} else {
			err = vfs.WriteFileSync(fs, name, data, 0o644)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
}

// flip changes the bytes at some positions, which count from the end if they are negative.
func flip(at ...int) func([]byte) []byte {
	return func(b []byte) []byte {
		for _, i := range at {
			b[(i+len(b))%len(b)] ^= 0x41
		}
		return b
	}
}

func remove([]byte) []byte  { return nil }
func halve(b []byte) []byte { return b[:len(b)/2] }

func allFiles(t testing.TB, fs vfs.FS, dir string) map[string]string {
	t.Helper()
	list, _ := fs.ReadDir(dir) // a missing directory has no files
	out := map[string]string{}
	for _, e := range list {
		name := join(dir, e.Name())
		if e.IsDir() {
			maps.Copy(out, allFiles(t, fs, name))
		} else if data, err := vfs.ReadFile(fs, name, 1<<30); err == nil {
			out[name] = string(data)
		}
	}
	return out
}

// stoppedVoter returns the disk of a single voter with 12 topics, after a clean stop.
func stoppedVoter(t *testing.T, snapshots bool) (fs *vfs.Mem, snapshot string) {
	fs = vfs.NewMem()
	cfg := testConfig(fs, 1, 1)
	if snapshots {
		cfg.SnapshotBytes = 1500
		cfg.KeepEntries = 2
	}
	n := startNode(t, cfg)
	joinBroker(n, 1, 1)
	for i := range 12 {
		do[*kmsg.CreateTopicsResponse](n, createTopics(fmt.Sprint("t", i)))
		synctest.Wait()
	}
	n.close()
	id, _ := n.q.Metadata().LatestSnapshot()
	return fs.CrashClone(nil), snapshotName(metaDir, id)
}

// mustRebuild starts a single voter twice and checks that it has all topics. It returns the number
// of corruptions that the first start reported.
func mustRebuild(t *testing.T, fs *vfs.Mem, what string) (reported int) {
	t.Helper()
	for round := range 2 {
		var log bytes.Buffer
		cfg := testConfig(fs, 1, 2)
		cfg.Metrics = metric.New()
		cfg.Log = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelError}))
		n, err := tryStart(t, cfg)
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		joinBroker(n, 1, byte(2+round))
		m := n.q.Metadata()
		if got := topicNames(m.Image()); len(got) != 12 || dump(rebuilt(t, m)) != dump(m.Image()) {
			t.Fatalf("%s: topics %q, or the log differs from the image", what, got)
		}
		n.close()
		counted := 0
		for _, kind := range []string{stateKind, raftKind, metadataKind, snapshotKind} {
			counted += int(testutil.ToFloat64(corruptions(cfg.Metrics).WithLabelValues(kind)))
		}
		logged := strings.Count(log.String(), "corrupt metadata file")
		if logged != counted || round > 0 && counted > 0 {
			t.Fatalf("%s: start %d counted %d corruptions and logged:\n%s", what, round, counted, &log)
		}
		reported += counted
	}
	return reported
}

func TestASingleVoterRebuildsAnyOneFile(t *testing.T) {
	for _, snapshots := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			disk, snapshot := stoppedVoter(t, snapshots)
			names := []string{raftFile, metaFile, statePath}
			if snapshots {
				names = append(names, snapshot)
			}
			for _, name := range names {
				for how, change := range map[string]func([]byte) []byte{
					"removed": remove, "halved": halve, "first batch": flip(30), "both ends": flip(70, -70),
					"last byte": flip(-40),
				} {
					fs := disk.CrashClone(nil)
					what := fmt.Sprint(name, ", ", how, ", snapshots ", snapshots)
					alter(t, fs, name, change)
					spoiled := allFiles(t, fs, metaDir)[name]
					if mustRebuild(t, fs, what) == 0 {
						t.Errorf("%s: nothing was reported", what)
					}
					kept := slices.Collect(maps.Values(allFiles(t, fs, join(metaDir, quarantineDirName))))
					if how == "first batch" && !slices.Contains(kept, spoiled) {
						t.Errorf("%s: the bytes are not in quarantine", what)
					}
				}
			}
		})
	}
}

// The offset and the epoch of a batch are outside its checksum.
func TestNoChangedByteOfALogCostsMetadata(t *testing.T) {
	suite.Bulk(t)
	synctest.Test(t, func(t *testing.T) {
		disk, _ := stoppedVoter(t, false)
		step := 11
		if !suite.Full() {
			step = 67
		}
		for _, name := range []string{raftFile, metaFile} {
			data := []byte(allFiles(t, disk, metaDir)[name])
			last := 0
			for at := 0; at < len(data); at += 12 + int(data[at+10])<<8 + int(data[at+11]) {
				last = at
			}
			for at := range data {
				if at%step == 0 || at < 17 || at >= last && at < last+17 {
					fs := disk.CrashClone(nil)
					alter(t, fs, name, flip(at))
					if what := fmt.Sprint(name, " at ", at); mustRebuild(t, fs, what) == 0 {
						t.Errorf("%s: nothing was reported", what)
					}
				}
			}
		}
	})
}

func TestEachLogFillsTheHoleOfTheOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, _ := stoppedVoter(t, false)
		alter(t, fs, raftFile, flip(-1000))
		alter(t, fs, metaFile, flip(300, -20))
		var mu sync.Mutex
		var crashes []*vfs.Mem
		luck := rand.New(rand.NewPCG(1, 1))
		fs.OnOp(func(vfs.Op) {
			mu.Lock()
			defer mu.Unlock()
			crashes = append(crashes, fs.CrashClone(luck))
		})
		cfg := testConfig(fs, 1, 1)
		cfg.defaults()
		if _, err := repairFiles(&cfg); err != nil {
			t.Fatal(err)
		}
		fs.OnOp(nil)
		for i, disk := range append(crashes, fs) {
			mustRebuild(t, disk, fmt.Sprint("crash ", i, " of the repair"))
		}
	})
}

func TestASingleVoterThatCannotRebuildDoesNotStart(t *testing.T) {
	for what, changes := range map[string]map[string]func([]byte) []byte{
		"the last entry in both logs": {raftFile: flip(-20), metaFile: flip(-20)},
		"both logs are shorter":       {raftFile: halve, metaFile: halve},
		"the state too":               {raftFile: flip(-20), metaFile: flip(-20), statePath: remove},
	} {
		synctest.Test(t, func(t *testing.T) {
			fs, _ := stoppedVoter(t, false)
			for name, change := range changes {
				alter(t, fs, name, change)
			}
			before := allFiles(t, fs, "/data")
			_, err := tryStart(t, testConfig(fs, 1, 2))
			if !errors.Is(err, ErrCorrupt) || !strings.Contains(err.Error(), "storage recover --accept-loss") {
				t.Fatalf("%s: %v", what, err)
			}
			if _, err := Recover(fs, "/data", voter(1), false); err != nil ||
				!maps.Equal(before, allFiles(t, fs, "/data")) {
				t.Errorf("%s: files changed, or %v", what, err)
			}
			if _, err := Recover(fs, "/data", voter(1), true); err != nil {
				t.Fatal(err)
			}
			n := startNode(t, testConfig(fs, 1, 2))
			joinBroker(n, 1, 2)
			if got := topicNames(n.q.Metadata().Image()); len(got) == 0 || len(got) > 11 {
				t.Errorf("%s: topics %q after accepting the loss", what, got)
			}
			n.close()
		})
	}
}

// halt stops a node cleanly.
func (s *sim) halt(n *simNode) {
	s.mu.Lock()
	run := n.run
	n.run = nil
	s.mu.Unlock()
	run.close()
}

// roles returns the leader and the other two of three voters.
func (s *sim) roles() (leader, b, c *simNode) {
	i := int(s.active().self.ID) - 1
	return s.nodes[i], s.nodes[(i+1)%3], s.nodes[(i+2)%3]
}

// Invariant Q9: a topic is committed by two of three voters. Then one of the two loses that entry
// while the other is down.
func TestAVoterThatLostEntriesElectsNoLeaderWithoutThem(t *testing.T) {
	for what, changes := range map[string]map[string]func([]byte) []byte{
		"the last entry": {raftFile: flip(-20), metaFile: flip(-20)},
		"both logs":      {raftFile: remove, metaFile: remove},
		"the state":      {statePath: flip(30, slotSize+30), raftFile: flip(-20), metaFile: flip(-20)},
	} {
		withoutFaults(t, 3, 3, func(s *sim) {
			joinBroker(s.nodes[s.active().self.ID-1].run, 1, 1)
			time.Sleep(time.Second)
			a, b, c := s.roles()
			s.halt(c)
			s.request(createTopics("committed"))
			s.halt(a)
			s.halt(b)
			for name, change := range changes {
				alter(t, b.fs, name, change)
			}
			time.Sleep(time.Second) // frames in flight must not reach c
			s.start(b)
			s.start(c)
			time.Sleep(30 * time.Second)
			s.halt(b) // the refill state survives a restart
			s.start(b)
			time.Sleep(30 * time.Second)
			if s.active() != nil || !b.run.q.Status().Incomplete {
				t.Errorf("%s: a leader was elected without the committed entry", what)
			}
			if what != "the state" { // if the corrupt voter still has its term, its vote can elect the voter that has all entries
				s.halt(c)
			}
			s.start(a)
			wait.Until(t, what+": the refill", func() bool { return !b.run.q.Status().Incomplete })
			if _, ok := b.run.q.Metadata().Image().Topic("committed"); !ok {
				t.Errorf("%s: the topic is lost", what)
			}
		})
	}
}

func TestAllVotersRebuildTheirRaftLogsFromTheMetadataLog(t *testing.T) {
	withoutFaults(t, 3, 3, func(s *sim) {
		joinBroker(s.nodes[s.active().self.ID-1].run, 1, 1)
		s.request(createTopics("committed"))
		time.Sleep(time.Second)
		for _, n := range s.nodes {
			s.halt(n)
			alter(t, n.fs, raftFile, flip(200))
		}
		for _, n := range s.nodes {
			s.start(n)
		}
		s.request(createTopics("after"))
		if got := topicNames(s.active().Metadata().Image()); len(got) != 2 {
			t.Errorf("topics %q", got)
		}
	})
}

func TestRecoverUsesWhatARefillHasQuarantined(t *testing.T) {
	withoutFaults(t, 3, 3, func(s *sim) {
		joinBroker(s.nodes[s.active().self.ID-1].run, 1, 1)
		s.request(createTopics("committed"))
		time.Sleep(time.Second)
		for _, n := range s.nodes {
			s.halt(n)
		}
		n := s.nodes[0]
		alter(t, n.fs, statePath, remove)
		s.start(n)
		s.halt(n)
		if _, err := Recover(n.fs, "/data", n.voter(), true); err != nil {
			t.Fatal(err)
		}
		s.start(n)
		s.request(createTopics("after"))
		if got := topicNames(s.active().Metadata().Image()); len(got) != 2 {
			t.Errorf("topics %q", got)
		}
	})
}

// corrupter corrupts random files of one voter at a time, while the other faults continue.
func (s *sim) corrupter(ctx context.Context) {
	for n := s.nodes[0]; ctx.Err() == nil; time.Sleep(time.Duration(s.roll(2000)) * time.Millisecond) {
		n = s.corruptAfter(n)
	}
}

// corruptAfter corrupts a voter's files if the previously corrupted voter has caught up. It returns
// the voter that must catch up before the next corruption.
func (s *sim) corruptAfter(previous *simNode) *simNode {
	s.lifecycle <- struct{}{}
	defer func() { <-s.lifecycle }()
	n := s.nodes[s.roll(3)]
	q := s.alive(previous)
	if q == nil || q.Status().Incomplete || s.alive(n) == nil || s.alive(n).Metadata().Image().Offset() < 0 {
		return previous
	}
	if s.t.Failed() { // a node that has already exited cannot be stopped
		return previous
	}
	s.halt(n)
	s.corrupt(n)
	s.start(n)
	return n
}

func (s *sim) corrupt(n *simNode) {
	if s.roll(4) == 0 { // corrupt only the state file, because the logs must still list the voters
		alter(s.t, n.fs, statePath, flip(30, slotSize+30))
		return
	}
	files := allFiles(s.t, n.fs, metaDir)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		size := len(files[name])
		spoil := []func([]byte) []byte{halve, remove}
		switch {
		case size == 0 || strings.Contains(name, quarantineDirName) || s.roll(2) == 0:
		case name == statePath:
			alter(s.t, n.fs, name, flip(30+s.roll(2)*slotSize))
		case strings.HasSuffix(name, ".log") || strings.HasSuffix(name, checkpointSuffix):
			alter(s.t, n.fs, name, append(spoil, flip(s.roll(size)), flip(s.roll(size)))[s.roll(4)])
		}
	}
}

func TestThreeVotersLoseNothingToCorruption(t *testing.T) {
	for _, seed := range simSeeds() {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			play(t, seed, 3, func(c *Config) {
				if seed%2 == 0 {
					c.SnapshotBytes = 5_000
					c.SegmentBytes = 10_000
					c.KeepEntries = 3
				}
			}, (*sim).corrupter)
		})
	}
}

func TestCorruptionFoundWhileServingIsReplacedByASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, snapshot := stoppedVoter(t, true)
		n := startNode(t, testConfig(fs, 1, 2))
		defer n.close()
		m := n.q.Metadata()
		joinBroker(n, 1, 2)
		alter(t, fs, snapshot, flip(300))
		id, _ := m.LatestSnapshot()
		if _, err := m.OpenSnapshot(id); !errors.Is(err, ErrCorrupt) {
			t.Errorf("a corrupt snapshot is served: %v", err)
		}
		synctest.Wait()
		from := m.HighWatermark()
		do[*kmsg.CreateTopicsResponse](n, createTopics("more"))
		f, err := fs.OpenFile(metaFile, 2, 0)
		if err != nil {
			t.Fatal(err)
		}
		size, _ := f.Size()
		if _, err := f.WriteAt([]byte("XX"), size-9); errors.Join(err, f.Close()) != nil {
			t.Fatal(err)
		}
		if _, err := m.Read(from, 1<<20); err == nil {
			t.Error("a corrupt batch is served")
		}
		synctest.Wait()
		if got := dump(rebuilt(t, m)); got != dump(m.Image()) {
			t.Errorf("a reader gets\n%s", got)
		}
		if kept := allFiles(t, fs, join(metaDir, quarantineDirName)); len(kept) != 2 {
			t.Errorf("%d files in quarantine", len(kept))
		}
	})
}

func TestABrokerQuarantinesItsCorruptCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, snapshot := stoppedVoter(t, true)
		alter(t, fs, statePath, remove)
		alter(t, fs, metaFile, flip(-300))
		alter(t, fs, snapshot, flip(300))
		r, err := OpenReplica(ReplicaConfig{FS: fs, Dir: "/data"})
		if err != nil {
			t.Fatal(err)
		}
		if kept := allFiles(t, fs, join(metaDir, quarantineDirName)); len(kept) != 2 || r.Close() != nil {
			t.Errorf("%d files in quarantine", len(kept))
		}
	})
}

func TestCorruptionInTheMiddleOfKafkasLogIsNotTakenForItsEnd(t *testing.T) {
	fs := vfs.NewMem()
	k := kafkaOn(t, fs, 1, voter(1))
	k.topic("a", 1)
	at := len(k.w.out) - 5
	k.topic("b", 2)
	k.save()
	alter(t, fs, metaFile, flip(at))
	if _, err := tryStart(t, testConfig(fs, 1, 1)); !errors.Is(err, ErrCorrupt) {
		t.Errorf("opened with %v", err)
	}
}

// A state file of disk format version 1 has no trailers.
func TestAStateFileWithoutTrailersOpens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, _ := stoppedVoter(t, false)
		alter(t, fs, statePath, func(b []byte) []byte {
			for _, at := range []int{0, slotSize} {
				end := at + slotHead + int(b[at+7])
				clear(b[end : end+trailerSize])
			}
			return b
		})
		damaged := fs.CrashClone(nil)
		if n := mustRebuild(t, fs, "intact"); n != 0 {
			t.Errorf("%d corruptions", n)
		}
		alter(t, damaged, raftFile, flip(200))
		mustRebuild(t, damaged, "with a corrupt Raft log")
	})
}
