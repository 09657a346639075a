package vfs

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func blocks(t *testing.T, name string) int64 {
	t.Helper()
	info, err := os.Stat(name)
	must(t, err)
	return info.Sys().(*syscall.Stat_t).Blocks * 512
}

// TestTruncateReleasesReservedBlocks checks that File.Truncate releases preallocated blocks. Linux
// file systems do this, but no standard requires it.
func TestTruncateReleasesReservedBlocks(t *testing.T) {
	f := open(t, OS(), filepath.Join(t.TempDir(), "f"), os.O_RDWR|os.O_CREATE)
	_, err := f.WriteAt([]byte("abc"), 0)
	must(t, err)
	must(t, f.Allocate(0, 1<<20))
	if got := blocks(t, f.Name()); got < 1<<20 {
		t.Skipf("this file system reserves nothing: %d bytes", got)
	}
	must(t, f.Truncate(3))
	if got := blocks(t, f.Name()); got >= 1<<20 {
		t.Fatalf("%d bytes in use after Truncate to the size", got)
	}
}

func TestWriteAndSyncDoNotAllocate(t *testing.T) {
	if raceDetector {
		t.Skip("pools lose things under the race detector")
	}
	f := open(t, OS(), filepath.Join(t.TempDir(), "f"), os.O_RDWR|os.O_CREATE)
	bufs := make([][]byte, 100)
	for i := range bufs {
		bufs[i] = make([]byte, 10)
	}
	n := testing.AllocsPerRun(50, func() {
		if _, err := f.WriteVec(bufs, 0); err != nil {
			t.Fatal(err)
		}
		if err := f.Sync(); err != nil {
			t.Fatal(err)
		}
	})
	if n >= 1 {
		t.Fatalf("%v allocations", n)
	}
}

func TestSyscallErrorsNameThePath(t *testing.T) {
	name := filepath.Join(t.TempDir(), "f")
	f := open(t, OS(), name, os.O_RDWR|os.O_CREATE)
	err := f.Allocate(0, -1)
	var pe *fs.PathError
	if !errors.As(err, &pe) || pe.Path != name || !errors.Is(err, syscall.EINVAL) {
		t.Fatalf("Allocate of -1 bytes: %v", err)
	}
	r := open(t, OS(), name, os.O_RDONLY)
	if n, err := r.WriteVec([][]byte{{1}, {2}}, 0); n != 0 || !errors.Is(err, syscall.EBADF) {
		t.Fatalf("WriteVec to a read-only file: %d, %v", n, err)
	}
}

func TestFullDeviceIsReported(t *testing.T) {
	full, err := OS().OpenFile("/dev/full", os.O_RDWR, 0)
	if err != nil {
		t.Skip(err)
	}
	defer full.Close()
	n, err := full.WriteVec([][]byte{{1}, {2}}, 0)
	if n != 0 || !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("wrote %d, %v; want ENOSPC", n, err)
	}
}

func TestAdvanceWalksOverBuffers(t *testing.T) {
	for n := range uint64(7) {
		vecs := vectors(nil, [][]byte{{1, 2}, nil, {3}, {4, 5, 6}})
		if len(vecs) != 3 {
			t.Fatalf("%d vectors", len(vecs))
		}
		var left uint64
		for _, v := range advance(vecs, n) {
			left += uint64(v.Len)
			if *v.Base == 0 {
				t.Fatal("wrong base")
			}
		}
		if left != 6-n {
			t.Fatalf("%d bytes left after %d of 6", left, n)
		}
	}
}

func TestCloseDuringWritesIsHarmless(t *testing.T) {
	dir := t.TempDir()
	fsys := OS()
	for i := range 20 {
		f := open(t, fsys, filepath.Join(dir, fmt.Sprint(i)), os.O_RDWR|os.O_CREATE)
		var wg sync.WaitGroup
		for range 3 {
			wg.Go(func() {
				for {
					if _, err := f.WriteVec([][]byte{{1}, {2}}, 0); err != nil {
						if !errors.Is(err, fs.ErrClosed) {
							t.Error(err)
						}
						return
					}
				}
			})
		}
		must(t, f.Close())
		wg.Wait()
	}
}

