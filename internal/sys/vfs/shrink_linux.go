package vfs

import (
	"os"

	"golang.org/x/sys/unix"
)

// maxFolioPages is the largest number of pages that the page cache manages as one unit (a folio).
// Truncating inside a folio zeroes the rest of it, even if sendfile has queued those pages on a socket.
// Whole folios are only dropped from the cache.
const maxFolioPages = 2048

func shrinkStep(f *os.File) int64 {
	var fsys unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &fsys) != nil || fsys.Type != unix.EXT4_SUPER_MAGIC {
		return 0
	}
	return maxFolioPages * int64(os.Getpagesize())
}

func unreachable(f *os.File) bool {
	var file unix.Stat_t
	if unix.Fstat(int(f.Fd()), &file) != nil || file.Nlink > 0 {
		return false
	}
	// The kernel grants a write lease only to the sole open instance of a file.
	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		return false
	}
	_, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_UNLCK)
	return err == nil
}
