package cli

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// startGrace is how long a command retries a refused connection to its only bootstrap server. A
	// node refuses connections while it starts, and scripts run commands right after starting one. The
	// full timeout would be too long a wait for the news that no node is running.
	startGrace = time.Second
	// redialPause is the time between those attempts.
	redialPause = 10 * time.Millisecond
)

// dialer returns the dial function of a client with the given bootstrap servers.
func (c *cluster) dialer(file *clientConfig, seeds []string) client.Dial {
	dial := file.dial
	if dial == nil {
		dial = (&net.Dialer{Timeout: c.timeout}).DialContext
	}
	if len(seeds) != 1 { // the client tries the next one
		return dial
	}
	const shareOfTimeout = 4 // leaves time to report the refusal instead of a timeout
	return retryRefused(dial, seeds[0], time.Now().Add(min(startGrace, c.timeout/shareOfTimeout)))
}

// retryRefused returns a dial function that retries refused connections to one address until a
// given time.
func retryRefused(dial client.Dial, seed string, until time.Time) client.Dial {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		for {
			conn, err := dial(ctx, network, addr)
			starting := addr == seed && errors.Is(err, syscall.ECONNREFUSED) && time.Now().Before(until)
			if !starting || retry.Sleep(ctx, redialPause) != nil {
				return conn, err
			}
		}
	}
}
