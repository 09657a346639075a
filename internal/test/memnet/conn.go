package memnet

import (
	"errors"
	"io"
	"net"
	"sync"
	"time"
)

// conn is one end of a connection. It implements net.Conn and TCP's CloseWrite.
type conn struct {
	n             *Network
	local, remote Addr
	peer          *conn
	in, out       *stream // this end's out stream is the peer's in stream
	close         sync.Once
}

// newConn creates a connection and returns its dialing end; the peer is the accepting end.
func newConn(n *Network, from, to Addr) *conn {
	there := newStream()
	back := newStream()
	if delay := n.delay; delay != nil {
		there.delay = func() time.Duration { return delay(from.Host, to.Host) }
		back.delay = func() time.Duration { return delay(to.Host, from.Host) }
	}
	c := &conn{n: n, local: from, remote: to, in: back, out: there}
	c.peer = &conn{n: n, local: to, remote: from, in: there, out: back, peer: c}
	return c
}

// wrap wraps err in a *net.OpError. io.EOF is returned unwrapped, as io.Reader requires.
func (c *conn) wrap(op string, err error) error {
	if err == nil || err == io.EOF {
		return err
	}
	return opError(op, c.local, c.remote, err)
}

// Read reads delivered bytes, blocking until there are some. Once they are consumed, it returns
// io.EOF if the peer has closed, or syscall.ECONNRESET if the connection was reset.
func (c *conn) Read(p []byte) (int, error) {
	n, err := c.in.read(p)
	return n, c.wrap("read", err)
}

// Write blocks until all of p is in the connection's buffer. It returns syscall.ECONNRESET if the
// peer has closed.
func (c *conn) Write(p []byte) (int, error) {
	n, err := c.out.write(p)
	return n, c.wrap("write", err)
}

// Close closes both directions. The peer reads the remaining bytes and then io.EOF. If this end has
// unread bytes, the connection is reset instead, as in TCP.
func (c *conn) Close() error {
	err := c.wrap("close", net.ErrClosed)
	c.close.Do(func() {
		err = nil
		unread := c.in.closeReader()
		c.out.closeWriter(unread)
		c.forget()
	})
	return err
}

// abort closes this end and resets the connection.
func (c *conn) abort() {
	c.close.Do(func() {
		c.in.closeReader()
		c.out.closeWriter(true)
		c.forget()
	})
}

// forget removes the connection from the network once both ends have closed. Until then it may hold
// bytes that must be delivered when a cut link is healed.
func (c *conn) forget() {
	if c.in.finished() && c.out.finished() {
		c.n.mu.Lock()
		delete(c.n.conns, c)
		delete(c.n.conns, c.peer)
		c.n.mu.Unlock()
	}
}

// CloseWrite shuts down the writing side: the peer reads io.EOF after the remaining bytes. The
// other direction stays open.
func (c *conn) CloseWrite() error {
	if !c.out.finish() {
		return c.wrap("close", net.ErrClosed)
	}
	return nil
}

func (c *conn) LocalAddr() net.Addr  { return c.local }
func (c *conn) RemoteAddr() net.Addr { return c.remote }

func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

func (c *conn) SetReadDeadline(t time.Time) error {
	return c.wrap("set", c.in.setDeadline(&c.in.readDeadline, t))
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	return c.wrap("set", c.out.setDeadline(&c.out.writeDeadline, t))
}
