package main

import (
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// evict drops a file's clean pages from the page cache.
func evict(f *os.File) error { return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) }

// congestion names TCP's congestion control on loopback, "" if it cannot be told. One that paces
// costs senders a timer for each packet. A connection is asked, since a route may have its own.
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
		_ = raw.Control(func(fd uintptr) { name, _ = unix.GetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION) })
	}
	return name
}
