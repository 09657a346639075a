package broker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/sys/retry"
)

// A planned switch-over to a standby cluster makes the source's topics read-only, and then waits until the standby has
// copied them to their ends. Rejecting new writes is not enough for that: a write that was admitted a moment earlier
// could still be acknowledged after the end was read, and the standby would lack it. AwaitQuiet waits for such writes.
// This file also has the errors that clients get from a read-only topic or a standby's mirror.

// ErrReadOnly rejects the writes and deletions of clients in a topic that another cluster owns, or is taking over.
var ErrReadOnly = errors.New("read-only")

// readOnlyError returns the error for a write to a topic with the given mirror state, or nil if writes are allowed.
func readOnlyError(topic string, m mirror.Topic) error {
	switch m.State {
	case mirror.Mirroring:
		return fmt.Errorf("topic %s is %w, because the standby %s copies it from another cluster; write to that "+
			"cluster, or run `ottla standby promote %[3]s`", topic, ErrReadOnly, m.Standby)
	case mirror.ReadOnly:
		return fmt.Errorf("topic %s is %w, because a standby is taking it over; write to the standby's cluster, "+
			"or run `ottla standby release` if that is gone", topic, ErrReadOnly)
	}
	return nil
}

// AwaitQuiet waits until the writes that began before a topic became read-only have ended, and the partitions that
// this node leads have committed their records.
func (b *Broker) AwaitQuiet(ctx context.Context, topic *Topic) error {
	for _, p := range *topic.parts.Load() {
		if p == nil {
			continue
		}
		if err := p.awaitQuiet(ctx); err != nil {
			return fmt.Errorf("%s still has writes in progress, or records that are not replicated: %w", p.Name(), err)
		}
	}
	return nil
}

// awaitQuiet implements AwaitQuiet for one partition. It relies on each write being counted as started before it loads
// the topic's settings. A write therefore either sees the read-only state and is rejected, or is seen here and waited
// for.
func (p *Partition) awaitQuiet(ctx context.Context) error {
	backoff := retry.Backoff{First: time.Millisecond, Max: replica.MaxBackoff / 10}
	end := model.NoOffset
	for {
		readOnly := p.Topic.Settings().readOnly
		// The topic is writable again, so there is no final end to wait for.
		if readOnly == nil {
			return nil
		}
		p.mu.Lock()
		// Fail the writes that wait for the verification of their transaction, since its coordinator may be
		// unavailable.
		held := p.takeHeldLocked()
		p.mu.Unlock()
		held.finish(readOnly)

		role := p.Role()
		if role.Dead != nil || role.Leader != p.self {
			return nil
		}
		// Once no write is in progress, the end offset covers all admitted records. Writes with acks=0 or acks=1 finish
		// before they are replicated, so also wait for the high watermark.
		if end == model.NoOffset && role.Leading && p.outcomes.idle() {
			end = p.Log().EndOffset()
		}
		if end != model.NoOffset && p.High() >= min(end, p.Log().EndOffset()) {
			return nil
		}
		if backoff.Wait(ctx) != nil {
			return ErrTimeout
		}
	}
}
