package storage

import (
	"errors"
	"path/filepath"
	"testing"

	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

func TestSetAsideLeavesHalfOfTheFreeSpace(t *testing.T) {
	v := newVictim(t)
	size := v.l.Size()
	dir := filepath.Join(v.l.dir, format.SetAsideDir)
	v.mem.SetSpace(1 << 30)
	_, free, _ := v.mem.Space(v.l.dir)
	used := 1<<30 - free

	v.mem.SetSpace(used + size + size/2)
	if err := v.l.Repair().SetAside(0, v.l.EndOffset(), "a test"); !errors.Is(err, ErrFull) {
		t.Fatalf("got %v, want ErrFull", err)
	}
	v.mem.SetSpace(used + 3*size)
	if err := v.l.Repair().SetAside(0, v.l.EndOffset(), "a test"); err != nil {
		t.Fatal(err)
	}

	disk := v.mem.CrashClone(nil)
	copies, err := vfs.Names(disk, dir)
	if err != nil || len(copies) != 1 {
		t.Fatal(copies, err)
	}
	name := format.SegmentPath(filepath.Join(dir, copies[0]), v.l.StartOffset(), format.LogSuffix)
	if got := len(readFile(t, disk, name)); int64(got) != size {
		t.Errorf("the copy of all segments has %d bytes after a power failure, want %d", got, size)
	}
}
