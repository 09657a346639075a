package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/ptr"
)

// MoveBytes is the amount of data that moves concern, summed over the new replicas.
type MoveBytes struct {
	Copied int64
	// Remote is what the new replicas need not copy, because it is in the object store.
	Remote int64
}

// added returns the number of replicas that a move creates. A cancellation creates none: it returns to replicas that
// the running reassignment has not removed yet.
func (m Move) added() int64 {
	var n int64
	for _, id := range m.To {
		if !slices.Contains(m.From, id) && !slices.Contains(ptr.Deref(m.partition).Replicas, id) {
			n++
		}
	}
	return n
}

// MeasureMoves sets the CopyBytes of moves, and returns the totals.
func (c *Client) MeasureMoves(ctx context.Context, moves []Move) (MoveBytes, error) {
	var total MoveBytes
	var copied kadm.TopicsSet
	for _, m := range moves {
		if m.added() > 0 {
			copied.Add(m.Topic, m.Partition)
		}
	}
	if len(copied) == 0 {
		return total, nil
	}
	sizes, err := c.replicaSizes(ctx, copied)
	for i := range moves {
		m := &moves[i]
		tp := m.name()
		size, ok := sizes[tp]
		if !ok && m.added() > 0 {
			return total, errors.Join(fmt.Errorf("no broker has reported the size of %s", tp), err)
		}
		m.CopyBytes = size.Copied * m.added()
		total.Copied += m.CopyBytes
		total.Remote += size.Remote * m.added()
	}
	return total, nil
}

// replicaSizes returns what one new replica of each partition would copy. The error concerns the brokers
// that did not respond.
func (c *Client) replicaSizes(
	ctx context.Context, partitions kadm.TopicsSet,
) (map[model.TopicPartition]MoveBytes, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout/ProbeShare)
	defer cancel()
	sizes := make(map[model.TopicPartition]MoveBytes)
	brokers, err := c.adm.DescribeAllLogDirs(ctx, partitions)
	for _, dirs := range brokers {
		dirs.EachPartition(func(p kadm.DescribedLogDirPartition) {
			tp := model.TopicPartition{Topic: p.Topic, Partition: p.Partition}
			sizes[tp] = MoveBytes{Copied: max(sizes[tp].Copied, p.Size)}
		})
	}
	tiered, tierErr := c.TieredPartitions(ctx, slices.Collect(maps.Keys(brokers)), partitions.Topics()...)
	for _, p := range tiered {
		if p.Loaded {
			tp := model.TopicPartition{Topic: p.Topic, Partition: p.Partition}
			sizes[tp] = MoveBytes{Copied: p.NewReplicaBytes, Remote: p.RemoteBytes}
		}
	}
	return sizes, errors.Join(err, tierErr)
}
