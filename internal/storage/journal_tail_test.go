package storage

import (
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/tail"
	"ottla.dev/ottla/internal/sys/vfs"
)

// withTails returns a rig in which the newest batch of each log is acknowledged, and only in the journal and in memory.
func withTails(t *testing.T, partitions int) (*journalRig, *tail.Budget) {
	budget := new(tail.Budget)
	budget.SetLimit(48 << 20)
	r := newJournalRig(t, partitions, JournalConfig{Bytes: 256 << 20, MinPartitions: 1, Tails: budget})
	r.warm()
	r.round()
	r.round()
	if r.unwritten(r.logs[0]) == 0 {
		t.Fatal("the log has no tail")
	}
	return r, budget
}

// unwritten returns how many bytes the file of a log's only segment lacks.
func (r *journalRig) unwritten(l *Log) int64 {
	info, err := r.mem.Stat(l.name(0, format.LogSuffix))
	r.must(err)
	return l.Size() - info.Size()
}

// restarted opens the first log on the disk that a killed process has left.
func (r *journalRig) restarted(disk vfs.FS) (l *Log, whole bool) {
	cfg := testLogDirConfig(disk)
	cfg.Boot = rigBoot
	f, err := OpenLogDir(cfg)
	r.must(err)
	r.t.Cleanup(func() { _ = f.Close(-1) })
	l, err = f.Open(journalPartition(0), testTopic, LogOptions{})
	r.must(err)
	whole, _ = f.Complete()
	return l, whole
}

func TestAReaderGetsTheTailFromMemory(t *testing.T) {
	r, _ := withTails(t, 1)
	l := r.logs[0]
	batches, err := readGaps(l, 0, l.EndOffset())
	r.must(err)
	if len(batches) != int(l.EndOffset()) || batches[len(batches)-1].Check() != nil || r.unwritten(l) == 0 {
		t.Errorf("read %d of %d batches, and %d bytes are unwritten", len(batches), l.EndOffset(), r.unwritten(l))
	}
}

func TestWhateverNeedsTheFileWritesTheTail(t *testing.T) {
	for what, do := range map[string]func(*Log) error{
		"a scrub":       func(l *Log) error { return l.Repair().Scrub(t.Context(), nil) },
		"a repair":      func(l *Log) error { return l.Repair().checkSegmentSizes() },
		"a sync":        func(l *Log) error { return l.Sync(t.Context()) },
		"a roll":        func(l *Log) error { return l.Roll(0) },
		"a large batch": func(l *Log) error { return put(l, &Append{Batch: sized(highLimit)}).Err },
		"the modification time": func(l *Log) error {
			_, err := l.SegmentModified(0)
			return err
		},
		"the end of syncs": func(l *Log) error {
			l.SetConfigLater(LogConfig{FlushMessages: Never})
			return put(l, &Append{Batch: plain(1, 1000, "small")}).Err
		},
	} {
		t.Run(what, func(t *testing.T) {
			r, budget := withTails(t, 1)
			r.must(do(r.logs[0]))
			if n := r.unwritten(r.logs[0]); n != 0 || budget.Used() != 0 || r.logs[0].Loss() != nil {
				t.Errorf("%d bytes are unwritten, and the tails take %d", n, budget.Used())
			}
		})
	}
}

func TestAnIdleLogWritesItsTailWithoutASync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, budget := withTails(t, 3)
		time.Sleep(tail.Round)
		if r.unwritten(r.logs[0]) == 0 {
			t.Error("the tail was written before it was old")
		}
		time.Sleep(2 * tail.Round)
		if n := r.unwritten(r.logs[2]); n != 0 || budget.Used() != 0 || r.segmentSyncs.Load() != 0 {
			t.Errorf("%d bytes are unwritten, the tails take %d, and %d segments were synced",
				n, budget.Used(), r.segmentSyncs.Load())
		}
	})
}

func TestWithoutMemoryOrSpaceABatchIsWrittenAtOnce(t *testing.T) {
	for what, exhaust := range map[string]func(*journalRig, *tail.Budget){
		"memory": func(_ *journalRig, budget *tail.Budget) { budget.SetLimit(1) },
		"space":  func(r *journalRig, _ *tail.Budget) { r.mem.SetSpace(maxReserved) },
	} {
		t.Run(what, func(t *testing.T) {
			r, budget := withTails(t, 1)
			exhaust(r, budget)
			for range 2 * minStep / (16 << 10) { // more than is preallocated
				lead(t, r.logs[0], sized(16<<10))
				awaitFlushed(t, r.logs[0])
			}
			if n := r.unwritten(r.logs[0]); n != 0 || r.segmentSyncs.Load() != 0 {
				t.Errorf("%d bytes are unwritten, and %d segments were synced", n, r.segmentSyncs.Load())
			}
		})
	}
}

func TestAKillIsNoLossOfTheRecordsThatWereNotAcknowledged(t *testing.T) {
	r, _ := withTails(t, 1)
	acknowledged := r.logs[0].EndOffset()
	r.must(put(r.logs[0], &Append{Batch: plain(1, 1000, "waits for its frame"), More: true}).Err)
	r.must(r.f.SaveExtents())
	if l, whole := r.restarted(r.mem.KillClone()); l.EndOffset() != acknowledged || l.Loss() != nil || !whole {
		t.Errorf("the log ends at %d, want %d; loss = %v, complete = %t", l.EndOffset(), acknowledged, l.Loss(), whole)
	}
}

func TestWithoutItsJournalAKilledNodeIsIncomplete(t *testing.T) {
	r, _ := withTails(t, 1)
	disk := r.mem.KillClone()
	r.must(disk.Remove(filepath.Join(testRoot, format.JournalName(0))))
	if _, whole := r.restarted(disk); whole {
		t.Error("the log directory counts as complete")
	}
}

func TestEvenlyLoadedLogsAreWrittenBackOneAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := withTails(t, 6)
		var running, overlaps, syncs atomic.Int32
		r.mem.OnOp(func(op vfs.Op) {
			if op.Kind != vfs.OpSync || format.KindOf(op.Path) != format.SegmentFile {
				return
			}
			syncs.Add(1)
			if running.Add(1) > 1 {
				overlaps.Add(1)
			}
			time.Sleep(5 * time.Millisecond)
			running.Add(-1)
		})
		value := strings.Repeat("x", 32<<10)
		for i := range writebackBytes / len(value) {
			if syncs.Load() > 0 {
				t.Fatalf("a segment was synced after %d bytes", i*len(value))
			}
			for _, l := range r.logs {
				lead(t, l, plain(1, 1000, value))
			}
			synctest.Wait()
		}
		time.Sleep(time.Second)
		if syncs.Load() != 6 || overlaps.Load() > 0 {
			t.Errorf("%d syncs, of which %d overlapped; want 6 and 0", syncs.Load(), overlaps.Load())
		}
		r.mem.OnOp(nil)
	})
}
