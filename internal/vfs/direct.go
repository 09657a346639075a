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
// must be readable and have at least DirectBlock bytes. If the platform or file system does not
// support it, BypassCache changes nothing and returns false.
func BypassCache(f File) bool {
	file := f.OSFile()
	if file == nil || setDirect(file, true) != nil {
		return false
	}
	if _, err := file.ReadAt(Aligned(DirectBlock), 0); err != nil { // the device may need a larger alignment
		return setDirect(file, false) != nil
	}
	return true
}
