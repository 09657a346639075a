package storage

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/wait"
)

// journalRig is a log directory with a journal, on a disk that counts syncs.
type journalRig struct {
	t    *testing.T
	mem  *vfs.Mem
	fs   *vfs.Injected
	f    *LogDir
	logs []*Log

	segmentSyncs, journalSyncs atomic.Int64

	gate, journalGate, dirGate sync.RWMutex // syncs of segments, the journal and directories wait while it is locked
	dirSyncs                   atomic.Int64 // those that have started
	stoppedClock               atomic.Int64 // in Unix milliseconds; 0 for the real time
}

// rigBoot is the boot ID under which a journalRig runs.
const rigBoot = "first"

func newJournalRig(t *testing.T, partitions int, c JournalConfig) *journalRig {
	r := &journalRig{t: t, mem: vfs.NewMem()}
	r.fs = vfs.Inject(r.mem)
	r.mem.OnOp(func(op vfs.Op) {
		switch kind := format.KindOf(op.Path); {
		case op.Kind == vfs.OpSync && kind == format.JournalFile:
			r.journalGate.RLock()
			r.journalSyncs.Add(1)
			r.journalGate.RUnlock()
		case op.Kind == vfs.OpSyncDir:
			r.dirSyncs.Add(1)
			r.dirGate.RLock()
			defer r.dirGate.RUnlock()
		case op.Kind == vfs.OpSync && kind == format.SegmentFile:
			r.gate.RLock()
			r.segmentSyncs.Add(1)
			r.gate.RUnlock()
		}
	})
	cfg := testLogDirConfig(r.fs)
	cfg.Journal = c
	cfg.Boot = rigBoot
	cfg.Now = func() time.Time {
		if stopped := r.stoppedClock.Load(); stopped != 0 {
			return time.UnixMilli(stopped)
		}
		return time.Now()
	}
	var err error
	if r.f, err = OpenLogDir(cfg); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.f.Close(-1) })
	r.must(r.f.Start(7))
	for i := range partitions {
		l, err := r.f.Open(journalPartition(i), testTopic, LogOptions{})
		r.must(err)
		r.must(l.SetLeaderEpoch(0))
		r.logs = append(r.logs, l)
	}
	return r
}

// usingJournal returns a rig whose next small appends go to the journal.
func usingJournal(t *testing.T, partitions int, bytes int64) *journalRig {
	r := newJournalRig(t, partitions, JournalConfig{Bytes: bytes, MinPartitions: 1})
	r.warm()
	return r
}

func (r *journalRig) warm() {
	r.round()
	wait.Until(r.t, "the journal is on", func() bool { return r.state() == journalOn })
	r.round()
	for _, l := range r.logs {
		r.must(l.Sync(r.t.Context()))
	}
	r.segmentSyncs.Store(0)
	r.journalSyncs.Store(0)
}

func (r *journalRig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *journalRig) state() journalState {
	j := r.f.disk.journal
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.state
}

// round appends a small batch to each log, and waits until it is flushed.
func (r *journalRig) round() {
	for _, l := range r.logs {
		lead(r.t, l, plain(1, 1000, "small"))
		awaitFlushed(r.t, l)
	}
}

func hasJournal(fsys vfs.FS) bool {
	_, err := fsys.Stat(filepath.Join(testRoot, format.JournalName(0)))
	return err == nil
}

// reopened opens the first log on a disk, and returns it and whether its directory is complete.
func (r *journalRig) reopened(disk vfs.FS) (l *Log, whole bool) {
	r.t.Helper()
	f := openLogDir(r.t, disk) // with the journal disabled
	l, err := f.Open(journalPartition(0), testTopic, LogOptions{})
	r.must(err)
	whole, _ = f.Complete()
	return l, whole
}

// survives checks that a power failure now loses nothing of the first log.
func (r *journalRig) survives() {
	r.t.Helper()
	want := r.logs[0].FlushedOffset()
	if l, _ := r.reopened(r.mem.CrashClone(nil)); l.EndOffset() < want || l.Loss() != nil {
		r.t.Fatalf("after a power failure the log ends at %d with loss %v, want %d", l.EndOffset(), l.Loss(), want)
	}
}

