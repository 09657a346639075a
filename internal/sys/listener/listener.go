// Package listener has what the HTTP and PostgreSQL listeners share: accepting connections, the limits on their number
// and their time, and the checks that keep web pages from reaching a listener through a browser. The limits on a
// request's body are in package intake, and certificates reload themselves; see cert.Follow.
//
// The caller binds the socket, so a node can use a network that a test has replaced. A listener without connections
// has one goroutine, and no timer. The services run the conformance tests in internal/test/listeners.
package listener

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"time"

	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// RequestTimeout is the time that a client has to send a request that it has started.
	RequestTimeout = time.Minute

	firstAcceptPause = 10 * time.Millisecond
	maxAcceptPause   = time.Second
)

// Persistent returns a listener whose Accept fails only once it is closed. Other errors, such as a lack of file
// descriptors or memory, pass with time.
func Persistent(socket net.Listener, log *slog.Logger) net.Listener {
	open, stop := context.WithCancel(context.Background())
	return &persistent{Listener: socket, log: log, open: open, stop: stop}
}

type persistent struct {
	net.Listener
	log  *slog.Logger
	open context.Context
	stop context.CancelFunc
}

func (p *persistent) Accept() (net.Conn, error) {
	for range retry.Doubling(firstAcceptPause, maxAcceptPause).Loop(p.open) {
		conn, err := p.Listener.Accept()
		if err == nil || errors.Is(err, net.ErrClosed) || p.open.Err() != nil {
			return conn, err
		}
		p.log.Warn("cannot accept a connection; retrying", "listener", p.Addr().String(), "error", err)
	}
	return nil, net.ErrClosed
}

func (p *persistent) Close() error {
	p.stop()
	return p.Listener.Close()
}
