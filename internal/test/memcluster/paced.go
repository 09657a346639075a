package memcluster

import (
	"context"
	"net"
	"time"

	"ottla.dev/ottla/internal/sys/retry"
)

// Fake time advances only while all goroutines wait, so a client that repeats a request without a pause would stop the
// timer that ends its retries. franz-go does that: until it has consumed a record, it repeats a Fetch that got
// FENCED_LEADER_EPOCH at once, until its next metadata update is due.
const (
	spinWrites = 2000 // at one instant; above what a test sends on purpose
	spinPause  = metadataMinAge
)

// pacedConn lets time pass when its client spins.
type pacedConn struct {
	net.Conn
	at     time.Time // of the last write
	writes int       // at that time
}

// Paced returns a dialer for a franz-go client in fake time. Its connections let time pass when the client spins.
func Paced(
	dial func(ctx context.Context, network, addr string) (net.Conn, error),
) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return &pacedConn{Conn: conn}, nil
	}
}

func (c *pacedConn) Write(p []byte) (int, error) {
	if now := time.Now(); !now.Equal(c.at) {
		c.at = now
		c.writes = 0
	}
	c.writes++
	if c.writes > spinWrites {
		_ = retry.Sleep(context.Background(), spinPause) // the context never ends
	}
	return c.Conn.Write(p)
}