func TestOneJournalSyncCoversAFetchResponse(t *testing.T) {
	r := usingJournal(t, 20, 1<<20)
	for _, l := range r.logs {
		r.must(put(l, &Append{Batch: plain(1, 1000, "small"), More: true}).Err)
	}
	r.f.FlushJournal()
	for _, l := range r.logs {
		awaitFlushed(t, l)
	}
	if j, s := r.journalSyncs.Load(), r.segmentSyncs.Load(); j != 1 || s != 0 {
		t.Errorf("%d journal syncs and %d segment syncs, want 1 and 0", j, s)
	}
	r.survives()
}

func TestAHeldEntryDoesNotWaitForAStalledCaller(t *testing.T) {
	t.Run("roll", func(t *testing.T) {
		r := usingJournal(t, 2, 1<<20)
		r.must(put(r.logs[0], &Append{Batch: plain(1, 1000, "small"), More: true}).Err)
		r.gate.Lock()
		rolled := make(chan error)
		go func() { rolled <- r.logs[1].do(func(l *Log) error { return l.roll(l.EndOffset(), l.EndOffset()) }) }()
		awaitFlushed(t, r.logs[0])
		r.gate.Unlock()
		r.must(<-rolled)
	})
	t.Run("sweep", func(t *testing.T) {
		r := usingJournal(t, 1, 1<<20)
		r.must(put(r.logs[0], &Append{Batch: plain(1, 1000, "small"), More: true}).Err)
		r.gate.Lock() // otherwise the checkpoint's sync of the segment would flush the record
		defer r.gate.Unlock()
		r.f.disk.journal.sweep()
		awaitFlushed(t, r.logs[0])
	})
}

func TestTheJournalIsUsedOnlyForSmallAppendsToManyLogs(t *testing.T) {
	r := newJournalRig(t, 4, JournalConfig{Bytes: 4 << 20, MinPartitions: 4})
	all := r.logs
	r.logs = all[:3]
	for range 100 {
		r.round()
	}
	lead(t, all[3], plain(1, 1000, strings.Repeat("x", usualLimit)))
	if r.state() != journalOff || hasJournal(r.mem) {
		t.Fatal("three logs with small appends started the journal")
	}
	r.logs = all
	r.warm()
	r.round()
	lead(t, all[0], plain(1, 1000, strings.Repeat("x", usualLimit)))
	awaitFlushed(t, all[0])
	if j, s := r.journalSyncs.Load(), r.segmentSyncs.Load(); j != 4 || s != 1 {
		t.Fatalf("%d journal syncs and %d segment syncs, want 4 and 1", j, s)
	}
	r.logs = all[:1]
	for range 2 * 4 * demandWindow {
		r.round()
	}
	r.segmentSyncs.Store(0)
	r.round()
	if r.segmentSyncs.Load() != 1 {
		t.Error("a single active log still uses the journal")
	}
}

func TestAnIdleJournalIsRemovedAndStartsAgain(t *testing.T) {
	r := usingJournal(t, 2, 1<<20)
	for range 2 {
		r.round()
		if last, _ := readIncarnation(r.mem, testRoot); last.Synced || !last.Journal {
			t.Fatalf("while the journal is in use, .ottla_life is %+v", last)
		}
		wait.Until(t, "the journal is removed", func() bool {
			r.f.disk.journal.sweep()
			return r.state() == journalOff
		})
		if last, _ := readIncarnation(r.mem, testRoot); !last.Synced || last.Journal || hasJournal(r.mem) {
			t.Fatalf("after the journal was removed, .ottla_life is %+v", last)
		}
		r.survives()
		r.warm()
	}
	closeLogDir(t, r.f)
	names, _ := vfs.Names(r.mem, r.logs[0].dir)
	if hasJournal(r.mem) || strings.Contains(strings.Join(names, " "), format.DeletedSuffix) {
		t.Errorf("a clean shutdown left the journal or a guard: %v", names)
	}
	if marker := string(readFile(t, r.mem, testRoot, format.MarkerName)); marker != "version=2\n" {
		t.Errorf("the format marker is %q", marker)
	}
}

