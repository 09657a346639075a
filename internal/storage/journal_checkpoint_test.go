package storage

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/suite"
)

func TestTheCheckpointSizeGrowsWithTheNumberOfLogs(t *testing.T) {
	for logs, want := range map[int]int64{0: 64 << 20, 256: 64 << 20, 1024: 256 << 20, 50_000: 12_500 << 20} {
		if got := checkpointSize(logs); got != want {
			t.Errorf("%d logs: %d bytes, want %d", logs, got, want)
		}
	}
}

// checkpointing returns a rig whose checkpoint of 20 logs has just started, after a file was in use for
// the given time. It must run in a synctest bubble.
func checkpointing(t *testing.T, inUse time.Duration) *journalRig {
	r := usingJournal(t, 20, 1<<20)
	r.round()
	r.f.disk.journal.sweep()
	time.Sleep(time.Second)
	synctest.Wait()
	r.f.disk.journal.switched = time.Now().Add(-inUse)
	r.settledRound()
	r.segmentSyncs.Store(0)
	r.f.disk.journal.sweep()
	synctest.Wait()
	return r
}

// settledRound is like round, but takes no time in a synctest bubble.
func (r *journalRig) settledRound() {
	for _, l := range r.logs {
		lead(r.t, l, plain(1, 1000, "small"))
		synctest.Wait()
	}
}

func TestACheckpointIsSpreadOverMostOfTheTimeThatItsFileWasInUse(t *testing.T) {
	for inUse, step := range map[time.Duration]time.Duration{
		160 * time.Millisecond: 7 * time.Millisecond, time.Minute: gentleStep,
	} {
		synctest.Test(t, func(t *testing.T) {
			r := checkpointing(t, inUse)
			for want := int64(1); want <= 20; want++ {
				if got := r.segmentSyncs.Load(); got != want {
					t.Fatalf("in use for %v: %d segments are synced, want %d", inUse, got, want)
				}
				last := r.logs[len(r.logs)-1]
				l, err := openLogDir(t, r.mem.CrashClone(nil)).Open(last.tp, testTopic, LogOptions{})
				r.must(err)
				if l.EndOffset() != last.EndOffset() {
					t.Fatalf("after a power failure the last log ends at %d, want %d", l.EndOffset(), last.EndOffset())
				}
				time.Sleep(step)
				synctest.Wait()
			}
		})
	}
}

func TestACheckpointKeepsPaceWithTheOtherFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := checkpointing(t, time.Minute)
		// A round takes 20 of the file's 128 blocks, and all 20 segments are due at 112.
		for round, want := range []int64{3, 7, 10, 14, 18, 20} {
			r.settledRound()
			if got := r.segmentSyncs.Load(); got != want {
				t.Errorf("after %d rounds, %d segments are synced, want %d", round+1, got, want)
			}
		}
	})
}

func TestAFileOutgrowsItsCheckpointSizeWhileTheOtherIsInUse(t *testing.T) {
	r := newJournalRig(t, 1, JournalConfig{Bytes: 1 << 20, MinPartitions: 1})
	r.f.disk.journal.checkpointAt = func(int) int64 { return 8 * format.JournalBlock }
	r.warm()
	r.gate.Lock() // the checkpoint cannot finish, and only the journal can flush a record
	defer r.gate.Unlock()
	for range 100 {
		r.round()
	}
	r.survives()
	j := r.f.disk.journal
	j.mu.Lock()
	defer j.mu.Unlock()
	if !j.checkpointing {
		t.Error("no checkpoint has started")
	}
}

func TestWithoutTailsAJournaledWritePreallocatesNothing(t *testing.T) {
	r := usingJournal(t, 1, 1<<20)
	before := r.f.disk.account.preallocated.Load()
	write := func(size int) {
		lead(t, r.logs[0], plain(1, 1000, strings.Repeat("x", size)))
		awaitFlushed(t, r.logs[0])
	}
	for range 10 {
		write(usualLimit / 2)
	}
	if got := r.f.disk.account.preallocated.Load(); got != before {
		t.Errorf("%d bytes are preallocated after small writes, want %d as before", got, before)
	}
	write(usualLimit)
	write(usualLimit)
	if got := r.f.disk.account.preallocated.Load(); got <= before {
		t.Errorf("%d bytes are preallocated after large writes, want more than %d", got, before)
	}
}

func TestASweepDuringACheckpointStartsTheNextWhenItEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := checkpointing(t, time.Minute)
		lead(t, r.logs[0], plain(1, 1000, "after the first segment's sync"))
		synctest.Wait()
		r.f.disk.journal.sweep()
		time.Sleep(time.Second)
		synctest.Wait()
		if r.logs[0].needsJournal() {
			t.Error("the segment is not synced a second after the sweep")
		}
	})
}

