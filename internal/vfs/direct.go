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
