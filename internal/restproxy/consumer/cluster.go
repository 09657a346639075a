package consumer

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/retry"
)

// errRebalancing means that the group has not assigned the partitions of its next generation yet.
var errRebalancing = fmt.Errorf("the consumer is waiting for its assignment; try again: %w", kerr.RebalanceInProgress)

// The pauses between the attempts of a request.
const (
	firstPause = 50 * time.Millisecond
	maxPause   = time.Second
)

// persist repeats an operation while a leader or the coordinator moves or the group rebalances, up to requestTimeout.
func (c *Consumer) persist(ctx context.Context, attempt func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	again := func(err error) bool {
		isMoving := errclass.Transient(err) || errclass.Unreachable(err)
		isRebalancing := errclass.Is(err, kerr.RebalanceInProgress, kerr.IllegalGeneration)
		isRenewed := errclass.Is(err, kgo.ErrClientClosed, context.Canceled)
		return isMoving || isRebalancing || isRenewed
	}
	return c.untilClosed(ctx, func(ctx context.Context) error {
		return retry.Doubling(firstPause, maxPause).Do(ctx, again, func() error { return attempt(ctx) })
	})
}

// explain adds the missing ACL to a denial.
func (c *Consumer) explain(topic string, err error) error {
	return client.Use{Operation: "Read", Topic: topic, Group: c.cfg.Group}.Explain(err)
}

// describe loads the metadata of topics, which need not exist.
func (c *Consumer) describe(ctx context.Context, topics []string) (*fetch.Metadata, error) {
	metadata := fetch.NewMetadata(fetch.Via(c.client.Load()), topics...)
	if len(topics) == 0 { // a request without topics would list all of them
		return metadata, nil
	}
	err := metadata.Refresh(ctx)
	if failed, ok := errors.AsType[*fetch.TopicError](err); ok {
		err = c.explain(failed.Topic, err)
	}
	return metadata, err
}

// describeExisting is describe for partitions that must exist.
func (c *Consumer) describeExisting(ctx context.Context, names []model.TopicPartition) (*fetch.Metadata, error) {
	metadata, err := c.describe(ctx, topicsOf(names))
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		count := len(metadata.Topic(name.Topic).Leaders)
		if count == 0 {
			return nil, fmt.Errorf("%w: %q", ErrNoTopic, name.Topic)
		}
		if name.Partition < 0 || int(name.Partition) >= count {
			return nil, fmt.Errorf("%w: %s; the topic's last partition is %d", ErrNoPartition, name, count-1)
		}
	}
	return metadata, nil
}

// offsetAt returns the first offset at or after a time in Unix milliseconds, or the end if there is none. It also
// accepts fetch.Earliest and fetch.Latest.
func (c *Consumer) offsetAt(
	ctx context.Context, leader fetch.Leader, name model.TopicPartition, timestamp int64,
) (int64, error) {
	query := fetch.OffsetQuery{
		Topic:     name.Topic,
		Partition: name.Partition,
		Timestamp: timestamp,
		Isolation: c.cfg.Isolation,
	}
	if timestamp < 0 {
		return fetch.Via(c.client.Load()).ListOffset(ctx, leader, query)
	}
	// The end is listed first, so that a record that arrives between the two requests is not skipped.
	end, err := c.offsetAt(ctx, leader, name, fetch.Latest)
	if err != nil {
		return 0, err
	}
	offset, err := fetch.Via(c.client.Load()).ListOffset(ctx, leader, query)
	if offset < 0 {
		offset = end
	}
	return offset, err
}

// topicsOf returns the distinct topics of partitions, sorted.
func topicsOf(names []model.TopicPartition) []string {
	topics := make([]string, len(names))
	for i, name := range names {
		topics[i] = name.Topic
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}

// matching returns the topics that match a pattern, sorted and without internal topics.
func (c *Consumer) matching(ctx context.Context, pattern *regexp.Regexp) (topics []string, _ error) {
	var all *kmsg.MetadataResponse
	err := c.persist(ctx, func(ctx context.Context) (err error) {
		all, err = kmsg.NewPtrMetadataRequest().RequestWith(ctx, c.client.Load())
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, t := range all.Topics {
		if t.Topic != nil && !t.IsInternal && pattern.MatchString(*t.Topic) {
			topics = append(topics, *t.Topic)
		}
	}
	slices.Sort(topics)
	return topics, nil
}
