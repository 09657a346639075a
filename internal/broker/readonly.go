package broker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/sys/retry"
)

// ErrReadOnly rejects the writes and deletions of clients in a topic that another cluster owns, or is taking over.
var ErrReadOnly = errors.New("read-only")

// readOnlyError returns the error of a write to a topic in a state, or nil.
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

// awaitQuiet relies on each write being counted before it loads the settings: it is then rejected, or waited for.
func (p *Partition) awaitQuiet(ctx context.Context) error {
	backoff := retry.Backoff{First: time.Millisecond, Max: maxBackoff / 10}
	end := model.NoOffset
	for {
		readOnly := p.Topic.Settings().readOnly
		if readOnly == nil {
			return nil
		}
		p.mu.Lock()
		held := p.takeHeldLocked() // their coordinator may be unavailable
		p.mu.Unlock()
		held.finish(readOnly)

		role := p.Role()
		if role.Dead != nil || role.Leader != p.self {
			return nil
		}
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
