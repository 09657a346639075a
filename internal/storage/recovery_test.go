package storage

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Rebuilding an index or the leader epochs at startup can reveal corruption in an old segment. Only
// the corrupt batch may be lost.
func TestCorruptionInAnOldSegmentAffectsNoOther(t *testing.T) {
	for name, spoil := range map[string]func(*testing.T, *vfs.Mem) error{
		"no index": func(t *testing.T, m *vfs.Mem) error { return m.Remove(damageAt(t, m, ".timeindex")) },
		"no good epochs": func(t *testing.T, m *vfs.Mem) error {
			return vfs.WriteFileSync(m, damageAt(t, m, format.EpochName), []byte("rubbish"), 0o644)
		},
	} {
		for _, clean := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, clean %v", name, clean), func(t *testing.T) {
				mem := sampleLogDir(t)
				err := spoil(t, mem)
				if err == nil && !clean {
					err = mem.Remove(filepath.Join(testRoot, format.CleanName))
				}
				if err != nil {
					t.Fatal(err)
				}
				alter(t, mem, damageAt(t, mem, ".log"), func(b []byte) []byte {
					b[66] ^= 0x40
					return b
				})
				l := openPart(t, openLogDir(t, mem), LogConfig{
					SegmentBytes:  700,
					IndexInterval: 100,
					DeleteDelayMs: -1,
				})
				if n := len(l.segments); n < 4 {
					t.Fatalf("%d segments are left", n)
				}
				if x := l.Loss(); x == nil || len(x.Holes) != 1 || l.Repair().AcceptLoss() != nil {
					t.Fatalf("the loss is %+v", x)
				}
				var got []model.Offset
				for _, b := range contents(t, l, 0, 1000) {
					if b.Count() > 0 {
						got = append(got, b.BaseOffset())
					}
				}
				var want []model.Offset
				for at := range model.Offset(54) {
					if at != l.segments[1].base {
						want = append(want, at)
					}
				}
				if !slices.Equal(got, want) {
					t.Errorf("the log has %v, want %v", got, want)
				}
			})
		}
	}
}

// Regression test: a segment truncated exactly at the position of its last index entry must keep
// its end offset. The log used to restart at its first offset.
func TestALogThatEndsWhereItsIndexPoints(t *testing.T) {
	mem := vfs.NewMem()
	f := openLogDir(t, mem)
	l := openPart(t, f, LogConfig{IndexInterval: 100})
	for i := range int64(10) {
		lead(t, l, plain(1, i, "x"))
	}
	closeLogDir(t, f)
	base := filepath.Join(partDir(), format.SegmentName(0, ""))
	index := readFile(t, mem, base+format.IndexSuffix)
	last := index[len(index)-format.IndexEntrySize:]
	alter(t, mem, base+format.LogSuffix, func(b []byte) []byte { return b[:format.IndexPos(last)] })
	l = openPart(t, openLogDir(t, mem), LogConfig{})
	if x := l.Loss(); x == nil || !slices.Equal(x.Holes, []Hole{{model.Offset(format.IndexOffset(last)), 10, 0}}) {
		t.Errorf("the loss is %+v, the last record before the cut is %d", x, format.IndexOffset(last)-1)
	}
}

// Regression test: compaction drops the index entry of an aborted transaction once its records are
// removed, while a snapshot may still list it as open. The checker used to report a missing entry.
func TestACheckKnowsThatCompactionForgetsTransactions(t *testing.T) {
	mem := vfs.NewMem()
	f := openLogDir(t, mem)
	l := openPart(t, f, LogConfig{DeleteDelayMs: -1})
	lead(t, l, keyed(batch.Plain(0, 0), 10, kv{"kept", "1"}))
	lead(t, l, keyed(idempotent(7, 0, true), 10, kv{"b", "1"}))
	roll := func() {
		t.Helper()
		if err := l.do(func(l *Log) error { return l.roll(l.EndOffset(), l.EndOffset()) }); err != nil {
			t.Fatal(err)
		}
	}
	roll() // the snapshot records an open transaction
	lead(t, l, batch.EndTxnMarker(model.Producer{ID: 7}, false, 0, 10))
	roll()
	lead(t, l, keyed(idempotent(7, 1, false), 10, kv{"a", "2"}))
	clean := f.NewCleaner(CleanerConfig{})
	limit := *l.cfg
	limit.SegmentBytes = 100 // keep compaction from merging the segments
	l.SetConfig(limit)
	for range 2 { // the first pass removes the records, the second the index entry
		if !compact(t, clean, l, compacting(), 100) {
			t.Fatal("not compacted")
		}
		lead(t, l, keyed(batch.Plain(0, 0), 10, kv{"c", "1"}))
	}
	if err := l.AdvanceStart(2); err != nil {
		t.Fatal(err)
	}
	closeLogDir(t, f)
	if err := ChecksHealthy(mem, testRoot); err != nil {
		t.Error(err)
	}
}
