package listener

import (
	"cmp"
	"container/list"
	"crypto/tls"
	"net"
	"sync"
)

// State is what a connection is doing. At the limit, a connection in an earlier state is closed first.
type State int

// The states of a connection.
const (
	Waiting State = iota // for a request or a login
	Busy                 // with a request
	Kept                 // it is never closed for another; the caller limits these
	states
)

// Conns limits the number of a listener's connections. At the limit it closes an old one and not the new one, so that
// clients that send nothing cannot lock out others, such as a health check. It is safe for concurrent use.
type Conns struct {
	limit int

	mu      sync.Mutex
	byState [states]list.List // in the order in which they entered the state
	places  map[net.Conn]place
}

type place struct {
	state   State
	element *list.Element
}

// NewConns returns an empty set that holds at most limit connections.
func NewConns(limit int) *Conns { return &Conns{limit: limit, places: map[net.Conn]place{}} }

// Usage returns the number of connections, and their limit.
func (c *Conns) Usage() (open, limit int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.places), c.limit
}

// Add adds a connection that is Waiting, and closes one if there are then too many.
func (c *Conns) Add(conn net.Conn) {
	c.mu.Lock()
	var surplus net.Conn
	if len(c.places) >= c.limit {
		surplus = conn
		if oldest := cmp.Or(c.byState[Waiting].Front(), c.byState[Busy].Front()); oldest != nil {
			surplus = oldest.Value.(net.Conn)
		}
	}
	c.putLocked(conn, Waiting)
	c.removeLocked(surplus)
	c.mu.Unlock()

	if secure, ok := surplus.(*tls.Conn); ok {
		surplus = secure.NetConn() // closing the TLS layer writes, and so may block
	}
	if surplus != nil {
		_ = surplus.Close()
	}
}

// Set changes the state of a connection, unless it has been removed or closed for another.
func (c *Conns) Set(conn net.Conn, state State) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.removeLocked(conn) {
		c.putLocked(conn, state)
	}
}

// Remove removes a connection that has ended.
func (c *Conns) Remove(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removeLocked(conn)
}

func (c *Conns) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.places)
}

func (c *Conns) putLocked(conn net.Conn, state State) {
	c.places[conn] = place{state, c.byState[state].PushBack(conn)}
}

func (c *Conns) removeLocked(conn net.Conn) bool {
	at, found := c.places[conn]
	if found {
		c.byState[at.state].Remove(at.element)
		delete(c.places, conn)
	}
	return found
}
