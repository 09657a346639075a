package storage

import (
	"slices"
	"strings"
	"sync"
	"testing"

	"ottla.dev/ottla/internal/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/vfs"
)

func TestReplayDoesNotHideThatASegmentLostItsEnd(t *testing.T) {
	r := usingJournal(t, 1, 1<<20)
	l := r.logs[0]
	appendDirectly := func() {
		lead(t, l, plain(1, 1000, strings.Repeat("x", maxJournaled)))
		awaitFlushed(t, l)
	}
	lost := l.EndOffset()
	lostAt := l.Size()
	appendDirectly()
	r.must(r.f.SaveExtents())
	r.round()
	appendDirectly() // neither the journal nor .ottla_durable knows of this record
	segment := format.SegmentPath(l.dir, 0, format.LogSuffix)
	content := readFile(t, r.mem, segment)
	middle := lostAt + maxJournaled/2
	zeroed := func(from, to int64) []byte {
		out := slices.Clone(content)
		clear(out[from:to])
		return out
	}

	for name, c := range map[string]struct {
		content []byte
		epoch   model.Epoch
		end     model.Offset
	}{
		"truncated before a batch": {content[:lostAt], model.NoEpoch, lost + 2},
		"truncated within a batch": {content[:middle], model.NoEpoch, lost + 2},
		"zeroed to the end":        {zeroed(middle, l.Size()), model.NoEpoch, lost + 2},
		"zeroed in the middle":     {zeroed(middle, middle+sectorSize), 0, lost + 3},
	} {
		t.Run(name, func(t *testing.T) {
			check := func(disk *vfs.Mem) {
				got, _ := r.reopened(disk)
				want := []Hole{{From: lost, To: lost + 1, Epoch: c.epoch}}
				if loss := got.Loss(); loss == nil || !slices.Equal(loss.Holes, want) || got.EndOffset() != c.end {
					t.Fatalf("the log ends at %d with the loss %+v, want %d and %+v",
						got.EndOffset(), loss, c.end, want)
				}
				names, err := vfs.Names(disk, l.dir)
				r.must(err)
				if all := strings.Join(names, " "); strings.Contains(all, "ottla-gap") {
					t.Fatalf("a marker remains: %s", all)
				}
			}
			disk := r.mem.CrashClone(nil)
			r.must(vfs.WriteFileSync(disk, segment, c.content, 0o644))
			for _, crashed := range crashesDuring(disk, func() { check(disk) }) {
				check(crashed)
			}
		})
	}
}

// crashesDuring returns what a power failure would leave before each disk operation of run.
func crashesDuring(disk *vfs.Mem, run func()) []*vfs.Mem {
	var mu sync.Mutex
	var clones []*vfs.Mem
	disk.OnOp(func(vfs.Op) {
		mu.Lock()
		defer mu.Unlock()
		clones = append(clones, disk.CrashClone(nil))
	})
	run()
	disk.OnOp(nil)
	mu.Lock()
	defer mu.Unlock()
	return clones
}
