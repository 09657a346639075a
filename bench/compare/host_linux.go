package main

import (
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// evict drops a file's clean pages from the page cache.
func evict(f *os.File) error { return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) }

// congestion returns the TCP congestion control algorithm on loopback, or "" if it is unknown.
// Algorithms with pacing cost the sender a timer per packet. It queries a real connection, because
// a route can override the system default.
func congestion() (name string) {
	socket, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return ""
	}
	defer socket.Close()
	conn, err := net.DialTCP("tcp", nil, socket.Addr().(*net.TCPAddr))
	if err != nil {
		return ""
	}
	defer conn.Close()
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			name, _ = unix.GetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION)
		})
	}
	return name
}
