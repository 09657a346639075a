package quorum

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/wait"
)

// upstream serves a metadata log as a Kafka controller would: including uncommitted records, in
// responses that may end mid-batch.
type upstream struct {
	data  []byte // whole batches
	high  model.Offset
	place func(from model.Offset, epoch model.Epoch) (Place, bool)
	files map[SnapshotID][]byte
	most  int // maximum bytes per response
	asked int
}

func (u *upstream) Fetch(ctx context.Context, from model.Offset, epoch model.Epoch, _ History) (Fetched, error) {
	u.asked++
	got := Fetched{HighWatermark: u.high}
	if u.place != nil {
		if p, stop := u.place(from, epoch); stop {
			got.Place = p
			return got, nil
		}
	}
	rest := u.data
	for len(rest) > 0 {
		n, err := batch.Peek(rest)
		if err != nil {
			return got, err
		}
		if batch.Batch(rest[:n]).NextOffset() > from {
			got.Data = bytes.Clone(rest[:min(len(rest), u.most)])
			return got, nil
		}
		rest = rest[n:]
	}
	select { // no new records, so wait as a long poll would
	case <-time.After(500 * time.Millisecond):
	case <-ctx.Done():
	}
	return got, ctx.Err()
}

func (u *upstream) Snapshot(_ context.Context, id SnapshotID) (io.ReadCloser, error) {
	b, ok := u.files[id]
	if !ok {
		return nil, fmt.Errorf("there is no snapshot %s", id)
	}
	return io.NopCloser(bytes.NewReader(b)), nil
}

// metadataLog returns the encoded metadata log of a cluster with topics, and a dump of its image.
func metadataLog(t *testing.T, topics int) (data []byte, want string, end model.Offset) {
	t.Helper()
	n := startNode(t, testConfig(vfs.NewMem(), 1, 1))
	defer n.close()
	joinBroker(n, 1, 1)
	for i := range topics {
		do[kmsg.Response](n, createTopics(fmt.Sprintf("t-%d", i)))
	}
	m := n.q.Metadata()
	data, err := m.Read(0, 1<<30)
	if err != nil {
		t.Fatal(err)
	}
	return data, dump(m.Image()), m.HighWatermark()
}

// runReplica runs a replica for seconds of fake time, then f.
func runReplica(t *testing.T, fs vfs.FS, u Upstream, seconds int, f func(*Replica)) error {
	t.Helper()
	r, err := OpenReplica(ReplicaConfig{FS: fs, Dir: "/data", Upstream: u, SnapshotBytes: 4000})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	time.Sleep(time.Duration(seconds) * time.Second) // fake time
	synctest.Wait()
	if f != nil {
		f(r)
	}
	cancel()
	err = <-done
	if cerr := r.Close(); cerr != nil {
		t.Fatal(cerr)
	}
	return err
}

func TestAReplicaHasWhatIsCommittedAndNoMore(t *testing.T) {
	data, want, end := metadataLog(t, 30)
	for _, most := range []int{1 << 20, 300, 70} { // a response may end mid-batch
		synctest.Test(t, func(t *testing.T) {
			fs := vfs.NewMem()
			u := &upstream{data: data, high: end - 5, most: max(most, largestBatch(data))}
			err := runReplica(t, fs, u, 20, func(r *Replica) {
				if at := r.Metadata().Image().Offset(); at >= end-5 {
					t.Errorf("the image is at %d, committed is what is below %d", at, end-5)
				}
				if r.meta.log.EndOffset() != end {
					t.Errorf("the log ends at %d, fetched was up to %d", r.meta.log.EndOffset(), end)
				}
			})
			if err != nil {
				t.Fatal(err)
			}
			u.high = end // now restart on a disk that lost its unsynced writes
			err = runReplica(t, fs.CrashClone(rand.New(rand.NewPCG(1, uint64(most)))), u, 20, func(r *Replica) {
				if got := dump(r.Metadata().Image()); got != want {
					t.Errorf("image:\n%s\nwant:\n%s", got, want)
				}
				if hw := r.Metadata().HighWatermark(); hw != end {
					t.Errorf("high watermark %d, want %d", hw, end)
				}
				if id, ok := r.Metadata().LatestSnapshot(); !ok || r.meta.log.StartOffset() != id.End {
					t.Errorf("snapshot %v, the log begins at %d", id, r.meta.log.StartOffset())
				}
				if r.Metadata().KRaft() != 1 {
					t.Errorf("kraft.version %d", r.Metadata().KRaft())
				}
			})
			if err != nil {
				t.Fatal(err)
			}
		})
	}
}

