package vfs

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
)

// Operations on an overlay have the same results as on a plain file system, the base file system is
// not modified, and Changes reports the files that differ.
func TestOverlayMatchesPlainFS(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 1))
		baseFile := NewMem()
		twin := NewMem()
		names := []string{"/d/a", "/d/b", "/d/c", "/d/e"}
		for _, m := range []*Mem{baseFile, twin} {
			must(t, m.MkdirAll("/d", 0o755))
		}
		for i, name := range names[:3] {
			data := make([]byte, []int{100, 4096, 30_000}[i])
			for j := range data {
				data[j] = byte(rng.IntN(256))
			}
			put(t, baseFile, name, string(data))
			put(t, twin, name, string(data))
		}
		before := map[string]string{}
		for _, name := range names {
			before[name] = contents(baseFile, name)
		}
		over := NewOverlay(baseFile)
		for range 12 {
			act := overlayStep(rng, names)
			for _, fsys := range []FS{over, twin} {
				act(fsys)
			}
		}
		var want []string
		for _, name := range names {
			now := contents(twin, name)
			wantContents(t, over, name, now)
			wantContents(t, baseFile, name, before[name])
			if now != before[name] {
				want = append(want, name)
			}
		}
		list, err := over.Changes("/d")
		must(t, err)
		var got []string
		for _, c := range list {
			got = append(got, c.Path)
			now := contents(twin, c.Path)
			was := before[c.Path]
			if existing := now != "<missing>"; existing != (c.Size >= 0) || existing && c.Size != int64(len(now)) {
				t.Fatalf("seed %d: %+v, the file has %d bytes", seed, c, len(now))
			}
			begins := len(now) <= len(was) && was[:len(now)] == now
			if c.Was >= 0 && c.Size >= 0 && c.Truncated != begins {
				t.Fatalf("seed %d: %+v, cut %v", seed, c, begins)
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("seed %d: changed are %q, want %q", seed, got, want)
		}
		a, errA := over.ReadDir("/d")
		b, errB := twin.ReadDir("/d")
		if errA != nil || errB != nil || fmt.Sprint(a) != fmt.Sprint(b) {
			t.Fatalf("seed %d: %v %v, want %v %v", seed, a, errA, b, errB)
		}
	}
}

// overlayStep returns a random file system operation.
func overlayStep(rng *rand.Rand, names []string) func(FS) {
	name := names[rng.IntN(len(names))]
	other := names[rng.IntN(len(names))]
	off := rng.Int64N(35_000)
	n := rng.IntN(9000)
	b := byte(rng.IntN(256))
	open := func(fsys FS, flag int, f func(File)) {
		if file, err := fsys.OpenFile(name, os.O_RDWR|flag, 0o644); err == nil {
			f(file)
			_ = file.Close()
		}
	}
	switch rng.IntN(6) {
	case 0:
		return func(fsys FS) { _ = fsys.Remove(name) }
	case 1:
		return func(fsys FS) { _ = fsys.Rename(name, other) }
	case 2:
		return func(fsys FS) { open(fsys, 0, func(f File) { _ = f.Truncate(off) }) }
	case 3:
		return func(fsys FS) { open(fsys, os.O_CREATE|os.O_TRUNC, func(File) {}) }
	case 4: // rewrite the same bytes, which must not count as a change
		return func(fsys FS) {
			open(fsys, 0, func(f File) {
				old := make([]byte, 500)
				k, _ := f.ReadAt(old, off/2)
				_, _ = f.WriteAt(old[:k], off/2)
			})
		}
	}
	return func(fsys FS) {
		open(fsys, os.O_CREATE, func(f File) { _, _ = f.WriteAt(slices.Repeat([]byte{b}, n), off) })
	}
}

// The offline check previews a journal's replay on an overlay, and must still know whether the page
// cache has survived.
func TestAnOverlayHasTheBootIDOfItsBase(t *testing.T) {
	for _, base := range []FS{OS(), NewMem()} {
		if got, want := Boot(NewOverlay(base)), Boot(base); got != want {
			t.Errorf("%T: boot ID %q, want %q", base, got, want)
		}
	}
}
