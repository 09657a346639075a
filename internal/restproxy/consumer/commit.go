package consumer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/groupoffset"
	"ottla.dev/ottla/internal/kafka/model"
)

// commitInterval is Kafka's default of auto.commit.interval.ms.
const commitInterval = 5 * time.Second

// An Offset is a committed offset: the next offset that the group reads.
type Offset struct {
	At       int64
	Metadata string
}

// Committed returns the group's offsets in partitions, and leaves out the partitions without one.
func (c *Consumer) Committed(
	ctx context.Context, names []model.TopicPartition,
) (map[model.TopicPartition]Offset, error) {
	offsets := map[model.TopicPartition]Offset{}
	return offsets, c.persist(ctx, func(ctx context.Context) error {
		// The coordinator leaves out a topic that the owner may not describe, which would look like a missing commit.
		if _, err := c.describe(ctx, topicsOf(names)); err != nil {
			return err
		}
		all, err := groupoffset.Fetch(ctx, kadm.NewClient(c.client.Load()), c.cfg.Group)
		if err != nil {
			return c.explain("", err)
		}
		for _, name := range names {
			stored, found := all.Lookup(name.Topic, name.Partition)
			if stored.Err != nil {
				return stored.Err
			}
			if found && stored.At >= 0 {
				offsets[name] = Offset{At: stored.At, Metadata: stored.Metadata}
			}
		}
		return nil
	})
}

// Commit stores offsets. As in Kafka, their partitions need not be assigned to the consumer.
func (c *Consumer) Commit(ctx context.Context, offsets map[model.TopicPartition]Offset) error {
	if len(offsets) == 0 {
		return nil
	}
	return c.betweenRebalances(ctx, func(ctx context.Context) error {
		metadata, err := c.describeExisting(ctx, slices.Collect(maps.Keys(offsets)))
		if err != nil {
			return err
		}
		c.mu.Lock()
		request := c.newCommit(c.member)
		for name, offset := range offsets {
			if p := c.partitions[name]; p != nil && p.unconfirmed != nil {
				request.positions[p] = fetch.At(offset.At) // or an expiry would move the group back
			}
		}
		c.mu.Unlock()
		for name, offset := range offsets {
			request.add(name, metadata.Topic(name.Topic).ID, fetch.At(offset.At), offset.Metadata)
		}
		return c.send(ctx, request)
	})
}

// CommitPositions stores the positions of the consumer's partitions.
func (c *Consumer) CommitPositions(ctx context.Context) error {
	return c.betweenRebalances(ctx, func(ctx context.Context) error { return c.commitCurrent(ctx, true) })
}

// betweenRebalances calls commit with c.turn, and again if a rebalance has interrupted it.
func (c *Consumer) betweenRebalances(ctx context.Context, commit func(context.Context) error) error {
	return c.persist(ctx, func(ctx context.Context) error {
		if err := c.awaitAssignment(ctx); err != nil {
			return err
		}
		return c.inTurn(ctx, func() error { return commit(ctx) })
	})
}

// commitCurrent commits the positions of the assigned partitions. The caller holds c.turn.
func (c *Consumer) commitCurrent(ctx context.Context, requested bool) error {
	var request *commit
	if err := c.ifAssigned(nil, func() {
		request = c.positionsCommit(c.member, c.partitions, requested)
	}); err != nil {
		return err
	}
	return c.send(ctx, request)
}

