package consumer

import (
	"context"

	"ottla.dev/ottla/internal/client/fetch"
)

// A client can die after its poll was answered, and before it has read the response. If its expiry committed the
// position, the group would skip those records. So an automatic commit includes a response only once the client has
// confirmed it, by a request that in Java's consumer would commit too: a poll, a change of its subscription or
// assignment, or closing. An expiry, a shutdown, a rebalance and a renewed login confirm nothing.

// Confirm lets automatic commits include the responses that have been sent. A caller that closes the consumer at the
// application's request calls it first.
func (c *Consumer) Confirm() {
	if !c.cfg.AutoCommit {
		return
	}
	ctx, cancel := context.WithTimeout(c.ctx, releaseTimeout)
	defer cancel()
	// The client can act on a response before Send has returned. After a failure, the group at worst repeats records.
	_ = c.inTurn(ctx, func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.partitions.confirm()
		if c.member != nil {
			c.member.revoked.confirm()
		}
		return nil
	})
}

func (ps partitions) confirm() {
	for _, p := range ps {
		p.unconfirmed = nil
	}
}

// confirmed returns the position that an automatic commit may store.
func (p *partition) confirmed() fetch.Position {
	if p.unconfirmed != nil {
		return *p.unconfirmed
	}
	return p.position
}
