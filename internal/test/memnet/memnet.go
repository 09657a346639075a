// Package memnet is an in-memory network for running many nodes in one process. Its listeners and
// connections behave like TCP on Linux but use no sockets. Tests and simulations pass them to a
// node as its net.Listener and dial function. Links can be cut (a network partition), healed and
// delayed.
//
// A connection is two streams, one per direction. Each is a bounded buffer that distinguishes the
// bytes sent from the bytes delivered. A cut link delivers nothing; healing it delivers everything
// in order, as TCP retransmission would. A delayed link delivers later, also in order.
//
// Hosts are plain names and need not be declared: "node-1" and "127.0.0.1" are two hosts. A
// listener on the host "", "0.0.0.0" or "::" accepts connections for every host that has no
// listener of its own on that port.
//
// The package blocks only on sync.Cond and channels and uses only package time's clock. In a
// testing/synctest bubble a blocked connection is therefore durably blocked, and deadlines use the
// bubble's fake time; the Network must be created inside the bubble. The package starts no
// long-lived goroutines, so none can leak.
//
// Lock order: Network.mu, then stream.mu. Two streams are never locked at once.
package memnet

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// backlog is the number of connections that can wait in a listener to be accepted. As in TCP
	// they are already established; further Dial calls block.
	backlog = 128

	// The first automatically assigned port for listeners and for dialers.
	firstPort     = 10000
	firstDialPort = 32768
)

// Network is a set of hosts that can connect to each other. All methods are safe for concurrent
// use.
type Network struct {
	mu        sync.Mutex
	listeners map[Addr]*listener
	conns     map[*conn]struct{} // dialing ends of all connections that at least one side has not closed
	cuts      map[direction]bool
	delay     func(from, to string) time.Duration // nil means no delay
	healed    chan struct{}                       // closed and replaced whenever a link is healed
	port      int                                 // last port assigned to a listener
	dialPort  int                                 // last port assigned to a dialer
}

// direction is one direction of the link between two hosts.
type direction struct{ from, to string }

func (w direction) back() direction { return direction{w.to, w.from} }

// New returns an empty network.
func New() *Network {
	return &Network{
		listeners: map[Addr]*listener{},
		conns:     map[*conn]struct{}{},
		cuts:      map[direction]bool{},
		healed:    make(chan struct{}),
		port:      firstPort - 1,
		dialPort:  firstDialPort - 1,
	}
}

// Addr is the address of one end of a connection.
type Addr struct {
	Host string
	Port int
}

// Network returns "mem".
func (a Addr) Network() string { return "mem" }

// String returns "host:port".
func (a Addr) String() string { return net.JoinHostPort(a.Host, strconv.Itoa(a.Port)) }

func parseAddr(s string) (Addr, error) {
	host, port, err := net.SplitHostPort(s)
	if err != nil {
		return Addr{}, err
	}
	p, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return Addr{}, &net.AddrError{Err: "invalid port: must be a number from 0 to 65535", Addr: s}
	}
	return Addr{host, int(p)}, nil
}

// opError wraps err in a *net.OpError, as package net does.
func opError(op string, source, addr net.Addr, err error) error {
	return &net.OpError{Op: op, Net: "mem", Source: source, Addr: addr, Err: err}
}

// Listen listens on "host:port". With port 0 the network assigns a free port, which Listener.Addr
// returns. If the address is in use, the error is syscall.EADDRINUSE.
func (n *Network) Listen(addr string) (net.Listener, error) {
	l, listen, err := n.Bind(addr)
	if err != nil {
		return nil, err
	}
	return l, listen()
}

// Bind is like Listen, but the address refuses connections until the function listen is called.
func (n *Network) Bind(addr string) (socket net.Listener, listen func() error, err error) {
	a, err := parseAddr(addr)
	if err != nil {
		return nil, nil, opError("listen", nil, nil, err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for tries := 0; a.Port == 0 || n.listeners[a] != nil; tries++ {
		if a.Port != 0 && tries == 0 || tries > firstDialPort-firstPort {
			return nil, nil, opError("listen", nil, a, os.NewSyscallError("bind", syscall.EADDRINUSE))
		}
		if n.port++; n.port == firstDialPort {
			n.port = firstPort
		}
		a.Port = n.port
	}
	l := &listener{n: n, addr: a, queue: make(chan *conn, backlog), done: make(chan struct{})}
	n.listeners[a] = l
	return l, l.listen, nil
}

// Dial connects from the host named from to the listener at addr. If there is no listener, the
// error is syscall.ECONNREFUSED. If the link is cut or the listener's backlog is full, Dial blocks
// until that changes or ctx is done.
func (n *Network) Dial(ctx context.Context, from, addr string) (net.Conn, error) {
	to, err := parseAddr(addr)
	if err != nil {
		return nil, opError("dial", nil, nil, err)
	}
	if err := n.await(ctx, direction{from, to.Host}); err != nil {
		return nil, opError("dial", nil, to, err)
	}
	c, l := n.connect(from, to)
	if l == nil {
		return nil, opError("dial", nil, to, os.NewSyscallError("connect", syscall.ECONNREFUSED))
	}
	select {
	case l.queue <- c.peer:
		select {
		case <-l.done: // Close may have drained the queue before the send
			err = os.NewSyscallError("connect", syscall.ECONNREFUSED)
		default:
			return c, nil
		}
	case <-l.done:
		err = os.NewSyscallError("connect", syscall.ECONNREFUSED)
	case <-ctx.Done():
		err = ctx.Err()
	}
	c.abort()
	c.peer.abort()
	return nil, opError("dial", c.local, to, err)
}

// await blocks until neither direction of the link is cut, and then for one round trip.
func (n *Network) await(ctx context.Context, w direction) error {
	for {
		if err := ctx.Err(); err != nil {
			return err
		}
		n.mu.Lock()
		cut := n.cuts[w] || n.cuts[w.back()]
		healed := n.healed
		delay := n.delay
		n.mu.Unlock()
		if !cut {
			if delay == nil {
				return nil
			}
			if roundTrip := delay(w.from, w.to) + delay(w.to, w.from); roundTrip > 0 {
				return retry.Sleep(ctx, roundTrip)
			}
			return nil
		}
		select {
		case <-healed:
		case <-ctx.Done():
		}
	}
}

// connect creates a connection from a host to the listener at the given address, and registers it
// so that Cut affects it. It returns nil for both results if there is no listener.
func (n *Network) connect(from string, to Addr) (*conn, *listener) {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[to]
	for _, any := range []string{"", "0.0.0.0", "::"} {
		if l == nil {
			l = n.listeners[Addr{any, to.Port}]
		}
	}
	if l == nil || !l.listening {
		return nil, nil
	}
	if n.dialPort++; n.dialPort > 65535 {
		n.dialPort = firstDialPort
	}
	c := newConn(n, Addr{from, n.dialPort}, to)
	n.conns[c] = struct{}{}
	n.setCutsLocked(c)
	return c, l
}

// Dialer returns a function with the signature of net.Dialer.DialContext that dials from the given
// host.
func (n *Network) Dialer(from string) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, _, addr string) (net.Conn, error) { return n.Dial(ctx, from, addr) }
}

