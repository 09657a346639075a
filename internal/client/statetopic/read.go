package statetopic

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
)

// Read passes the committed records of a topic's first partition to apply, and returns the topic's gap, or nil. It is
// for a reader that does not stay. It fails if it makes no progress for the timeout, and at once, with
// kerr.UnknownTopicOrPartition, if the topic is missing.
func Read(
	ctx context.Context, cl *kgo.Client, name string, timeout time.Duration, apply func(*kgo.Record),
) (*Gap, error) {
	topic := fetch.NewTopic(fetch.Via(cl), name)
	var bounds fetch.Range
	var removed int64
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	again := func(err error) bool { return fetch.Retriable(err) && !errors.Is(err, kerr.UnknownTopicOrPartition) }
	err := repeat(limited, again, func() (err error) {
		if err := topic.Refresh(limited); err != nil {
			return err
		}
		bounds, removed, err = extent(limited, fetch.Via(cl), name, topic.Metadata().Leaders)
		return err
	})
	if err != nil {
		return nil, err
	}
	var found Marks
	err = fetch.ReadRange(ctx, topic, 0, bounds, fetch.Config{Timeout: timeout}, func(r *kgo.Record) error {
		found.Apply(r)
		apply(r)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return found.Gap(name, removed), nil
}

// extent returns the committed offsets of the first partition, and the sum of all log start offsets.
func extent(
	ctx context.Context, cluster fetch.Cluster, topic string, leaders []fetch.Leader,
) (first fetch.Range, removed int64, err error) {
	for partition, leader := range leaders {
		query := fetch.OffsetQuery{Topic: topic, Partition: int32(partition), Timestamp: fetch.Earliest}
		start, err := cluster.ListOffset(ctx, leader, query)
		if err != nil {
			return first, 0, err
		}
		removed += start
		if partition == 0 {
			first.From = fetch.At(start)
		}
	}
	first.To, err = cluster.ListOffset(ctx, leaders[0], fetch.OffsetQuery{Topic: topic, Timestamp: fetch.Latest})
	return first, removed, err
}
