package wire

import (
	"net"
	"sync/atomic"
)

// A TLS record holds at most tlsRecord bytes of plaintext, and encryption adds at most tlsOverhead
// (RFC 5246, section 6.2.3).
const (
	tlsRecord   = 16 << 10
	tlsOverhead = 5 + 2048
)

// cork wraps the connection underneath TLS. crypto/tls makes one system call per record; cork
// coalesces the records of one write, which saves up to an eighth of the cost of a fetch.
//
// It needs no explicit flush: encrypted records are longer than their plaintext, so the expected
// byte count is reached no later than the write's last record. The socket is therefore written only
// from within crypto/tls, under its lock, and closing the TLS connection interrupts writes as
// usual.
type cork struct {
	net.Conn
	pool *pool

	coming atomic.Int64 // plaintext size of the current write; 0 passes records through

	// Guarded by the write lock of crypto/tls.
	held *buf
	used int
}

// expect announces that n bytes are about to be written to the TLS connection. It is a no-op on a
// nil cork.
func (c *cork) expect(n int) {
	if c != nil && n > tlsRecord {
		c.coming.Store(int64(n))
	}
}

func (c *cork) Write(record []byte) (int, error) {
	coming := int(c.coming.Load())
	if coming == 0 {
		return c.Conn.Write(record)
	}
	if c.held == nil {
		c.held = c.pool.get(coming + tlsRecord + tlsOverhead)
	}
	all := append(c.held.b[:c.used], record...)
	if c.used = len(all); c.used < coming {
		return len(record), nil
	}
	c.coming.Store(0)
	_, err := c.Conn.Write(all)
	c.pool.put(c.held)
	c.held = nil
	c.used = 0
	if err != nil {
		return 0, err
	}
	return len(record), nil
}