// commitIfDue makes the periodic automatic commit. As in Java's consumer, a poll makes it and not a timer, because the
// poll shows that the application has dealt with the previous response. Only a denial fails the poll.
func (c *Consumer) commitIfDue(ctx context.Context) error {
	c.mu.Lock()
	isDue := c.cfg.AutoCommit && time.Since(c.lastCommit) >= commitInterval
	c.mu.Unlock()
	if !isDue {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	err := c.inTurn(ctx, func() error { return c.commitCurrent(ctx, false) })
	if errclass.Denied(err) {
		return err
	}
	c.logCommit(err)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastCommit = time.Now()
	return nil
}

// autoCommit makes the automatic commit for partitions that the consumer gives up. m is nil for a manual assignment.
func (c *Consumer) autoCommit(m *member, former partitions) {
	c.mu.Lock()
	isEmpty := len(former) == 0
	c.mu.Unlock()
	if !c.cfg.AutoCommit || isEmpty {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
	defer cancel()
	c.logCommit(c.inTurn(ctx, func() error {
		c.mu.Lock()
		request := c.positionsCommit(m, former, false)
		c.mu.Unlock()
		return c.send(ctx, request)
	}))
}

func (c *Consumer) logCommit(err error) {
	if err != nil && !errclass.Is(err, errRebalancing, context.Canceled) {
		c.cfg.Log.Warn("automatic offset commit failed; the group may read some records again", "err", err)
	}
}

// A commit is an OffsetCommit request, with the positions that it stores.
type commit struct {
	*kmsg.OffsetCommitRequest
	positions map[*partition]fetch.Position
}

// newCommit returns a commit without offsets, in the generation of m unless m is nil. The caller holds c.mu.
func (c *Consumer) newCommit(m *member) *commit {
	request := &commit{
		OffsetCommitRequest: kmsg.NewPtrOffsetCommitRequest(),
		positions:           map[*partition]fetch.Position{},
	}
	request.Group = c.cfg.Group
	if m != nil && m.client != nil {
		request.MemberID, request.Generation = m.client.GroupMetadata()
	}
	return request
}

// positionsCommit returns a commit of positions. Unless the client has requested it, the commit has the confirmed
// positions. It then also leaves out the unmoved ones, so that an abandoned consumer does not undo its successor's
// commits when it expires. The caller holds c.mu.
func (c *Consumer) positionsCommit(m *member, of partitions, requested bool) *commit {
	request := c.newCommit(m)
	for name, p := range of {
		at := p.confirmed()
		if requested {
			at = p.position
		}
		if p.stage == positioned && (requested || at.Offset != p.committed) {
			request.add(name, p.cursor.TopicID, at, "")
			request.positions[p] = at
		}
	}
	return request
}

func (r *commit) add(name model.TopicPartition, topicID [16]byte, at fetch.Position, metadata string) {
	i := slices.IndexFunc(r.Topics, func(t kmsg.OffsetCommitRequestTopic) bool {
		return t.Topic == name.Topic && t.TopicID == topicID
	})
	if i < 0 {
		i = len(r.Topics)
		r.Topics = append(r.Topics, kmsg.OffsetCommitRequestTopic{Topic: name.Topic, TopicID: topicID})
	}
	p := kmsg.NewOffsetCommitRequestTopicPartition()
	p.Partition = name.Partition
	p.Offset = at.Offset
	p.LeaderEpoch = at.Epoch
	p.Metadata = &metadata
	r.Topics[i].Partitions = append(r.Topics[i].Partitions, p)
}

// topicName returns the name of a topic in the response, which from version 10 on has only the ID.
func (r *commit) topicName(t *kmsg.OffsetCommitResponseTopic) string {
	for _, sent := range r.Topics {
		if t.Topic == "" && sent.TopicID == t.TopicID {
			return sent.Topic
		}
	}
	return t.Topic
}

// send sends a commit, and returns the first error of its partitions. The caller holds c.turn.
func (c *Consumer) send(ctx context.Context, request *commit) error {
	if len(request.Topics) == 0 {
		return nil
	}
	response, err := request.RequestWith(ctx, c.client.Load())
	if err != nil {
		return fmt.Errorf("cannot commit offsets: %w", c.explain("", err))
	}
	for _, t := range response.Topics {
		for _, p := range t.Partitions {
			err := kerr.ErrorForCode(p.ErrorCode)
			if errors.Is(err, kerr.UnknownMemberID) && request.MemberID == "" {
				err = fmt.Errorf(
					"%w (only members can commit while the group has any; subscribe, or use another group)", err)
			}
			if err != nil {
				topic := request.topicName(&t)
				return fmt.Errorf("cannot commit the offset of %s-%d: %w", topic, p.Partition, c.explain(topic, err))
			}
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for p, at := range request.positions {
		p.committed = at.Offset
		if p.unconfirmed != nil {
			p.unconfirmed = &at
		}
	}
	return nil
}