func TestAJournalEntryDoesNotOvertakeADirectWrite(t *testing.T) {
	r := usingJournal(t, 2, 1<<20)
	l := r.logs[0]
	before := l.EndOffset()
	r.gate.Lock()
	lead(t, l, plain(1, 1000, strings.Repeat("x", usualLimit)))
	lead(t, l, plain(1, 1000, "small"))
	lead(t, r.logs[1], plain(1, 1000, "small"))
	awaitFlushed(t, r.logs[1]) // frames are committed in order
	flushed := l.FlushedOffset()
	disk := r.mem.CrashClone(nil)
	r.gate.Unlock()
	if flushed != before {
		t.Errorf("the flushed offset is %d before the large batch at %d is synced", flushed, before)
	}
	if l, _ := r.reopened(disk); l.EndOffset() != before || l.Loss() != nil {
		t.Errorf("replay wrote after a torn batch: end %d, loss %v", l.EndOffset(), l.Loss())
	}
	awaitFlushed(t, l)
	r.survives()
}

func TestAJournalEntryDoesNotOvertakeTheCreationOfItsSegment(t *testing.T) {
	r := usingJournal(t, 2, 1<<20)
	l := r.logs[0]
	r.must(l.do(func(l *Log) error { return l.seal(l.active(), l.EndOffset()) }))
	r.must(l.Sync(t.Context())) // now the roll syncs the directory only after it has created the segment
	before := l.EndOffset()
	syncs := r.dirSyncs.Load()
	r.dirGate.Lock()
	defer r.dirGate.Unlock()
	r.must(l.do(func(l *Log) error { return l.roll(before, before) }))
	wait.Until(t, "the directory is being synced", func() bool { return r.dirSyncs.Load() > syncs })
	lead(t, l, plain(1, 1000, "small"))
	lead(t, r.logs[1], plain(1, 1000, "small"))
	awaitFlushed(t, r.logs[1]) // frames are committed in order
	if l.FlushedOffset() != before {
		t.Errorf("the flushed offset is %d before the segment at %d is durable", l.FlushedOffset(), before)
	}
}

func TestATruncationVoidsTheEntriesInFlight(t *testing.T) {
	r := usingJournal(t, 2, 1<<20)
	l := r.logs[0]
	before := l.EndOffset()
	r.journalGate.Lock()
	lead(t, l, plain(1, 1000, "small"))
	err := l.TruncateTo(before)
	r.journalGate.Unlock()
	r.must(err)
	lead(t, r.logs[1], plain(1, 1000, "small"))
	awaitFlushed(t, r.logs[1])
	if after, _ := r.reopened(r.mem.CrashClone(nil)); l.FlushedOffset() != before || after.EndOffset() != before {
		t.Errorf("flushed offset %d and log end offset %d after a power failure, want %d",
			l.FlushedOffset(), after.EndOffset(), before)
	}
}

func TestTheRecoveryPointIgnoresTheJournal(t *testing.T) {
	r := usingJournal(t, 1, 1<<20)
	l := r.logs[0]
	synced := l.EndOffset()
	r.round()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.sync.synced != synced || l.recoveryLocked() > synced || l.active().dirty == nil {
		t.Errorf("the segment counts as synced up to %d, want %d", l.sync.synced, synced)
	}
}

func TestAFailedSyncKeepsTheJournal(t *testing.T) {
	for _, path := range []string{"*.log", format.JournalName(0)} {
		t.Run(path, func(t *testing.T) {
			r := usingJournal(t, 1, 1<<20)
			r.round()
			l := r.logs[0]
			acked := l.FlushedOffset()
			r.fs.Add(vfs.Rule{Kind: vfs.OpSync, Path: path, Times: 1, Err: syscall.EIO})
			if path == "*.log" {
				r.f.disk.journal.sweep()
			} else {
				lead(t, l, plain(1, 1000, "small"))
			}
			wait.Until(t, "the log directory fails", func() bool { return r.f.Failed() != nil })
			if err := r.f.Close(7); !errors.Is(err, ErrFailed) || l.FlushedOffset() != acked {
				t.Fatalf("Close returned %v; flushed %d, want %d", err, l.FlushedOffset(), acked)
			}
			r.survives()
			// Without a reboot, the records read correctly but are only in the page cache.
			_, err := ReplayJournal(r.mem, testRoot, false)
			r.must(err)
			r.survives()
		})
	}
}

