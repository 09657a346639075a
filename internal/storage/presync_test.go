package storage

import (
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/wait"
)

// presyncedRig returns a rig with enough new logs to be presynced, once they are. Only the last log has had records,
// which have started the journal.
func presyncedRig(t *testing.T) *journalRig {
	r := newJournalRig(t, presyncFrom, JournalConfig{Bytes: 1 << 20, MinPartitions: 1})
	wait.Until(t, "the logs are presynced", func() bool {
		r.f.presyncer.mu.Lock()
		defer r.f.presyncer.mu.Unlock()
		return !r.f.presyncer.running
	})
	lead(t, r.logs[presyncFrom-1], plain(1, 1000, "small"))
	awaitFlushed(t, r.logs[presyncFrom-1])
	wait.Until(t, "the journal is on", func() bool { return r.state() == journalOn })
	return r
}

func TestFirstRecordOfAPresyncedLogNeedsOnlyTheJournal(t *testing.T) {
	r := presyncedRig(t)
	segments := r.segmentSyncs.Load()
	dirs := r.dirSyncs.Load()
	lead(t, r.logs[0], plain(1, 1000, "first"))
	awaitFlushed(t, r.logs[0])
	if segments, dirs = r.segmentSyncs.Load()-segments, r.dirSyncs.Load()-dirs; segments+dirs > 0 {
		t.Errorf("the record waited for %d syncs of segments and %d of directories", segments, dirs)
	}
	r.survives()
}

func TestPresyncedLogCheckpointsTheEpochOfItsFirstRecord(t *testing.T) {
	for _, epoch := range []model.Epoch{0, 3} {
		r := presyncedRig(t)
		l := r.logs[0]
		r.must(l.SetLeaderEpoch(epoch))
		r.must(put(l, &Append{Batch: plain(1, 1000, "first"), Epoch: epoch}).Err)
		awaitFlushed(t, l)
		got, err := format.InspectEpochs(r.mem.CrashClone(nil), l.dir+"/"+format.EpochName)
		if want := []format.EpochStart{{Epoch: epoch}}; err != nil || !slices.Equal(got, want) {
			t.Errorf("after a power failure the checkpoint is %v, %v; want %v", got, err, want)
		}
	}
}

// The first record arrives before each disk operation of the presyncing in turn. The power fails before every
// operation.
func TestPowerFailureWhileALogIsPresynced(t *testing.T) {
	type failure struct {
		disk    *vfs.Mem
		flushed model.Offset
	}
	rng := rand.New(rand.NewPCG(1, 2))
	for arrival, arrived := 1, true; arrived; arrival++ {
		r := newJournalRig(t, 2, JournalConfig{Bytes: 1 << 20, MinPartitions: 1})
		l := r.logs[0]
		lead(t, r.logs[1], plain(1, 1000, "starts the journal"))
		awaitFlushed(t, r.logs[1])
		wait.Until(t, "the journal is on", func() bool { return r.state() == journalOn })

		var mu sync.Mutex
		var failures []failure
		r.mem.OnOp(func(vfs.Op) {
			mu.Lock()
			flushed := l.FlushedOffset()
			failures = append(failures, failure{r.mem.CrashClone(rng), flushed})
			due := len(failures) == arrival
			mu.Unlock()
			if due {
				l.Append(&Append{Batch: plain(1, 1000, "first")})
			}
		})
		l.presync()
		r.must(l.do(func(*Log) error { return nil })) // an append that has arrived is now written
		arrived = l.EndOffset() > 0
		awaitFlushed(t, l)
		r.mem.OnOp(nil)
		mu.Lock()
		all := append(slices.Clone(failures), failure{r.mem.CrashClone(nil), l.EndOffset()})
		mu.Unlock()
		for i, f := range all {
			got, whole := r.reopened(f.disk)
			if got.EndOffset() < f.flushed || got.Loss() != nil || !whole {
				t.Fatalf("record at operation %d, failure at %d: the log ends at %d of %d; loss %v, complete %v",
					arrival, i+1, got.EndOffset(), f.flushed, got.Loss(), whole)
			}
		}
	}
}
