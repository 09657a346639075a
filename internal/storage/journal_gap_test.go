package storage

import (
	"slices"
	"strings"
	"sync"
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

func TestReplayDoesNotHideThatASegmentLostItsEnd(t *testing.T) {
	r := usingJournal(t, 1, 1<<20)
	l := r.logs[0]
	appendDirectly := func() {
		lead(t, l, plain(1, 1000, strings.Repeat("x", usualLimit)))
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
	middle := lostAt + usualLimit/2
	zeroed := func(from, to int64) []byte {
		out := slices.Clone(content)
		clear(out[from:to])
		return out
	}
	end := l.EndOffset()
	restorable := Hole{From: lost, To: lost + 1}
	unknownEnd := Hole{From: end - 1, To: end, Epoch: model.NoEpoch}

	for name, c := range map[string]struct {
		content []byte
		holes   []Hole
	}{
		"truncated before a batch": {content[:lostAt], []Hole{restorable, unknownEnd}},
		"truncated within a batch": {content[:middle], []Hole{restorable, unknownEnd}},
		"zeroed to the end":        {zeroed(middle, l.Size()), []Hole{restorable, unknownEnd}},
		"zeroed in the middle":     {zeroed(middle, middle+sectorSize), []Hole{restorable}},
	} {
		t.Run(name, func(t *testing.T) {
			check := func(disk *vfs.Mem) {
				got, _ := r.reopened(disk)
				if loss := got.Loss(); loss == nil || !slices.Equal(loss.Holes, c.holes) || got.EndOffset() != end {
					t.Fatalf("the log ends at %d with the loss %+v, want %d and %+v",
						got.EndOffset(), loss, end, c.holes)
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
	return slices.Clone(clones) // a hook that has already started may still append
}
