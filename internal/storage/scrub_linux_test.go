package storage

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Otherwise the scrub would replace the records that consumers are about to read with the oldest ones.
func TestScrubDoesNotFillThePageCache(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	cfg := testLogDirConfig(vfs.OS())
	cfg.Path = filepath.Join(t.TempDir(), "data")
	dir, err := OpenLogDir(cfg)
	must(err)
	defer dir.Close(-1)
	options := LogOptions{Notify: &waiters{}, Config: LogConfig{FlushMessages: Never, SegmentBytes: 1 << 30}}
	l, err := dir.Open(model.TopicPartition{Topic: "t"}, testTopic, options)
	must(err)
	must(l.SetLeaderEpoch(0))
	const segmentBytes = 4 * scrubWindow
	for range segmentBytes / (16 << 10) {
		lead(t, l, sized(16<<10))
	}
	segment, err := os.Open(l.name(0, format.LogSuffix))
	must(err)
	defer segment.Close()
	must(segment.Sync())
	must(unix.Fadvise(int(segment.Fd()), 0, 0, unix.FADV_DONTNEED))

	readFromDisk := func() int64 {
		var before, after unix.Rusage
		must(unix.Getrusage(unix.RUSAGE_SELF, &before))
		must(l.Repair().Scrub(t.Context(), nil))
		must(unix.Getrusage(unix.RUSAGE_SELF, &after))
		return int64(after.Inblock-before.Inblock) * 512
	}
	if readFromDisk() < segmentBytes/2 {
		t.Skip("the file system keeps its files in memory")
	}
	if n := readFromDisk(); n < segmentBytes/2 {
		t.Errorf("a second scrub read %d of %d bytes from the disk: the first left the rest cached", n, segmentBytes)
	}
}
