package storage

import (
	"bytes"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// watched is a file system that records the positions of segment reads.
type watched struct {
	vfs.FS
	reads []int64
}

func (w *watched) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := w.FS.OpenFile(name, flag, perm)
	if err != nil || !strings.HasSuffix(name, format.LogSuffix) {
		return f, err
	}
	return watchedFile{f, w}, nil
}

type watchedFile struct {
	vfs.File
	by *watched
}

func (f watchedFile) ReadAt(p []byte, off int64) (int, error) {
	f.by.reads = append(f.by.reads, off)
	return f.File.ReadAt(p, off)
}

// The kernel reads ahead only if a file is read sequentially.
func TestLongChunksAreReadSequentially(t *testing.T) {
	disk := &watched{FS: vfs.NewMem()}
	l := openPart(t, openLogDir(t, disk), LogConfig{IndexInterval: 4096})
	one := plain(10, 1, strings.Repeat("x", 1600))
	for range 200 {
		lead(t, l, slices.Clone(one))
	}
	for from, pos := model.Offset(0), int64(0); from < l.EndOffset(); {
		disk.reads = nil
		c, err := l.Read(from, l.EndOffset(), 2*longChunk, true)
		if err != nil || c.Len() == 0 {
			t.Fatalf("%d bytes at offset %d: %v", c.Len(), from, err)
		}
		if len(disk.reads) > 0 && !slices.Equal(disk.reads, []int64{pos}) {
			t.Fatalf("for the chunk at %d the segment was read at %v", pos, disk.reads)
		}
		from = from + 10*model.Offset(c.Len()/int64(len(one)))
		pos = pos + c.Len()
		c.Close()
	}
}

// Readers read sequentially, step back or seek, so each one encounters file positions that the
// others have cached.
func TestLongChunksAreCompleteBatchesFromTheRequestedOffset(t *testing.T) {
	const interval = 4096
	for seed := range seeds(10) {
		src := rand.New(rand.NewPCG(seed, 0))
		l := openPart(t, openLogDir(t, vfs.NewMem()), LogConfig{IndexInterval: interval})
		var all []batch.Batch
		for range 400 {
			b := plain(1+src.IntN(5), 1, strings.Repeat("x", 1<<src.IntN(16)))
			all = append(all, lead(t, l, b).Batch)
		}
		for at, turn := 0, 0; turn < 200; turn++ {
			if at = max(0, at-src.IntN(2)); at == len(all) || src.IntN(8) == 0 {
				at = src.IntN(len(all))
			}
			from := all[at].BaseOffset() + model.Offset(src.Int32N(all[at].Count()))
			most := src.Int64N(4 * longChunk)
			c, err := l.Read(from, l.EndOffset(), most, false)
			if err != nil {
				t.Fatal(err)
			}
			got := make([]byte, c.Len())
			_, _ = c.ReadAt(got, 0) // a short read fails the comparison below
			for ; len(got) > 0; at++ {
				var ok bool
				if got, ok = bytes.CutPrefix(got, all[at]); !ok || c.next < all[at].NextOffset() {
					t.Fatalf("seed %d: %d bytes from offset %d to %d do not have batch %d in its place",
						seed, most, from, c.next, at)
				}
			}
			left := int64(0) // bytes that would have fit but were omitted
			for i := at; i < len(all) && c.Len()+left+int64(len(all[i])) <= most; i++ {
				left += int64(len(all[i]))
			}
			if c.Len() > most || left > interval || left > 0 && c.Len() < longChunk {
				t.Fatalf("seed %d: %d of %d bytes from offset %d, and %d more would fit",
					seed, c.Len(), most, from, left)
			}
			c.Close()
		}
	}
}