// Cut cuts the link between two hosts, or heals it if cut is false. While the link is cut, nothing
// is delivered in either direction: writes fill the connection's buffer and then block, the peer
// does not see a close, and Dial blocks. Bytes delivered earlier can still be read. Healing
// delivers everything that was held back. A connection never times out by itself; callers must set
// deadlines.
func (n *Network) Cut(a, b string, cut bool) {
	n.CutWay(a, b, cut)
	n.CutWay(b, a, cut)
}

// CutWay is like Cut for one direction only: data that the first host sends is not delivered to the
// second, but the reverse direction keeps working. The effect on TCP acknowledgements is not
// modelled.
func (n *Network) CutWay(from, to string, cut bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	w := direction{from, to}
	if n.cuts[w] == cut {
		return
	}
	if cut {
		n.cuts[w] = true
	} else {
		delete(n.cuts, w)
		close(n.healed)
		n.healed = make(chan struct{})
	}
	for _, c := range n.connsLocked() {
		n.setCutsLocked(c)
	}
}

// connsLocked returns the dialing ends of all connections, ordered by port. Map order would
// wake their goroutines in a different order in each run of a simulation.
func (n *Network) connsLocked() []*conn {
	return slices.SortedFunc(maps.Keys(n.conns), func(a, b *conn) int {
		return cmp.Compare(a.local.Port, b.local.Port)
	})
}

// setCutsLocked applies the current state of its link to a connection. c is the dialing end.
func (n *Network) setCutsLocked(c *conn) {
	w := direction{c.local.Host, c.remote.Host}
	there := n.cuts[w]
	back := n.cuts[w.back()]
	c.out.setCut(there, back)
	c.in.setCut(back, there)
}

// SetDelay sets the latency of connections created from now on. delay is called for each write and
// returns the time until its delivery; it must not use the Network. Bytes are never reordered. nil
// means no delay.
func (n *Network) SetDelay(delay func(from, to string) time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay = delay
}

// Kill simulates the death of all processes on a host: it closes the host's listeners and resets
// its connections, as the kernel would.
func (n *Network) Kill(host string) {
	n.mu.Lock()
	var ends []*conn
	for _, c := range n.connsLocked() {
		if c.local.Host == host {
			ends = append(ends, c)
		}
		if c.remote.Host == host {
			ends = append(ends, c.peer)
		}
	}
	var ls []*listener
	for a, l := range n.listeners {
		if a.Host == host {
			ls = append(ls, l)
		}
	}
	n.mu.Unlock()
	slices.SortFunc(ls, func(a, b *listener) int { return cmp.Compare(a.addr.Port, b.addr.Port) })
	for _, l := range ls {
		l.Close()
	}
	for _, c := range ends {
		c.abort()
	}
}

// String summarizes the network's state for test failure messages.
func (n *Network) String() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return fmt.Sprintf("%d listeners, %d connections, %d directions cut", len(n.listeners), len(n.conns), len(n.cuts))
}

// listener implements net.Listener.
type listener struct {
	n     *Network
	addr  Addr
	queue chan *conn    // the accepting ends of established connections
	done  chan struct{} // closed by Close
	once  sync.Once

	listening bool // guarded by n.mu
}

func (l *listener) listen() error {
	l.n.mu.Lock()
	defer l.n.mu.Unlock()
	l.listening = true
	return nil
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case <-l.done:
	default:
		select {
		case c := <-l.queue:
			return c, nil
		case <-l.done:
		}
	}
	return nil, opError("accept", nil, l.addr, net.ErrClosed)
}

// Close closes the listener and resets the connections that have not been accepted.
func (l *listener) Close() error {
	err := opError("close", nil, l.addr, net.ErrClosed)
	l.once.Do(func() {
		err = nil
		l.n.mu.Lock()
		delete(l.n.listeners, l.addr)
		l.n.mu.Unlock()
		close(l.done)
		for {
			select {
			case c := <-l.queue:
				c.abort()
			default:
				return
			}
		}
	})
	return err
}

func (l *listener) Addr() net.Addr { return l.addr }