// BenchmarkAppendSync measures one append and its fdatasync in a directory below TMPDIR. It
// interleaves three variants so that they see the same disk conditions: no preallocation, 1 MB of
// preallocation and 8 MB of preallocation. It reports the median and 99th percentile of each in
// µs. The lower bound is the disk's latency for one flush.
func BenchmarkAppendSync(b *testing.B) {
	for _, size := range []int{4 << 10, 64 << 10, 1 << 20} {
		b.Run(fmt.Sprintf("%dKB", size>>10), func(b *testing.B) {
			dir := b.TempDir()
			ways := []*appender{{}, {ahead: 1 << 20}, {ahead: 8 << 20}}
			for i, a := range ways {
				name := filepath.Join(dir, fmt.Sprintf("append%d.bench", i))
				defer os.Remove(name)
				a.f = open(b, OS(), name, os.O_RDWR|os.O_CREATE|os.O_TRUNC)
			}
			buf := bytes.Repeat([]byte{1}, size)
			for b.Loop() {
				for _, a := range ways {
					a.append(b, buf)
				}
			}
			for _, a := range ways {
				slices.Sort(a.took)
				for _, q := range []int{50, 99} {
					at := a.took[len(a.took)*q/100]
					b.ReportMetric(float64(at.Microseconds()), fmt.Sprintf("%dMB-p%d-µs", a.ahead>>20, q))
				}
			}
			b.ReportMetric(0, "ns/op") // suppress ns/op, which would mix all three variants
		})
	}
}

// appender appends to a file and preallocates blocks ahead of its writes.
type appender struct {
	f             File
	ahead         int64 // bytes to preallocate; 0 disables preallocation
	off, reserved int64
	took          []time.Duration
}

func (a *appender) append(b *testing.B, buf []byte) {
	start := time.Now()
	if end := a.off + int64(len(buf)); a.ahead > 0 && end > a.reserved {
		must(b, a.f.Allocate(a.off, a.ahead))
		a.reserved = a.off + a.ahead
	}
	_, err := a.f.WriteAt(buf, a.off)
	must(b, err)
	must(b, a.f.Sync())
	a.off += int64(len(buf))
	a.took = append(a.took, time.Since(start))
}

// BenchmarkWriteVec measures one pwritev of 64 buffers to the page cache.
func BenchmarkWriteVec(b *testing.B) {
	f := open(b, OS(), filepath.Join(b.TempDir(), "f"), os.O_RDWR|os.O_CREATE)
	bufs := make([][]byte, 64)
	for i := range bufs {
		bufs[i] = make([]byte, 1024)
	}
	b.SetBytes(64 * 1024)
	b.ReportAllocs()
	for b.Loop() {
		_, err := f.WriteVec(bufs, 0)
		must(b, err)
	}
}

func TestBypassCache(t *testing.T) {
	if BypassCache(open(t, NewMem(), "/f", os.O_RDWR|os.O_CREATE)) {
		t.Error("a file in memory bypasses the page cache")
	}
	f := open(t, OS(), filepath.Join(t.TempDir(), "f"), os.O_RDWR|os.O_CREATE)
	if BypassCache(f) {
		t.Fatal("direct I/O was enabled although it could not be tried on an empty file")
	}
	_, err := f.WriteAt(make([]byte, DirectBlock+1), 0) // misaligned, so it needs the page cache
	must(t, err)
	if !BypassCache(f) {
		t.Skip("this file system has no direct I/O")
	}
	for blocks := 1; blocks < 20; blocks++ {
		want := Aligned(blocks * DirectBlock)
		want[len(want)-1] = byte(blocks)
		_, err = f.WriteAt(want, DirectBlock)
		must(t, err)
		got, err := os.ReadFile(f.Name())
		must(t, err)
		if !bytes.Equal(got[DirectBlock:], want) {
			t.Fatalf("a write of %d blocks is not visible through another descriptor", blocks)
		}
	}
}

// dirtyPages returns the number of a file's cached pages that have not reached the disk.
func dirtyPages(t *testing.T, f File) uint64 {
	t.Helper()
	var stat unix.Cachestat_t
	if err := unix.Cachestat(uint(f.OSFile().Fd()), &unix.CachestatRange{}, &stat, 0); err != nil {
		t.Skipf("cachestat, which needs Linux 6.5: %v", err)
	}
	return stat.Dirty + stat.Writeback
}

func TestWriteThroughLeavesNothingUnsynced(t *testing.T) {
	f := open(t, OS(), filepath.Join(t.TempDir(), "f"), os.O_RDWR|os.O_CREATE)
	if !CanWriteThrough(f) {
		t.Skip("the file system is neither ext4 nor XFS")
	}
	done, err := WriteThrough(f, make([]byte, 4*DirectBlock), 0)
	must(t, err)
	if !done {
		t.Skip("the kernel rejects RWF_DSYNC")
	}
	if n := dirtyPages(t, f); n != 0 {
		t.Errorf("%d pages are not on disk", n)
	}
}
