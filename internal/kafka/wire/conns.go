package wire

import (
	"context"
	"net"
	"sync"

	"ottla.dev/ottla/internal/sys/wakeup"
)

// Conns is a connection pool with one Client per address. It replaces broken connections on demand.
// All methods are safe for concurrent use.
type Conns struct {
	dial func(ctx context.Context, network, addr string) (net.Conn, error)
	cfg  ClientConfig

	mu      sync.Mutex
	clients map[string]*Client
	dialing map[*context.CancelFunc]string // cancel function and address of each dial or handshake in progress
	closed  bool
}

// NewConns returns an empty pool.
func NewConns(dial func(ctx context.Context, network, addr string) (net.Conn, error), cfg ClientConfig) *Conns {
	return &Conns{
		dial:    dial,
		cfg:     cfg,
		clients: make(map[string]*Client),
		dialing: make(map[*context.CancelFunc]string),
	}
}

// Get returns the connection to an address, dialing it if necessary.
func (c *Conns) Get(ctx context.Context, addr string) (*Client, error) {
	if cl := c.cached(addr); cl != nil {
		return cl, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c.mu.Lock()
	c.dialing[&cancel] = addr
	c.mu.Unlock()
	cl, err := Dial(ctx, c.dial, addr, c.cfg)
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.dialing, &cancel)
	if err != nil {
		return nil, err
	}
	if c.closed {
		cl.Close()
		return nil, ErrClosed
	}
	if had := c.clients[addr]; had != nil { // another goroutine connected first
		cl.Close()
		return had, nil
	}
	c.clients[addr] = cl
	return cl, nil
}

// cached returns the pooled connection to an address, or nil if there is none or it is broken.
func (c *Conns) cached(addr string) *Client {
	c.mu.Lock()
	defer c.mu.Unlock()
	cl := c.clients[addr]
	if cl != nil && wakeup.IsClosed(cl.Done()) {
		delete(c.clients, addr)
		return nil
	}
	return cl
}

// Drop closes a connection returned by Get and removes it from the pool.
func (c *Conns) Drop(addr string, cl *Client) {
	c.mu.Lock()
	if c.clients[addr] == cl {
		delete(c.clients, addr)
	}
	c.mu.Unlock()
	cl.Close()
}

// Forget closes the connection to an address, if there is one, and cancels dials to it.
func (c *Conns) Forget(addr string) {
	c.mu.Lock()
	for cancel, to := range c.dialing {
		if to == addr {
			(*cancel)()
		}
	}
	cl := c.clients[addr]
	delete(c.clients, addr)
	c.mu.Unlock()
	if cl != nil {
		cl.Close()
	}
}

// Close closes all connections. Later calls to Get fail.
func (c *Conns) Close() {
	c.mu.Lock()
	all := c.clients
	c.clients = make(map[string]*Client)
	c.closed = true
	c.mu.Unlock()
	for _, cl := range all {
		cl.Close()
	}
}
