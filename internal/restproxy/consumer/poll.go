package consumer

import (
	"cmp"
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A Response takes the records of one poll to the application.
type Response interface {
	// Add appends a record, or returns false if the response is full. It must not find an empty response full.
	Add(*kgo.Record) (bool, error)
	// Send delivers the added records. If it fails, the next poll returns them again.
	Send() error
}

// Poll sends one response, as soon as there are records or else after the timeout. It sends nothing if it fails before
// that. The first poll after a subscription, an assignment or a seek also waits for the partitions' first fetch, so
// that an empty response means that there were no records.
//
// If Add rejects a record, the records before it are delivered. Polls then fail with Add's error until Add accepts the
// record or a seek passes it.
func (c *Consumer) Poll(ctx context.Context, timeout time.Duration, response Response) error {
	start := time.Now()
	c.Confirm()
	return c.untilClosed(ctx, func(ctx context.Context) error {
		if err := c.commitIfDue(ctx); err != nil {
			return err
		}
		for sent := false; !sent; {
			found, err := c.awaitRecords(ctx, start, timeout)
			if err != nil {
				return err
			}
			if !found {
				return response.Send()
			}
			err = c.inTurn(ctx, func() (err error) {
				sent, err = c.deliver(ctx, response)
				return err
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// awaitRecords fetches until a partition has queued records, or the poll's time is over.
func (c *Consumer) awaitRecords(ctx context.Context, start time.Time, timeout time.Duration) (found bool, _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		if err := cmp.Or(ctx.Err(), c.ctx.Err()); err != nil {
			return false, err
		}
		settled := c.member == nil || !c.member.rebalancing
		for _, p := range c.partitions {
			if len(p.queue) > 0 {
				return true, nil
			}
			settled = settled && p.fetched
		}
		if err := c.takeError(); err != nil {
			return false, err
		}
		c.startJobs()
		limit := timeout
		if c.settling && !settled {
			limit = max(timeout, requestTimeout)
		}
		left := limit - time.Since(start)
		if left <= 0 {
			c.settling = false
			return false, c.outage()
		}
		waiting, cancel := context.WithTimeout(ctx, left)
		c.awaitChange(waiting)
		cancel()
	}
}

// awaitChange releases c.mu until the next call of notify, or until ctx ends.
func (c *Consumer) awaitChange(ctx context.Context) {
	changed := c.changed
	c.mu.Unlock()
	defer c.mu.Lock()
	select {
	case <-changed:
	case <-ctx.Done():
	}
}

// takeError returns an error that waiting does not cure. It clears the errors of all partitions, so that the next poll
// tries again and notices a new ACL. The caller holds c.mu.
func (c *Consumer) takeError() (err error) {
	if c.member == nil && len(c.partitions) == 0 {
		return ErrNoSubscription
	}
	if c.member != nil {
		err = c.member.failure()
	}
	for _, p := range c.partitions {
		if p.trouble.permanent {
			err = cmp.Or(err, p.trouble.err)
			p.trouble = trouble{}
		}
	}
	return err
}

// outage returns a retriable error that has lasted too long to hide. The caller holds c.mu.
func (c *Consumer) outage() (err error) {
	if c.member != nil {
		err = c.member.trouble.outage()
	}
	for _, p := range c.partitions {
		err = cmp.Or(err, p.trouble.outage())
	}
	return err
}

// deliver sends queued records, unless a concurrent poll, seek or rebalance has taken them. The caller holds c.turn.
func (c *Consumer) deliver(ctx context.Context, response Response) (sent bool, _ error) {
	c.mu.Lock()
	order := c.partitions.inFairOrder()
	queues := make([][]*kgo.Record, len(order))
	for i, p := range order {
		queues[i] = p.queue
	}
	c.mu.Unlock()

	counts, err := fill(response, queues)
	if len(counts) == 0 {
		return false, err
	}
	if err := ctx.Err(); err != nil { // a write to a client that has disconnected can still succeed
		return false, err
	}
	if err := response.Send(); err != nil {
		return false, err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	for i, p := range order {
		if counts[i] > 0 {
			c.deliveries++
			p.served = c.deliveries
			p.delivered(counts[i])
		}
	}
	return true, nil
}

// fill adds records to a response. It returns their number by the index of their queue, and the first error of Add.
func fill(response Response, queues [][]*kgo.Record) (counts map[int]int, rejected error) {
	counts = map[int]int{}
	for i, queue := range queues {
		for _, record := range queue {
			added, err := response.Add(record)
			if err != nil {
				rejected = cmp.Or(rejected, err)
				break
			}
			if !added {
				return counts, rejected
			}
			counts[i]++
		}
	}
	return counts, rejected
}
