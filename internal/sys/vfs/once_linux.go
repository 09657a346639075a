package vfs

import (
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// onceFile drops the pages that a read has brought into the page cache. Direct I/O would be simpler, but
// it reads the disk even for cached data, and writes dirty pages back first.
type onceFile struct{ File }

func readOnce(f File) File {
	// Pages that the kernel read ahead would look like those of another reader, and stay.
	if advise(f.OSFile(), 0, 0, unix.FADV_RANDOM) != nil {
		return f
	}
	return onceFile{f}
}

func (f onceFile) ReadAt(p []byte, off int64) (int, error) {
	pageSize := int64(os.Getpagesize())
	start := off - off%pageSize
	cached := cachedPages(f.OSFile(), start, off+int64(len(p))-start)
	n, err := f.File.ReadAt(p, off)

	for first := 0; first < len(cached); {
		end := first + 1
		for end < len(cached) && cached[end] == cached[first] {
			end++
		}
		if cached[first] == 0 { // if the advice fails, the pages stay as after any read
			_ = advise(f.OSFile(), start+int64(first)*pageSize, int64(end-first)*pageSize, unix.FADV_DONTNEED)
		}
		first = end
	}
	return n, err
}

// cachedPages returns a byte for each page of the n bytes at off: 1 if it is in the page cache, and otherwise 0.
// off must be the start of a page. It returns nil if the kernel does not tell.
func cachedPages(f *os.File, off, n int64) []byte {
	mapped, err := unix.Mmap(int(f.Fd()), off, int(n), unix.PROT_NONE, unix.MAP_SHARED)
	if err != nil {
		return nil
	}
	defer func() { _ = unix.Munmap(mapped) }() // fails only for a range that is not mapped

	pages := make([]byte, (len(mapped)-1)/os.Getpagesize()+1)
	//nolint:gosec // package unix has no wrapper for mincore
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&mapped[0])), uintptr(len(mapped)),
		uintptr(unsafe.Pointer(&pages[0])))
	if errno != 0 {
		return nil
	}
	for i := range pages {
		pages[i] &= 1 // the other bits are reserved
	}
	return pages
}

func advise(f *os.File, off, n int64, advice int) error {
	return unix.Fadvise(int(f.Fd()), off, n, advice)
}
