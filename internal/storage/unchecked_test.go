package storage

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// These tests corrupt bytes that no checksum covers, and then run an operation that
// removes or skips records before the scrub has found the corruption.

// editBatch edits the batch at an offset in its segment file. Each batch has one record.
func (v *victim) editBatch(at model.Offset, edit func(batch.Batch)) {
	base := v.l.segments[v.l.findLocked(at)].base
	alter(v.t, v.mem, v.l.name(base, format.LogSuffix), func(file []byte) []byte {
		edit(file[len(slices.Concat(v.batches[base:at]...)):])
		return file
	})
}

func moveBase(by model.Offset) func(batch.Batch) {
	return func(b batch.Batch) { b.SetBaseOffset(b.BaseOffset() + by) }
}

func TestTruncationDoesNotTrustACorruptHeader(t *testing.T) {
	for name, edit := range map[string]func(batch.Batch){
		"far higher base offset": moveBase(1 << 54),
		"higher base offset":     moveBase(1),
		"lower base offset":      moveBase(-1),
		"length":                 func(b batch.Batch) { b[10] ^= 1 },
	} {
		for at := model.Offset(45); at < 53; at++ {
			t.Run(fmt.Sprint(name, " at ", at), func(t *testing.T) {
				v := newVictim(t)
				v.editBatch(at, edit)
				if err := v.l.TruncateTo(at + 1); !errors.Is(err, ErrCorrupt) || !v.l.Repair().Suspect() {
					t.Fatalf("truncation returned %v, want ErrCorrupt", err)
				}
				v.suffer("running", func() {})
				if lost := v.lost(); !slices.Equal(lost, []model.Offset{at}) {
					t.Fatalf("offsets %v are lost, want %d", lost, at)
				}
				if err := v.l.TruncateTo(at + 1); err != nil || v.l.Loss() == nil {
					t.Fatalf("truncation after recovery: %v, loss %+v", err, v.l.Loss())
				}
			})
		}
	}
}

func TestTruncationRemovesACorruptBatchAboveItsOffset(t *testing.T) {
	v := newVictim(t)
	v.editBatch(50, moveBase(-3))
	if err := v.l.TruncateTo(50); err != nil {
		t.Fatal(err)
	}
	err := equalBatches(contents(t, v.l, 0, 1000), v.batches[:50])
	if err != nil || v.l.Repair().Scrub(context.Background(), nil) != nil {
		t.Fatalf("the log is not the first 50 batches: %v", err)
	}
}

// Moves between log directories and fetches of older data rely on VerifyChunk to detect corruption.
func TestVerifyChunkFindsABatchThatTheReadSkipped(t *testing.T) {
	for _, compact := range []bool{false, true} {
		for at := model.Offset(10); at < 18; at++ {
			t.Run(fmt.Sprint("compact ", compact, " at ", at), func(t *testing.T) {
				v := newVictim(t)
				cfg := smallSegments
				cfg.Compact = compact
				v.l.SetConfig(cfg)
				v.l.hints = nil
				v.editBatch(at, moveBase(-1))
				c, err := v.l.Read(at, 54, 1, true)
				if err == nil {
					err = v.l.VerifyChunk(&c, at)
					c.Close()
				}
				if !errors.Is(err, ErrCorrupt) {
					t.Fatalf("got %v, want ErrCorrupt", err)
				}
			})
		}
	}
}

func TestAPatchDoesNotDropABatchWithACorruptBaseOffset(t *testing.T) {
	v := newVictim(t)
	v.suffer("running", func() { v.editBatch(15, func(b batch.Batch) { b[66] ^= 1 }) })
	v.editBatch(12, moveBase(-1))
	v.patch(1)
	if lost := v.lost(); !slices.Contains(lost, 12) {
		t.Fatalf("offsets %v are lost, want 12 among them", lost)
	}
}

func TestACorruptSwapFileRemovesNoOtherSegment(t *testing.T) {
	for _, at := range []model.Offset{13, 17} {
		v := newVictim(t)
		v.suffer("crash", func() {
			v.editBatch(at, moveBase(21))
			name := v.l.name(9, format.LogSuffix)
			if err := v.mem.Rename(name, name+format.SwapSuffix); err != nil {
				t.Fatal(err)
			}
		})
		if lost := v.lost(); !slices.Equal(lost, []model.Offset{at}) {
			t.Errorf("offsets %v are lost, want %d", lost, at)
		}
	}
}

func TestEpochsAreNotRebuiltFromACorruptHeader(t *testing.T) {
	v := newVictim(t)
	v.mem = v.mem.CrashClone(nil)
	v.editBatch(4, func(b batch.Batch) { b.SetLeaderEpoch(64) })
	sink(t, v.mem, filepath.Join(partDir(), format.EpochName), []byte("0\n2\n1 18\n2 36\n"))
	v.open()
	if !slices.Equal(v.l.epochs, v.epochs) {
		t.Errorf("epochs are %v, want %v", v.l.epochs, v.epochs)
	}
}

func TestCompactionDoesNotTrustACorruptTransactionIndex(t *testing.T) {
	mem := vfs.NewMem()
	f := openLogDir(t, mem)
	l := openPart(t, f, LogConfig{DeleteDelayMs: -1})
	for i, key := range []string{"committed", "aborted"} {
		lead(t, l, keyed(idempotent(7, int32(i), true), 10, kv{key, "1"}))
		lead(t, l, batch.EndTxnMarker(model.Producer{ID: 7}, i == 0, 0, 10))
	}
	if err := l.do(func(l *Log) error { return l.roll(4, 4) }); err != nil {
		t.Fatal(err)
	}
	before := contents(t, l, 0, 1000)
	alter(t, mem, l.name(0, format.TxnSuffix), func(b []byte) []byte {
		b[17] = 0
		return b
	}) // corrupt the entry's first offset, which was 2
	c := f.NewCleaner(CleanerConfig{})
	now := time.UnixMilli(100)
	d, err := c.Inspect(l, compacting(), 4, now)
	if err != nil || !d.Due {
		t.Fatalf("compaction is not due: %v", err)
	}
	if _, err := c.Clean(context.Background(), l, compacting(), d, now); !errors.Is(err, ErrCorrupt) {
		t.Errorf("compaction returned %v, want ErrCorrupt", err)
	}
	if err := equalBatches(contents(t, l, 0, 1000), before); err != nil {
		t.Error(err)
	}
}
