// Package loopback finds free loopback addresses for processes that are about to start.
//
// A process that is configured with a port needs that port to be still free when it binds it, and
// again when it restarts. A port chosen by the kernel may not be, because outgoing connections draw
// from the same ephemeral range. This package therefore picks ports below that range, does not
// return the same port twice, and keeps its ports from other processes that use the package.
//
// It is used by `ottla dev`, the benchmark programs, and tests that start processes.
package loopback

import (
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"syscall"
)

// By default, ephemeral ports start at 32768 on Linux and at 49152 elsewhere.
const (
	lowest  = 15000
	highest = 30000
)

const (
	blockSize = 50
	blocks    = (highest - lowest) / blockSize
	// maxClaims leaves most blocks to other processes, even during a run that needs ports for hours.
	maxClaims = blocks / 6
)

// Addrs allocates addresses sequentially. The zero value is ready to use, and all methods are safe
// for concurrent use.
//
// While a test's node is stopped, its port looks free to the tests of other packages, which run at
// the same time in other processes. An Addrs therefore takes ports only from blocks that it has
// claimed. A claim is a UDP socket on the block's first port, which is never returned. Unlike a lock
// file, a socket needs no shared directory, and belongs to the same network namespace as the ports.
// The claims end when the process exits or the Addrs is garbage collected.
type Addrs struct {
	mu     sync.Mutex
	next   int              // offset of the next port from lowest; 0 before the first call
	claims []net.PacketConn // oldest first
}

// Free returns an unused address on 127.0.0.1. It repeats a port only after cycling through the
// whole range of 15,000. No other Addrs returns the port before this Addrs has used 2,400 more.
func (a *Addrs) Free() (string, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.next == 0 {
		a.next = os.Getpid() % blocks * blockSize // so that successive runs avoid the lingering connections of each other
	}
	for end := a.next + highest - lowest; a.next < end; {
		addr := fmt.Sprintf("127.0.0.1:%d", lowest+a.next%(highest-lowest))
		startsBlock := a.next%blockSize == 0
		if startsBlock && !a.claim(addr) {
			a.next += blockSize
			continue
		}
		a.next++
		if !startsBlock && isFree(addr) {
			return addr, nil
		}
	}
	return "", fmt.Errorf("no free port between %d and %d on 127.0.0.1", lowest, highest)
}

// claim claims the block that starts at addr, and reports whether the block may be used.
func (a *Addrs) claim(addr string) bool {
	socket, err := net.ListenPacket("udp", addr)
	if err != nil {
		return !errors.Is(err, syscall.EADDRINUSE) // `ottla dev` must also start in a sandbox that forbids UDP
	}
	a.claims = append(a.claims, socket)
	if len(a.claims) > maxClaims {
		_ = a.claims[0].Close() // the socket was never used
		a.claims = a.claims[1:]
	}
	return true
}

func isFree(addr string) bool {
	l, err := net.Listen("tcp", addr)
	return err == nil && l.Close() == nil
}
