// Package socket has what a node needs of the network and package net lacks: the machine's canonical name, the buffer
// sizes that the kernel grants, and binding a TCP port without listening on it yet. A node does the last while it
// starts: no other process can take the port, and clients get a refused connection, which all of them retry.
package socket

import (
	"errors"
	"math"
	"net"
	"os"
	"syscall"
)

// Bind is like net.Listen for TCP, but the socket refuses connections until the returned function
// is called.
func Bind(addr string) (net.Listener, func() error, error) {
	at, err := net.ResolveTCPAddr("tcp", addr)
	if err != nil {
		return nil, nil, err
	}
	fd, local, err := newSocket(at)
	if err != nil {
		return nil, nil, err
	}
	file := os.NewFile(uintptr(fd), addr)
	defer file.Close() // the listener has a copy of the descriptor
	if err := bindSocket(fd, local); err != nil {
		return nil, nil, err
	}
	socket, err := net.FileListener(file)
	if err != nil {
		return nil, nil, err
	}
	return socket, func() error { return listenOn(socket.(*net.TCPListener)) }, nil
}

// newSocket returns a TCP socket for an address, and the address in the form that bind takes. As in
// net.Listen, a wildcard address means both IPv4 and IPv6 if the host has both.
func newSocket(at *net.TCPAddr) (int, syscall.Sockaddr, error) {
	wildcard := at.IP == nil || at.IP.IsUnspecified()
	if wildcard {
		if fd, err := dualStackSocket(); err == nil {
			return fd, &syscall.SockaddrInet6{Port: at.Port}, nil
		}
	}
	if ipv4 := at.IP.To4(); wildcard || ipv4 != nil {
		local := &syscall.SockaddrInet4{Port: at.Port}
		copy(local.Addr[:], ipv4)
		fd, err := tcpSocket(syscall.AF_INET)
		return fd, local, err
	}
	local := &syscall.SockaddrInet6{Port: at.Port, Addr: [net.IPv6len]byte(at.IP)}
	if at.Zone != "" {
		zone, err := net.InterfaceByName(at.Zone)
		if err != nil {
			return 0, nil, err
		}
		local.ZoneId = uint32(zone.Index)
	}
	fd, err := tcpSocket(syscall.AF_INET6)
	return fd, local, err
}

// dualStackSocket returns an IPv6 socket that also accepts IPv4 connections.
func dualStackSocket() (int, error) {
	fd, err := tcpSocket(syscall.AF_INET6)
	if err != nil {
		return 0, err
	}
	if err := syscall.SetsockoptInt(fd, syscall.IPPROTO_IPV6, syscall.IPV6_V6ONLY, 0); err != nil {
		_ = syscall.Close(fd) // the socket was never used
		return 0, err
	}
	return fd, nil
}

func tcpSocket(family int) (int, error) {
	// macOS has no SOCK_CLOEXEC. The lock keeps a child process from inheriting the port.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fd, err := syscall.Socket(family, syscall.SOCK_STREAM, syscall.IPPROTO_TCP)
	if err != nil {
		return 0, os.NewSyscallError("socket", err)
	}
	syscall.CloseOnExec(fd)
	return fd, nil
}

// bindSocket binds a socket exclusively if it can. Linux lets sockets with SO_REUSEADDR share a
// port until one of them listens, so with that option two starting nodes would not notice each
// other. The option is needed only if connections of an earlier process still linger on the port.
func bindSocket(fd int, local syscall.Sockaddr) error {
	err := syscall.Bind(fd, local)
	if errors.Is(err, syscall.EADDRINUSE) && reuseAddress(fd) == nil {
		err = syscall.Bind(fd, local)
	}
	return os.NewSyscallError("bind", err)
}

func reuseAddress(fd int) error {
	return os.NewSyscallError("setsockopt", syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1))
}

// listenOn makes a bound socket accept connections.
func listenOn(socket *net.TCPListener) error {
	const backlog = math.MaxUint16 // the kernel lowers it to its own limit, somaxconn
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Control(func(fd uintptr) {
		// Connections inherit the option. Without it they would keep the next process from binding.
		failed = reuseAddress(int(fd))
		if failed == nil {
			failed = os.NewSyscallError("listen", syscall.Listen(int(fd), backlog))
		}
	})
	return errors.Join(err, failed)
}
