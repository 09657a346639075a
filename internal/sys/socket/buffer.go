package socket

import (
	"runtime"
	"syscall"
)

// SetBuffer sets SO_SNDBUF or SO_RCVBUF, and returns the size that the kernel has granted.
func SetBuffer(sc syscall.Conn, option, size int) (granted int) {
	if raw, err := sc.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // a failure shows as a smaller size
			_ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, option, size)
			granted, _ = syscall.GetsockoptInt(int(fd), syscall.SOL_SOCKET, option)
		})
	}
	if runtime.GOOS == "linux" {
		granted /= 2 // Linux doubles the size for its own bookkeeping
	}
	return granted
}
