package runtime

import (
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/sys/retry"
)

// This file finds the output topics that records choose for themselves, such as one topic for each tenant. They are not
// in the plan, so the producer looks each up at its first record, and numbers it after the plan's topics.

const (
	// A topic that has just been created may not be in the metadata of every broker yet. So a topic counts as missing
	// only after lookupAttempts requests.
	lookupAttempts = 3
	lookupPause    = 100 * time.Millisecond
	// missingTime is how long a missing topic is not looked up again.
	missingTime = 2 * time.Second
)

// namedTopics are the topics outside the plan to which a producer has written.
type namedTopics struct {
	names   []string
	indexes map[string]int
	missing map[string]time.Time // when each was last looked up
}

// Lookup implements task.Sink.
func (p *producer) Lookup(name string) (topic int, partitions int32, err error) {
	n := &p.named
	topic, known := n.indexes[name]
	// The fetcher refreshes the metadata regularly, so the count follows a topic that gets more partitions.
	if partitions = int32(len(p.conn.topic(name).Leaders)); known && partitions > 0 {
		return topic, partitions, nil
	}
	if time.Since(n.missing[name]) > missingTime {
		if partitions, err = p.describe(name); err != nil {
			return 0, 0, err
		}
	}
	if partitions == 0 {
		return 0, 0, fmt.Errorf("%w: topic %q does not exist; create it first", topology.ErrNoTopic, name)
	}
	if !known {
		if n.indexes == nil {
			n.indexes = map[string]int{}
		}
		topic = len(p.plan.Topics) + len(n.names)
		n.indexes[name] = topic
		n.names = append(n.names, name)
	}
	return topic, partitions, nil
}

// describe returns the partition count of a topic, or 0 if the topic does not exist. The connection's metadata covers
// the topic afterwards only if it exists, so that bad names do not pile up there.
func (p *producer) describe(name string) (partitions int32, err error) {
	c := p.conn
	metadata := fetch.NewMetadata(c.cluster, name)
	for attempt := range retry.Every(lookupPause).Times(lookupAttempts).Loop(c.ctx) {
		if err := c.retry(c.ctx, func() error { return needs("Write", metadata.Refresh(c.ctx)) }); err != nil {
			return 0, err
		}
		partitions = int32(len(metadata.Topic(name).Leaders))
		if partitions > 0 {
			c.metadata.Add(name)
			return partitions, c.retry(c.ctx, c.refresh)
		}
		attempt.SetPause(time.Duration(attempt.Number) * lookupPause)
	}
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	const maxMissing = 1000
	if p.named.missing == nil || len(p.named.missing) == maxMissing {
		p.named.missing = map[string]time.Time{}
	}
	p.named.missing[name] = time.Now()
	return 0, nil
}

// unlessDeleted returns err, an error of writing the batches, unless one of their topics is a named topic that has been
// deleted. Retries would then never end, so it returns an abortError. In the next attempt, Lookup fails for the topic.
func (c *conn) unlessDeleted(batches []*partitionBatches, err error) error {
	isNamed := func(s *partitionBatches) bool { return s.to.named }
	if !retriable(err) || !slices.ContainsFunc(batches, isNamed) || c.refresh() != nil {
		return err
	}
	for _, s := range batches {
		if s.to.named && len(c.topic(s.to.topic).Leaders) == 0 {
			return abortError{fmt.Errorf("topic %q has been deleted", s.to.topic)}
		}
	}
	return err
}
