package storage

import (
	"bytes"
	"encoding/binary"
	"io"
	"testing"

	"pgregory.net/rapid"

	"ottla.dev/ottla/internal/storage/format"
)

// For any page size, the search finds the same entry as a linear scan.
func TestIndexesAreSearchedByPages(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		var file []byte
		n := rapid.IntRange(0, 100).Draw(r, "entries")
		key := int64(0)
		want := int64(-1)
		target := rapid.Int64Range(-1, 210).Draw(r, "target")
		for i := range n {
			key += rapid.Int64Range(0, 3).Draw(r, "step")
			if key <= target {
				want = int64(i)
			}
			file = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(file, uint32(key)), uint32(i))
		}
		entry := make([]byte, format.IndexEntrySize)
		page := make([]byte, format.IndexEntrySize*rapid.IntRange(1, 120).Draw(r, "page"))
		at, err := searchFile(bytes.NewReader(file), n, rapid.IntRange(-1, 200).Draw(r, "near"), format.IndexOffset,
			target, entry, page)
		if err != nil || int64(at) != want || at >= 0 && format.IndexPos(entry) != want {
			r.Fatalf("found %d, %x, %v; want %d", at, entry, err, want)
		}
	})
}

// countedReads counts the calls of ReadAt.
type countedReads struct {
	io.ReaderAt
	calls int
}

func (c *countedReads) ReadAt(p []byte, off int64) (int, error) {
	c.calls++
	return c.ReaderAt.ReadAt(p, off)
}

// The index corresponds to a 1 GB segment of 16 KB batches.
func TestASearchOfALargeIndexTakesFewReads(t *testing.T) {
	const n = 1 << 16
	even := func(i int) int { return i * 100 }
	for _, c := range []struct {
		name           string
		key            func(i int) int
		near, at, most int
	}{
		{"going on", even, 5000, 5050, 1},
		{"elsewhere", even, 5000, 60_000, 2},
		{"keys that mislead", func(i int) int { return i + i/(n/2)<<30 }, n / 2, 100, 14},
	} {
		var file []byte
		for i := range n {
			file = binary.BigEndian.AppendUint64(file, uint64(c.key(i))<<32)
		}
		f := &countedReads{ReaderAt: bytes.NewReader(file)}
		at, err := searchFile(f, n, c.near, format.IndexOffset, int64(c.key(c.at)), make([]byte, format.IndexEntrySize),
			make([]byte, searchBytes))
		if err != nil || at != c.at || f.calls > c.most {
			t.Errorf("%s: entry %d by %d reads, %v; want %d by at most %d", c.name, at, f.calls, err, c.at, c.most)
		}
	}
}
