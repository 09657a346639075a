package tier

import (
	"context"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/status"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/finding"
)

// Switching tiering off deletes the remote segments, and keeps the records that are on the leader's disk. Suppose that
// the leader has the offsets 0 to 99 on disk, and a new follower only 80 to 99. If the objects were deleted at once and
// that follower were elected, the offsets 0 to 79 would be lost.
//
// So the chain, the partition's list of remote segments, is first marked as closed, with the leader's local start as
// its log start offset. It stays readable while the short followers are rebuilt, and is emptied once every replica has
// all records from that offset on.

// switchOffWait is how long a change of the store waits for switches that are under way.
const switchOffWait = 3 * time.Second

// switchOff takes the next step for a partition whose topic is no longer tiered.
func (s *Service) switchOff(t *term) error {
	t.noteDue(false)
	starts := t.p.ReplicaStarts()
	// This leader's disk determines what is kept only if it has led since before the switch and is the preferred
	// leader. Another leader may have just the tail of the records that the preferred leader has.
	ownStartCounts := t.sawTiered && slices.Index(t.p.Role().Replicas, s.cfg.Broker.NodeID()) == 0
	cause := destructive.DeleteRecords.Because("tiering was switched off, and only the object store had the records")
	err := s.commitRemoval(t.ctx, t.p, t.epoch, cause, func(c chain.Chain) (chain.Chain, error) {
		return switchedOff(c, starts, ownStartCounts, s.nowMs())
	})
	if err != nil || !t.p.Tiered() {
		return err
	}
	return s.expire(t)
}

// switchedOff returns the next version of a chain whose topic is no longer tiered. starts has the replicas' local start
// offsets. ownStartCounts means that only the records on this leader's disk are to be kept.
func switchedOff(c chain.Chain, starts broker.ReplicaStarts, ownStartCounts bool, now int64) (chain.Chain, error) {
	start := c.Start
	switch {
	case len(c.Entries) == 0:
		return c, errUnchanged
	case starts.Own > c.End: // the chain does not reach the log
		start = starts.Own
	case c.Closed: // an earlier commit has chosen the start
	case ownStartCounts:
		start = max(start, starts.Own)
	case starts.Known: // any of the replicas may have been the leader
		start = max(start, starts.Lowest)
	default:
		// Wait until the start offsets of all replicas are known.
		return c, errUnchanged
	}

	// The objects can go once no replica needs them for an offset from start on.
	onAllDisks := starts.Known && starts.Highest <= start
	if onAllDisks || start >= c.End {
		return c.Reset(start, now), nil
	}
	if c.Closed {
		return c, errUnchanged
	}
	c.Closed = true
	return c.Advance(start, now), nil
}

// reopen continues a chain whose topic is tiered again.
func reopen(c chain.Chain) (chain.Chain, error) {
	if !c.Closed {
		return c, errUnchanged
	}
	c.Closed = false
	return c, nil
}

// switchOffConditions reports the first partition that has been switching off for long.
func (s *Service) switchOffConditions() []finding.Finding {
	for _, t := range s.tieredTerms() {
		t.mu.Lock()
		late := t.controlled && !t.tiered && time.Since(t.changed) >= waitingLimit
		t.mu.Unlock()
		if !late {
			continue
		}
		c := condition.New(condition.UploadsStalled, fmt.Sprintf("tiering is switched off for %s, but its "+
			"remote segments stay and it is not compacted until all replicas have their records", t.p.Name()))
		c.Fix = fmt.Sprintf("start all replicas, let the one with the longest log lead, and keep min.insync.replicas "+
			"below the replication factor; or give the records up with %s",
			finding.Ottla("topic delete-records TOPIC:PARTITION --before OFFSET"))
		return []finding.Finding{c}
	}
	return nil
}

// CheckUnused returns an error if a partition still needs the store, although no topic is tiered. The node calls it
// before it accepts a change or the removal of the store.
func CheckUnused(ctx context.Context, b *broker.Broker) error {
	if _, used := b.Image().Topic(model.TierTopic); !used {
		return nil
	}
	var user status.Partition
	for range retry.Every(retryInterval).Within(switchOffWait).Loop(ctx) {
		var found bool
		user, found = findUser(ctx, b)
		if !found {
			return nil
		}
	}
	return fmt.Errorf("the object store cannot be changed or removed yet: tiering is switched off for %s-%d, "+
		"but not all replicas have copied its records; try again later, and see `ottla cluster health`",
		user.Topic, user.Partition)
}

// findUser returns a partition that has a remote part, from the brokers that respond.
func findUser(ctx context.Context, b *broker.Broker) (_ status.Partition, found bool) {
	ctx, cancel := context.WithTimeout(ctx, switchOffWait)
	defer cancel()
	for peer := range b.Image().Brokers() {
		if peer.Fenced {
			continue
		}
		resp, err := operation.Call[status.Response](ctx, b.Peer(peer.ID), status.Describe, status.Request{})
		if err == nil && len(resp.Partitions) > 0 {
			return resp.Partitions[0], true
		}
	}
	return status.Partition{}, false
}