// A broker keeps running while there is no space for a snapshot, and writes one once there is.
func TestAReplicaOutlivesAFullDisk(t *testing.T) {
	data, want, end := metadataLog(t, 100)
	synctest.Test(t, func(t *testing.T) {
		disk := vfs.Inject(vfs.NewMem(), vfs.Rule{
			Kind:  vfs.OpWrite,
			Path:  "*.checkpoint.part",
			Times: 1,
			Err:   syscall.ENOSPC,
		})
		u := &upstream{data: data, high: end, most: largestBatch(data)}
		err := runReplica(t, disk, u, 20, func(r *Replica) {
			if got := dump(r.Metadata().Image()); got != want {
				t.Errorf("image:\n%s\nwant:\n%s", got, want)
			}
			if id, ok := r.Metadata().LatestSnapshot(); !ok || r.meta.log.StartOffset() != id.End {
				t.Errorf("snapshot %v, the log begins at %d", id, r.meta.log.StartOffset())
			}
		})
		if err != nil {
			t.Fatal(err)
		}
	})
}

func largestBatch(data []byte) (most int) {
	for len(data) > 0 {
		n, _ := batch.Peek(data)
		most = max(most, n)
		data = data[n:]
	}
	return most
}

func TestReplicaTruncatesDivergentRecords(t *testing.T) {
	data, _, end := metadataLog(t, 10)
	for _, test := range []struct {
		name string
		cut  model.Offset // the offset at which the logs diverge
		bad  bool
	}{{"behind what is committed", end - 4, false}, {"before it", 3, true}} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fs := vfs.NewMem()
				u := &upstream{data: data, high: end - 4, most: 1 << 20}
				cuts := 0
				u.place = func(from model.Offset, _ model.Epoch) (Place, bool) {
					if from <= test.cut || cuts == 0 && from < end {
						return Place{}, false
					}
					cuts++
					u.data = nil
					return Place{Diverges: true, Epoch: 1, End: test.cut}, true
				}
				err := runReplica(t, fs, u, 20, func(r *Replica) {
					if !test.bad && (cuts == 0 || r.meta.log.EndOffset() > test.cut) {
						t.Errorf("after %d cuts the log ends at %d", cuts, r.meta.log.EndOffset())
					}
				})
				if test.bad != errors.Is(err, ErrTwoHistories) {
					t.Errorf("run: %v", err)
				}
			})
		})
	}
}

func TestReplicaRejectsARepeatedBatch(t *testing.T) {
	data, _, _ := metadataLog(t, 2)
	first, err := batch.Peek(data)
	if err != nil {
		t.Fatal(err)
	}
	r, err := OpenReplica(ReplicaConfig{FS: vfs.NewMem(), Dir: "/data"})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	err = r.append(t.Context(), append(bytes.Clone(data), data[:first]...))
	if !errors.Is(err, ErrCorrupt) || r.meta.log.EndOffset() != 0 {
		t.Errorf("the log ends at %d after %v", r.meta.log.EndOffset(), err)
	}
}

