package storage

import (
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Each case changes the log after a future replica has copied epoch 3 (offsets 0 to 9) and epoch 5
// (offsets 10 to 14). The moved log must equal the changed one.
func TestAMoveDropsRecordsThatTheLogHasReplaced(t *testing.T) {
	replicate := func(t *testing.T, l *Log, epoch model.Epoch, to model.Offset, text string) {
		t.Helper()
		for at := l.EndOffset(); at < to; at++ {
			b := plain(1, 1, text)
			b.SetBaseOffset(at)
			b.SetLeaderEpoch(epoch)
			if a := put(l, &Append{Batch: b, Replica: true, Epoch: 9}); a.Err != nil {
				t.Fatal(a.Err)
			}
		}
	}
	must := func(t *testing.T, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for name, change := range map[string]func(t *testing.T, l *Log, c *Future){
		"truncation between two chunks": func(t *testing.T, l *Log, c *Future) {
			must(t, l.TruncateTo(10))
			replicate(t, l, 6, 20, "new")
			_, err := c.step()
			must(t, err)
		},
		"an older epoch continues past the copy": func(t *testing.T, l *Log, _ *Future) {
			must(t, l.TruncateTo(10))
			replicate(t, l, 3, 20, "new")
			replicate(t, l, 6, 25, "new")
		},
		"refill with the same epochs": func(t *testing.T, l *Log, _ *Future) {
			l.loss.current.Store(&Loss{Refill: 15})
			must(t, l.Repair().Refill(9, 0, 15))
			replicate(t, l, 3, 10, "compacted")
			replicate(t, l, 5, 15, "compacted")
			must(t, l.Sync(t.Context()))
			must(t, l.Repair().Refilled(15))
		},
	} {
		t.Run(name, func(t *testing.T) {
			from, to := openTwo(t, vfs.NewMem())
			l := openPart(t, from, LogConfig{SegmentBytes: 1 << 20, DeleteDelayMs: -1})
			defer closeLogDir(t, from)
			defer closeLogDir(t, to)
			replicate(t, l, 3, 10, "old")
			replicate(t, l, 5, 15, "old")
			c, err := to.NewFuture(l, LogOptions{Config: *l.cfg})
			must(t, err)
			_, err = c.Copy(t.Context(), 1<<20, nil)
			must(t, err)
			change(t, l, c)
			want := contents(t, l, 0, 1<<20)
			got := contents(t, finishMove(t, c), 0, 1<<20)
			if !slices.EqualFunc(got, want, func(a, b batch.Batch) bool { return string(a) == string(b) }) {
				t.Error("the moved log has records that the log no longer had")
			}
		})
	}
}