// XFS keeps the blocks that it allocated ahead of such a segment until the file is truncated.
func TestASegmentThatOutgrewItsPreallocationIsTruncatedWhenItsLogCloses(t *testing.T) {
	r := usingJournal(t, 1, 1<<20)
	l := r.logs[0]
	for range 10 {
		lead(t, l, plain(1, 1000, strings.Repeat("x", usualLimit/2)))
		awaitFlushed(t, l)
	}
	var truncated atomic.Bool
	r.mem.OnOp(func(op vfs.Op) {
		if op.Kind == vfs.OpTruncate && format.KindOf(op.Path) == format.SegmentFile {
			truncated.Store(true)
		}
	})
	r.must(r.f.Close(-1))
	if !truncated.Load() {
		t.Error("the segment was not truncated")
	}
}

// A volume enforces its bandwidth within fractions of a second, so a burst of write-back delays the journal's frames even
// if the average is far below the limit.
func TestASteadyLoadIsWrittenBackAtAnEvenRate(t *testing.T) {
	suite.Bulk(t)
	const (
		logs    = 20
		size    = 32 << 10
		perTurn = 30 * time.Millisecond // between two writes to a log: 22 MB/s in total
		window  = 8                     // turns
		windows = 20                    // each log passes writebackBytes
	)
	synctest.Test(t, func(t *testing.T) {
		r := usingJournal(t, logs, 64<<20)
		r.f.disk.journal.checkpointAt = func(int) int64 { return 16 << 20 }
		value := strings.Repeat("x", size)
		for i := range windows {
			before := r.syncedBytes()
			for range window {
				for _, l := range r.logs {
					lead(t, l, plain(1, 1000, value))
					time.Sleep(perTurn / logs)
				}
			}
			// The first checkpoint is larger, because each segment has waited since the start of the load.
			ratio := float64(r.syncedBytes()-before) / (window * logs * size)
			if i > 6 && ratio > 1.4 {
				t.Errorf("in window %d, %.1f bytes were synced for each appended byte", i, ratio)
			}
		}
		if r.syncedBytes() < windows*window*logs*size/2 {
			t.Errorf("only %d bytes were synced", r.syncedBytes())
		}
	})
}

func (r *journalRig) syncedBytes() (sum int64) {
	for _, l := range r.logs {
		l.mu.Lock()
		sum += l.active().synced
		l.mu.Unlock()
	}
	return sum
}

func TestACheckpointLeavesAPendingEntryToTheJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := checkpointing(t, time.Minute)
		l := r.logs[len(r.logs)-1]
		flushed := l.FlushedOffset()
		r.must(put(l, &Append{Batch: plain(1, 1000, "small"), More: true}).Err)
		time.Sleep(time.Second)
		synctest.Wait()
		if got := r.segmentSyncs.Load(); got != int64(len(r.logs)) {
			t.Fatalf("%d segments are synced, want %d", got, len(r.logs))
		}
		if marks := marksIn(t, r.mem, l.dir); len(marks) > 0 || l.FlushedOffset() != flushed {
			t.Errorf("the checkpoint left the marks %v and the flushed offset %d, want none and %d",
				marks, l.FlushedOffset(), flushed)
		}

		r.f.FlushJournal()
		synctest.Wait()
		if l.FlushedOffset() != l.EndOffset() {
			t.Errorf("after the frame the flushed offset is %d, want %d", l.FlushedOffset(), l.EndOffset())
		}
	})
}

// One job can serve both a checkpoint and a write that has bypassed the journal.
func TestACheckpointThatMeetsADirectWriteLeavesAMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := usingJournal(t, 1, 1<<20)
		l := r.logs[0]
		r.write("j")
		r.f.disk.mu.Lock()
		r.f.disk.syncs = 0 // no worker takes the job
		r.f.disk.mu.Unlock()
		lead(t, l, plain(1, 1000, strings.Repeat("x", usualLimit)))
		l.wantWriteback()
		r.f.disk.mu.Lock()
		r.f.disk.syncs = defaultSyncs
		r.f.disk.growLocked()
		r.f.disk.mu.Unlock()
		r.f.disk.work()
		if marks := marksIn(t, r.mem, l.dir); len(marks) != 1 || l.FlushedOffset() != l.EndOffset() {
			t.Errorf("the marks are %v and the flushed offset is %d, want one and %d",
				marks, l.FlushedOffset(), l.EndOffset())
		}
	})
}