func TestReplicaLoadsASnapshotAndRejectsACorruptOne(t *testing.T) {
	fs := vfs.NewMem()
	cfg := testConfig(fs, 1, 1)
	cfg.SnapshotBytes = 2000
	n := startNode(t, cfg)
	joinBroker(n, 1, 1)
	for i := range 40 {
		do[kmsg.Response](n, createTopics(fmt.Sprintf("t-%d", i)))
	}
	m := n.q.Metadata()
	var id SnapshotID
	var s *Snapshot
	wait.Until(t, "a snapshot that the next one has not replaced", func() (ok bool) {
		do[kmsg.Response](n, createTopics(fmt.Sprintf("more-%d", time.Now().UnixNano())))
		var err error
		if id, ok = m.LatestSnapshot(); ok {
			s, err = m.OpenSnapshot(id)
		}
		return ok && err == nil
	})
	whole := make([]byte, s.Size)
	if _, err := s.ReadAt(whole, 0); err != nil {
		t.Fatal(err)
	}
	s.Close()
	n.close()
	for _, damaged := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			file := bytes.Clone(whole)
			if damaged {
				file[len(file)/2] ^= 1
			}
			u := &upstream{high: id.End, most: 1 << 20, files: map[SnapshotID][]byte{id: file}}
			u.place = func(from model.Offset, _ model.Epoch) (Place, bool) { return Place{Snapshot: id}, from < id.End }
			err := runReplica(t, vfs.NewMem(), u, 5, func(r *Replica) {
				if at := r.Metadata().Image().Offset(); (at == id.End-1) == damaged {
					t.Errorf("damaged %t: the image is at %d, the snapshot ends at %d", damaged, at, id.End)
				}
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
}

func TestPlace(t *testing.T) {
	fs := vfs.NewMem()
	n := startNode(t, testConfig(fs, 1, 1))
	joinBroker(n, 1, 1)
	n.close()
	n = startNode(t, testConfig(fs, 1, 2)) // epoch 2
	defer n.close()
	joinBroker(n, 1, 2)
	m := n.q.Metadata()
	end := m.HighWatermark()
	_, first := m.log.EpochEnd(1)
	for _, test := range []struct {
		from  model.Offset
		epoch model.Epoch
		want  Place
	}{
		{0, 0, Place{}},
		{first, 1, Place{}},
		{first - 1, 1, Place{}},
		{first + 1, 1, Place{Diverges: true, Epoch: 1, End: first}},
		{first + 1, 2, Place{}},
		{end, 2, Place{}},
		{end + 1, 2, Place{Diverges: true, Epoch: 2, End: end}},
		{end, 7, Place{Diverges: true, Epoch: 2, End: end}},
	} {
		if got := m.Place(test.from, test.epoch); got != test.want {
			t.Errorf("from %d, epoch %d: %+v, want %+v", test.from, test.epoch, got, test.want)
		}
	}
	// A new leader may not have applied the fetcher's records yet, so the leader reports no
	// divergence while the high watermark is unknown.
	m.setKnown(false)
	for _, from := range []model.Offset{first + 1, end, end + 1} {
		if got := m.Place(from, 1); got != (Place{}) {
			t.Errorf("while the high watermark is not known, from %d: %+v", from, got)
		}
	}
	if data, err := m.Read(end+1, 1000); data != nil || err != nil {
		t.Errorf("reading behind the end while the high watermark is not known: %d bytes, %v", len(data), err)
	}
}

func TestWhereAVotersRaftLogEndsInTheMetadataLog(t *testing.T) {
	n := startNode(t, testConfig(vfs.NewMem(), 1, 1))
	joinBroker(n, 1, 1)
	if err := n.kill(); err != nil {
		t.Fatal(err)
	}
	defer n.q.Close()
	c := &n.q.core
	if got := n.q.endAt(c.applied.index); got != c.end {
		t.Errorf("all of it: %d, want %d", got, c.end)
	}
	if got := n.q.endAt(1); got != 0 { // raft's own first entry has no data
		t.Errorf("the first entry: %d", got)
	}
	last := model.Offset(-1)
	for i := uint64(1); i <= c.applied.index; i++ {
		if got := n.q.endAt(i); got < last {
			t.Errorf("entry %d ends at %d, the one before at %d", i, got, last)
		} else {
			last = got
		}
	}
}
