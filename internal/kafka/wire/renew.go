package wire

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Renewable is a connection whose SASL session expires unless it re-authenticates on the same
// connection (KIP-368).
type Renewable interface {
	// RenewAt returns when to re-authenticate, or the zero time if the session does not expire.
	RenewAt() time.Time
	// Renew re-authenticates. do sends a request and waits for its response. No other requests are
	// sent until Renew returns.
	Renew(do func(kmsg.Request) (kmsg.Response, error)) error
}

// renewTimeout limits the duration of one re-authentication.
const renewTimeout = 30 * time.Second

// renew re-authenticates the connection whenever that is due. A failure breaks the connection.
func (c *Client) renew(r Renewable) {
	for {
		at := r.RenewAt()
		if at.IsZero() {
			return
		}
		t := time.NewTimer(time.Until(at))
		select {
		case <-c.done:
			t.Stop()
			return
		case <-t.C:
		}
		if err := c.renewOnce(r); err != nil {
			c.fail(fmt.Errorf("wire: SASL re-authentication failed: %w", err))
			return
		}
	}
}

func (c *Client) renewOnce(r Renewable) error {
	ctx, cancel := context.WithTimeout(context.Background(), renewTimeout)
	defer cancel()
	if err := c.lockWrite(ctx); err != nil {
		return err
	}
	defer func() { <-c.writeLock }()
	return r.Renew(func(req kmsg.Request) (kmsg.Response, error) {
		resp := req.ResponseKind()
		resp.SetVersion(req.GetVersion())
		w := &call{key: req.Key(), version: req.GetVersion(), done: make(chan struct{}), read: func(body []byte) error {
			return resp.ReadFrom(append([]byte(nil), body...))
		}}
		if err := c.write(w, req.AppendTo); err != nil {
			return nil, err
		}
		return resp, w.wait(ctx)
	})
}
