package storage

import (
	"runtime"
	"testing"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/suite"
)

// bytesPerRun returns the average number of bytes that f allocates after its first call.
func bytesPerRun(t *testing.T, f func()) uint64 {
	t.Helper()
	if suite.Race {
		t.Skip("the race detector makes sync.Pool drop items")
	}
	const runs = 100
	f()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range runs {
		f()
	}
	runtime.ReadMemStats(&after)
	return (after.TotalAlloc - before.TotalAlloc) / runs
}

func TestScrubDoesNotAllocateABufferPerSegment(t *testing.T) {
	if !suite.Alone(t) {
		return
	}
	r := newJournalRig(t, 1, JournalConfig{})
	l := r.logs[0]
	lead(t, l, sized(scrubWindow))
	awaitFlushed(t, l)
	n := bytesPerRun(t, func() { r.must(l.Repair().Scrub(t.Context(), nil)) })
	if n > scrubWindow/2 {
		t.Errorf("a scrub of one segment allocates %d bytes", n)
	}
}

// discardingFile drops writes, for which a file in memory would allocate.
type discardingFile struct{ vfs.File }

func (discardingFile) WriteAt(p []byte, _ int64) (int, error) { return len(p), nil }

func TestAGrowingJournalDoesNotAllocateItsZerosAgain(t *testing.T) {
	if !suite.Alone(t) {
		return
	}
	r := newJournalRig(t, 0, JournalConfig{Bytes: 1 << 30})
	j := r.f.disk.journal
	j.capacity = j.Bytes
	file := &journalFile{f: discardingFile{}, direct: true}
	n := bytesPerRun(t, func() { r.must(j.grow(file, file.size)) })
	if n > journalGrowth/2 {
		t.Errorf("an extension of the journal allocates %d bytes", n)
	}
}
