package wire

import (
	"net"
	"sync/atomic"
)

// A record of TLS has at most tlsRecord bytes, and grows by at most tlsOverhead when it is
// sealed (RFC 5246, 6.2.3).
const (
	tlsRecord   = 16 << 10
	tlsOverhead = 5 + 2048
)

// cork is the connection below TLS. crypto/tls makes a system call for each record;
// cork joins those of one write, which saves up to an eighth of what a fetch costs.
//
// It needs no flush: sealed records are longer than what is in them, so the bytes that were
// announced have come with the write's last record at the latest. The socket is thus only
// written within calls of crypto/tls, under its lock, and its Close ends them as ever.
type cork struct {
	net.Conn
	pool *pool

	coming atomic.Int64 // bytes that TLS is about to be given; 0: records pass as they come

	// Guarded by the lock under which crypto/tls writes.
	held *buf
	used int
}

// expect announces a write of n bytes to TLS. It works on nil.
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
	c.held, c.used = nil, 0
	if err != nil {
		return 0, err
	}
	return len(record), nil
}