func TestAppendsContinueWhenTheJournalHasNoSpace(t *testing.T) {
	for name, rule := range map[string]vfs.Rule{
		"create": {Kind: vfs.OpCreate, Path: format.JournalName(1)},
		"header": {Kind: vfs.OpWrite, Path: format.JournalName(1)},
		"life":   {Kind: vfs.OpWrite, Path: format.IncarnationName + "*", Times: 1},
		"guard":  {Kind: vfs.OpCreate, Path: "ottla-journal-*"},
		"frame":  {Kind: vfs.OpWrite, Path: format.JournalName(0), After: 9, Short: true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newJournalRig(t, 2, JournalConfig{Bytes: 64 << 10, MinPartitions: 1})
			rule.Err = syscall.ENOSPC
			fault := r.fs.Add(rule)
			wait.Until(t, "the fault occurs", func() bool {
				r.round()
				return fault.Hits() > 0
			})
			for range 20 {
				r.round()
				r.survives()
			}
			r.must(r.f.Failed())
			fault.Remove()
			wait.Until(t, "the journal is used again", func() bool {
				r.f.disk.journal.sweep()
				r.round()
				r.round()
				return r.logs[0].needsJournal()
			})
			r.survives()
		})
	}
}

// Every program that opens a log removes its guard first. Here it then writes other records.
func TestReplaySkipsALogThatAnotherProgramHasOpened(t *testing.T) {
	r := usingJournal(t, 1, 1<<20)
	r.round()
	disk := r.mem.CrashClone(nil)
	s := NewSyncer(SyncerConfig{FS: disk, Path: testRoot})
	other, err := OpenLog(r.logs[0].dir, LogOptions{}, s)
	r.must(err)
	r.must(other.SetLeaderEpoch(1))
	r.must(put(other, &Append{Batch: plain(3, 2000, "written by another program"), Epoch: 1}).Err)
	want := contents(t, other, 0, 1<<20)
	r.must(other.Close())
	s.Close()
	l, _ := r.reopened(disk)
	r.must(equalBatches(contents(t, l, 0, 1<<20), want))
}

func TestAJournalIsKeptIfAnotherProgramStartedWithoutItsRecords(t *testing.T) {
	for what, leave := range map[string]func(vfs.FS) error{
		"a release without a journal": func(disk vfs.FS) error {
			return writeIncarnation(disk, testRoot, &incarnation{})
		},
		"a clean shutdown": func(disk vfs.FS) error {
			return vfs.WriteFileSync(disk, filepath.Join(testRoot, format.CleanName),
				[]byte(`{"version":0,"brokerEpoch":7}`), 0o644)
		},
	} {
		for _, powerFailed := range []bool{false, true} {
			r := usingJournal(t, 1, 1<<20)
			r.round()
			if !powerFailed {
				r.must(r.logs[0].Sync(t.Context()))
			}
			disk := r.mem.CrashClone(nil)
			r.must(disk.Remove(r.logs[0].guardPath(r.logs[0].journal.guard)))
			r.must(leave(disk))
			earlier := filepath.Join(testRoot, ".ottla_journal_0.quarantine-1")
			r.must(vfs.WriteFileSync(disk, earlier, nil, 0o644))
			got, err := ReplayJournal(disk, testRoot, false)
			r.must(err)
			var bytes int64
			var kept []string
			if powerFailed {
				bytes = int64(len(plain(1, 1000, "small")))
				kept = []string{
					filepath.Join(testRoot, ".ottla_journal_0.quarantine-2"),
					filepath.Join(testRoot, ".ottla_journal_1.quarantine-1"),
				}
			}
			if got.Entries != 0 || got.Unreplayed != bytes || !slices.Equal(got.Quarantined, kept) || hasJournal(disk) {
				t.Errorf("%s, power failed = %t: %+v, want %d bytes in %q", what, powerFailed, got, bytes, kept)
			}
		}
	}
}

