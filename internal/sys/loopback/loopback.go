// Package loopback finds free loopback addresses for processes that are about to start.
//
// A process that is configured with a port needs that port to be still free when it binds it. A
// port chosen by the kernel may not be, because outgoing connections draw from the same ephemeral
// range. This package therefore picks ports below that range, and does not return the same port
// twice.
//
// It is used by `ottla dev`, the benchmark programs, and tests that start processes.
package loopback

import (
	"fmt"
	"net"
	"os"
	"sync"
)

// By default, ephemeral ports start at 32768 on Linux and at 49152 elsewhere.
const (
	lowest  = 15000
	highest = 30000
)

// Addrs allocates addresses sequentially. The zero value is ready to use, and all methods are safe
// for concurrent use.
type Addrs struct {
	mu   sync.Mutex
	next int // offset of the next port from lowest; 0 before the first call
}

// Free returns an unused address on 127.0.0.1. It repeats a port only after cycling through the
// whole range of 15,000.
func (a *Addrs) Free() (string, error) {
	const far = 7919 // spreads the starting ports of processes with adjacent PIDs
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.next == 0 {
		a.next = os.Getpid() * far
	}
	for range highest - lowest {
		addr := fmt.Sprintf("127.0.0.1:%d", lowest+a.next%(highest-lowest))
		a.next++
		if l, err := net.Listen("tcp", addr); err == nil {
			l.Close()
			return addr, nil
		}
	}
	return "", fmt.Errorf("no free port between %d and %d on 127.0.0.1", lowest, highest)
}
