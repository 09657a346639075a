package storage

import (
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A crash can lose the responses to all five in-flight batches of a producer, which then retries
// them. They must be detected as duplicates even if, as here, the log rolled after each one.
func TestRetriesAreDeduplicatedAfterACrash(t *testing.T) {
	mem := vfs.NewMem()
	cfg := LogConfig{SegmentBytes: 100}
	l := openPart(t, openLogDir(t, mem), cfg)
	const n = 20
	for seq := range int32(n) {
		lead(t, l, produced(7, 0, seq, 1, 1000))
	}
	if err := l.await(t.Context(), l.wantSync(true)); err != nil { // also sync the producer snapshots
		t.Fatal(err)
	}
	l = openPart(t, openLogDir(t, mem.CrashClone(nil)), cfg)
	for seq := int32(n - 5); seq < n; seq++ {
		a := put(l, &Append{Batch: produced(7, 0, seq, 1, 1000)})
		if a.Err != nil || !a.Duplicate || a.Base != model.Offset(seq) {
			t.Errorf("batch %d again: duplicate %v at %d, %v", seq, a.Duplicate, a.Base, a.Err)
		}
	}
	lead(t, l, produced(7, 0, n, 1, 1000))
}

func TestRetriesAreDeduplicatedAfterCompactionHasRemovedTheirBatches(t *testing.T) {
	for _, when := range []string{"clean stop", "crash"} {
		mem := vfs.NewMem()
		cfg := LogConfig{Compact: true}
		f := openLogDir(t, mem)
		l := openPart(t, f, cfg)
		update := func(seq int32) batch.Batch {
			o := batch.Plain(0, 0)
			o.Producer = model.Producer{ID: 7}
			o.Sequence = seq
			return keyed(o, 10, kv{"k", "v"})
		}
		for seq := range int32(5) {
			lead(t, l, update(seq))
		}
		compact(t, f.NewCleaner(CleanerConfig{}), l, compacting(), 100)
		wantRecords(t, l, "4 k=v")
		if when == "clean stop" {
			closeLogDir(t, f)
		}
		l = openPart(t, openLogDir(t, mem.CrashClone(nil)), cfg)
		for seq := range int32(5) {
			if a := put(l, &Append{Batch: update(seq)}); a.Err != nil || !a.Duplicate || a.Base != model.Offset(seq) {
				t.Errorf("batch %d after a %s: duplicate %v at %d, %v", seq, when, a.Duplicate, a.Base, a.Err)
			}
		}
	}
}
