package listener

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"sync"
)

// OptionalTLS returns a socket for ServeHTTP that accepts HTTPS as well as HTTP, whenever current returns a
// configuration.
func OptionalTLS(socket net.Listener, current func() *tls.Config) net.Listener {
	return dualListener{socket, current}
}

type dualListener struct {
	net.Listener
	current func() *tls.Config
}

func (l dualListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if cfg := l.current(); err == nil && cfg != nil {
		conn = &dualConn{Conn: conn, tls: cfg}
	}
	return conn, err
}

// dualConn is a TLS connection if its first byte starts a TLS handshake, and otherwise a plain one.
type dualConn struct {
	net.Conn
	tls    *tls.Config
	once   sync.Once
	stream io.ReadWriter
}

func (c *dualConn) detect() {
	const handshakeRecord = 0x16
	first := make([]byte, 1)
	n, _ := io.ReadFull(c.Conn, first) // the next read fails in the same way
	plain := &peekedConn{c.Conn, first[:n]}
	c.stream = plain
	if first[0] == handshakeRecord {
		c.stream = tls.Server(plain, c.tls)
	}
}

func (c *dualConn) Read(p []byte) (int, error) {
	c.once.Do(c.detect)
	return c.stream.Read(p)
}

func (c *dualConn) Write(p []byte) (int, error) {
	c.once.Do(c.detect)
	return c.stream.Write(p)
}

// peekedConn is a connection whose first bytes have been read.
type peekedConn struct {
	net.Conn
	peeked []byte
}

func (c *peekedConn) Read(p []byte) (int, error) {
	if len(c.peeked) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.peeked)
	c.peeked = c.peeked[n:]
	return n, nil
}

type dualConnKey struct{}

func rememberOptionalTLS(ctx context.Context, conn net.Conn) context.Context {
	if dual, ok := conn.(*dualConn); ok {
		return context.WithValue(ctx, dualConnKey{}, dual)
	}
	return ctx
}

// withOptionalTLS sets Request.TLS, which package http does only for a *tls.Conn.
func withOptionalTLS(h http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if conn, ok := r.Context().Value(dualConnKey{}).(*dualConn); ok {
			if secure, ok := conn.stream.(*tls.Conn); ok {
				r = r.WithContext(r.Context()) // a copy
				r.TLS = new(secure.ConnectionState())
			}
		}
		h.ServeHTTP(w, r)
	}
}
