package vfs

import (
	"math"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// Descriptors returns the process's limit on open file descriptors, which covers both files and
// connections. It returns 0 if the limit is unknown or if fsys is not the operating system's file
// system.
func Descriptors(fsys FS) int {
	var limit syscall.Rlimit
	if !isOS(fsys) || syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return 0
	}
	return int(min(limit.Cur, math.MaxInt32))
}

// ExpectDescriptors grows the process's table of file descriptors to at least n entries, as far as the limit allows.
// Linux doubles the table when it is full, and each time blocks every open and accept of the process for 10 to 20 ms.
// Writes to 1,000 partitions would meet five such pauses in a row.
func ExpectDescriptors(fsys FS, n int) {
	if n = min(n, Descriptors(fsys)); n == 0 {
		return
	}
	null, err := os.Open(os.DevNull)
	if err != nil {
		return // the table then grows on demand
	}
	defer null.Close()
	// The table never shrinks, so a descriptor with a high number need not stay open.
	if high, err := unix.FcntlInt(null.Fd(), unix.F_DUPFD_CLOEXEC, n-1); err == nil {
		_ = unix.Close(high)
	}
}