func TestACorruptJournalMakesTheLogDirectoryIncomplete(t *testing.T) {
	name := filepath.Join(testRoot, format.JournalName(0))
	overwrite := func(pos int64) func(vfs.FS) error {
		return func(disk vfs.FS) error {
			f, err := disk.OpenFile(name, os.O_RDWR, 0)
			if err == nil {
				_, err = f.WriteAt([]byte("corrupt"), pos)
				err = errors.Join(err, f.Close())
			}
			return err
		}
	}
	for what, corrupt := range map[string]func(vfs.FS) error{
		"header":  overwrite(10),
		"frame":   overwrite(format.JournalBlock + 40),
		"missing": func(disk vfs.FS) error { return disk.Remove(name) },
	} {
		t.Run(what, func(t *testing.T) {
			r := usingJournal(t, 1, 1<<20)
			r.round()
			r.round()
			r.must(r.f.SaveExtents())
			disk := r.mem.CrashClone(nil)
			r.must(corrupt(disk))
			err := ChecksHealthy(disk, testRoot)
			if err == nil || !strings.Contains(err.Error(), "damaged "+format.JournalName(0)) {
				t.Errorf("the check reports %v", err)
			}
			if l, whole := r.reopened(disk); whole || l.Loss() == nil {
				t.Errorf("complete = %t, loss = %v", whole, l.Loss())
			}
			if _, whole := r.reopened(disk.CrashClone(nil)); whole {
				t.Error("complete after a second crash")
			}
			if _, err := disk.Stat(name + ".quarantine-1"); (err == nil) == (what == "missing") || hasJournal(disk) {
				t.Errorf("the quarantined file: %v; the journal exists: %t", err, hasJournal(disk))
			}
		})
	}
}

func TestTheOfflineCheckReplaysTheJournal(t *testing.T) {
	r := usingJournal(t, 1, 1<<20)
	r.round()
	r.must(r.f.SaveExtents())
	disk := r.mem.CrashClone(nil)
	err := ChecksHealthy(disk, testRoot)
	if err == nil || !strings.Contains(err.Error(), "only in the journal") ||
		strings.Contains(err.Error(), "damaged") || !hasJournal(disk) {
		t.Fatalf("the check reports %v", err)
	}
	r.must(RepairOffline(disk, testRoot))
	if hasJournal(disk) {
		t.Error("the repair left the journal")
	}
	if l, whole := r.reopened(disk.CrashClone(nil)); l.EndOffset() != r.logs[0].EndOffset() || !whole {
		t.Errorf("after the repair the log ends at %d, want %d; complete = %t",
			l.EndOffset(), r.logs[0].EndOffset(), whole)
	}
}

func TestReplayInSeveralWindows(t *testing.T) {
	r := usingJournal(t, 3, 1<<20)
	for range 10 {
		r.round()
	}
	for window, wantSyncs := range map[int]int64{1: 30, replayWindow: 3} {
		disk := r.mem.CrashClone(nil)
		var syncs atomic.Int64
		disk.OnOp(func(op vfs.Op) {
			if op.Kind == vfs.OpSync {
				syncs.Add(1)
			}
		})
		replay := &Replay{Corrupt: make(map[string]*format.CorruptionError)}
		files, _, err := replay.open(disk, testRoot, true)
		r.must(err)
		r.must(replay.run(disk, testRoot, files, window, false))
		closeAll(files)
		if n := syncs.Load(); n < wantSyncs || n > wantSyncs+3 || len(replay.Segments) != 3 { // warm may have left an entry for each log
			t.Errorf("window %d: %d syncs, want %d; restored %v", window, n, wantSyncs, replay.Segments)
		}
		for _, l := range r.logs {
			name := format.SegmentPath(l.dir, 0, format.LogSuffix)
			if !bytes.Equal(readFile(t, disk.CrashClone(nil), name), readFile(t, r.mem, name)) {
				t.Errorf("window %d: %s differs after replay", window, name)
			}
		}
	}
}

func TestAStrayKeepsItsJournaledRecords(t *testing.T) {
	r := usingJournal(t, 1, 1<<20)
	r.round()
	r.must(r.f.MarkStray(journalPartition(0)))
	r.must(r.mem.SyncDir(testRoot))
	segment := format.SegmentPath(r.f.Partitions()[0].Path, model.Offset(0), format.LogSuffix)
	if got, want := len(readFile(t, r.mem.CrashClone(nil), segment)), len(readFile(t, r.mem, segment)); got != want {
		t.Errorf("the stray has %d bytes after a power failure, want %d", got, want)
	}
}
