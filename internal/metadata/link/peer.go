package link

import (
	"cmp"
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/wire"
)

// A Peer is a listener of another node, for requests that are too rare to keep a connection open. It implements
// kmsg.Requestor.
type Peer struct {
	Dial     Dial
	Addr     string
	ClientID string // "" means LoginClientID
}

// Request sends a request on a connection of its own.
func (p Peer) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	conn, err := wire.Dial(ctx, p.Dial, p.Addr, wire.ClientConfig{ClientID: cmp.Or(p.ClientID, LoginClientID)})
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return conn.Do(ctx, req)
}

// A TrialDial returns a dialer for one attempt on a listener. After it, connected tells a failed login from a node that
// cannot be reached.
type TrialDial func(listener string) (dial Dial, connected *bool)
