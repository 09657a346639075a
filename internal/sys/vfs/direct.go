package vfs

import "unsafe"

// DirectBlock is the alignment of the offsets, lengths and memory of reads and writes that bypass
// the page cache.
const DirectBlock = 4096

// Aligned returns n zero bytes that start at a multiple of DirectBlock in memory.
func Aligned(n int) []byte {
	b := make([]byte, n+DirectBlock)
	skip := int(-uintptr(unsafe.Pointer(unsafe.SliceData(b))) % DirectBlock) //nolint:gosec // the address is only inspected
	return b[skip : skip+n : skip+n]
}

// BypassCache makes later reads and writes of f go directly to the device (O_DIRECT), which saves a
// copy and the write-back of pages. They must then be aligned to DirectBlock, and still need Sync. f
// must be open for reading and writing, and have a first block, which BypassCache rewrites as a test.
// If the platform or file system has no direct I/O, it changes nothing and returns false.
func BypassCache(f File) bool {
	file := f.OSFile()
	if file == nil || setDirect(file, true) != nil {
		return false
	}
	if w := watchOf(f); w != nil {
		defer w.start().end()
	}
	// Reads or writes may still be rejected, for example because the device needs a larger alignment.
	block := Aligned(DirectBlock)
	_, err := file.ReadAt(block, 0)
	if err == nil {
		_, err = file.WriteAt(block, 0)
	}
	if err != nil {
		return setDirect(file, false) != nil
	}
	return true
}

// CanWriteThrough reports whether f is on a file system that is known to implement WriteThrough. Some
// network and FUSE file systems accept the request and do not sync.
func CanWriteThrough(f File) bool { return f.OSFile() != nil && honorsDsync(f.OSFile()) }

// WriteThrough writes p at off and makes it durable with one system call (RWF_DSYNC). After
// BypassCache, a device that supports it (FUA) then needs one command instead of a write and a cache
// flush. It requires CanWriteThrough. An error has the meaning of a failed Sync. If done is false and
// err is nil, the caller must use WriteAt and Sync instead.
func WriteThrough(f File, p []byte, off int64) (done bool, err error) {
	if w := watchOf(f); w != nil {
		defer w.endSync(w.start())
	}
	return writeThrough(f.OSFile(), p, off)
}
