package storage

import (
	"testing"

	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// The offsets missing at the end of a segment get a segment of their own. If that starts at the
// recovery point, the next start does not scan the earlier one unless its index is missing.
func TestAnInterruptedSalvageDoesNotKeepTornIndexes(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	mem := vfs.NewMem()
	f := openLogDir(t, mem)
	lead(t, openPart(t, f, LogConfig{}), plain(1, 1000, "kept"))
	closeLogDir(t, f)
	segment := format.SegmentPath(partDir(), 0, format.LogSuffix)
	kept := readFile(t, mem, segment)

	f = openLogDir(t, mem)
	l := openPart(t, f, LogConfig{})
	lead(t, l, plain(1, 2000, "lost"))
	awaitFlushed(t, l)
	must(f.SaveExtents())
	disk := mem.CrashClone(nil)
	must(vfs.WriteFileSync(disk, segment, kept, 0o644))
	timeIndex := format.SegmentPath(partDir(), 0, format.TimeSuffix)
	overwrite(t, disk, timeIndex, format.TimeEntrySize, make([]byte, format.TimeEntrySize))

	check := func(disk *vfs.Mem) {
		l, err := openLogDir(t, disk).Open(testPart, testTopic, LogOptions{})
		must(err)
		if found, ok, err := l.OffsetForTime(1000, 1); !ok || found.Offset != 0 {
			t.Fatalf("the lookup of the intact record returns %+v, %t, %v", found, ok, err)
		}
	}
	for _, crashed := range crashesDuring(disk, func() { check(disk) }) {
		check(crashed)
	}
}
