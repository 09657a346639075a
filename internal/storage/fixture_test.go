package storage

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
)

// sink writes data to a file in fsys.
func sink(t testing.TB, fsys vfs.FS, name string, data []byte) {
	t.Helper()
	f, err := fsys.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt(data, 0); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
}

// laid concatenates batches and assigns them consecutive offsets starting at base.
func laid(base model.Offset, epoch model.Epoch, bs ...batch.Batch) []byte {
	var out []byte
	for _, b := range bs {
		b = slices.Clone(b)
		b.SetBaseOffset(base)
		b.SetLeaderEpoch(epoch)
		base = b.NextOffset()
		out = append(out, b...)
	}
	return out
}

// sampleLogDir creates a cleanly closed log directory with one log that has several segments,
// transactions, epochs and producers.
func sampleLogDir(t testing.TB) *vfs.Mem {
	t.Helper()
	mem := vfs.NewMem()
	f := openLogDir(t, mem)
	l := openPart(t, f, LogConfig{SegmentBytes: 700, IndexInterval: 100, DeleteDelayMs: -1})
	seq := int32(0)
	for epoch := range model.Epoch(3) {
		if err := l.SetLeaderEpoch(epoch); err != nil {
			t.Fatal(err)
		}
		for i := range int64(6) {
			for _, b := range []batch.Batch{
				produced(1, 0, seq, 1, 100*int64(epoch)+i), transacted(2, 0, seq, 1, 100*int64(epoch)+i),
				batch.EndTxnMarker(model.Producer{ID: 2}, i%2 == 0, 1, 100*int64(epoch)+i),
			} {
				if a := put(l, &Append{Batch: b, Epoch: epoch}); a.Err != nil {
					t.Fatal(a.Err)
				}
			}
			seq++
		}
	}
	err := f.CheckpointHighWatermarks(maps.All(map[model.TopicPartition]model.Offset{testPart: l.EndOffset()}))
	if err != nil {
		t.Fatal(err)
	}
	closeLogDir(t, f)
	return mem
}

// alter modifies a file to simulate disk corruption.
func alter(t *testing.T, mem *vfs.Mem, name string, change func([]byte) []byte) {
	t.Helper()
	sink(t, mem, name, change(slices.Clone(readFile(t, mem, name))))
}

// damageAt returns the path of one of the log's files, for a test to corrupt.
func damageAt(t *testing.T, mem *vfs.Mem, file string) string {
	t.Helper()
	list, err := mem.ReadDir(partDir())
	if err != nil {
		t.Fatal(err)
	}
	var bases []string
	for _, e := range list {
		if base, ok := strings.CutSuffix(e.Name(), ".log"); ok {
			bases = append(bases, base)
		}
	}
	switch {
	case strings.HasPrefix(file, "../"):
		return filepath.Join(testRoot, file[3:])
	case strings.HasPrefix(file, "."):
		return filepath.Join(partDir(), bases[1]+file)
	case strings.HasPrefix(file, "last"):
		return filepath.Join(partDir(), bases[len(bases)-1]+strings.TrimPrefix(file, "last"))
	}
	return filepath.Join(partDir(), file)
}
