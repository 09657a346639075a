package main

import (
	"fmt"
	"os"
	"slices"
	"syscall"
)

// keptStride is below the 2 MiB in which a guest reports free memory to its host.
const keptStride = 1 << 20

// keepPagesBacked makes some free memory as cheap to write as on a physical machine, until release is called. A virtual
// machine returns large free blocks to its host, and then pays about ten times a copy for the next write to them. So
// this writes to the memory, and frees it except for a page in each block. The kernel uses such fragments first.
func keepPagesBacked(size int) (release func(), _ error) {
	size -= size % keptStride
	memory, err := syscall.Mmap(-1, 0, size, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_PRIVATE|syscall.MAP_ANON)
	if err != nil {
		return nil, fmt.Errorf("mapping %d bytes: %w", size, err)
	}
	release = func() { _ = syscall.Munmap(memory) }
	_ = syscall.Madvise(memory, syscall.MADV_NOHUGEPAGE) // it fails if the kernel has no huge pages
	for page := range slices.Chunk(memory, os.Getpagesize()) {
		page[0] = 1
	}
	for block := range slices.Chunk(memory, keptStride) {
		if err := syscall.Madvise(block[os.Getpagesize():], syscall.MADV_DONTNEED); err != nil {
			release()
			return nil, fmt.Errorf("freeing memory: %w", err)
		}
	}
	return release, nil
}
