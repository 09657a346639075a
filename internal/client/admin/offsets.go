package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/groupoffset"
	"ottla.dev/ottla/internal/metadata/gap"
)

// This file reads the offsets of partitions and groups. kadm reports a partition's failure in one
// of three ways: in the partition's entry, in an entry for partition -1 of its topic, or by
// omitting the partition and returning ShardErrors. The functions here handle all three.

// ListFunc lists one offset for each partition of the given topics, or of all topics if none is
// given.
type ListFunc func(context.Context, ...string) (kadm.ListedOffsets, error)

// OffsetsAt returns a ListFunc for the first offset with a timestamp at or after t, or the end
// offset if there is no such record.
func OffsetsAt(adm *kadm.Client, t time.Time) ListFunc {
	return func(ctx context.Context, topics ...string) (kadm.ListedOffsets, error) {
		return adm.ListOffsetsAfterMilli(ctx, max(t.UnixMilli(), 0), topics...) // negative timestamps are special values, such as latest and earliest
	}
}

// listOnce is ListEach without retries.
func listOnce(ctx context.Context, list ListFunc, topics []string) (kadm.ListedOffsets, error) {
	if len(topics) == 0 {
		return kadm.ListedOffsets{}, nil
	}
	listed, err := list(ctx, topics...)
	var shards *kadm.ShardErrors
	if !errors.As(err, &shards) || listed == nil {
		return listed, err
	}
	for _, shard := range shards.Errs {
		req, ok := shard.Req.(*kmsg.ListOffsetsRequest)
		if !ok {
			return nil, err
		}
		for _, t := range req.Topics {
			if listed[t.Topic] == nil {
				listed[t.Topic] = make(map[int32]kadm.ListedOffset)
			}
			for _, p := range t.Partitions {
				listed[t.Topic][p.Partition] = kadm.ListedOffset{
					Topic:     t.Topic,
					Partition: p.Partition,
					Offset:    -1,
					Err:       shard.Err,
				}
			}
		}
	}
	return listed, nil
}

// OffsetOf returns the listed offset of a partition, or an error that explains why it is unknown.
func OffsetOf(l kadm.ListedOffsets, topic string, p int32) (int64, error) {
	o, ok := l.Lookup(topic, p)
	if !ok {
		o, ok = l.Lookup(topic, -1)
	}
	switch {
	case !ok:
		o.Err = ErrNoResult
	case o.Err == nil && o.Offset < 0:
		o.Err = kerr.OffsetNotAvailable
	case o.Err == nil:
		return o.Offset, nil
	}
	return 0, fmt.Errorf("cannot list the offsets of %s-%d: %w; `ottla topic describe %[1]s` shows its leader",
		topic, p, o.Err)
}

// LookupOffset is like OffsetOf, but returns nil if the offset is unknown.
func LookupOffset(l kadm.ListedOffsets, topic string, p int32) *int64 {
	if o, ok := l.Lookup(topic, p); ok && o.Err == nil && o.Offset >= 0 {
		return &o.Offset
	}
	return nil
}

// OffsetRanges holds the log start offsets, last stable offsets and end offsets of topics.
type OffsetRanges struct {
	Starts, Stable, Ends kadm.ListedOffsets
	Gaps                 gap.Topics
}

// ReadOffsetRanges is ListOffsetRanges for a caller that counts records.
func (c *Client) ReadOffsetRanges(ctx context.Context, topics []string) (OffsetRanges, error) {
	ranges, err := ListOffsetRanges(ctx, c.adm, topics)
	if err == nil {
		ranges.Gaps, err = c.GapsBelow(ctx, ranges.Ends)
	}
	return ranges, err
}

// GapsBelow returns the ranges of offsets that hold no records, in the partitions of ends.
func (c *Client) GapsBelow(ctx context.Context, ends kadm.ListedOffsets) (gap.Topics, error) {
	return Retry(ctx, func() (gap.Topics, error) { return fetch.GapsBelow(ctx, c.cl, ends) })
}

// groupPartition returns a partition without the progress of its group.
func (r OffsetRanges) groupPartition(topic string, partition int32) GroupPartition {
	return GroupPartition{
		Topic:     topic,
		Partition: partition,
		Start:     LookupOffset(r.Starts, topic, partition),
		Stable:    LookupOffset(r.Stable, topic, partition),
		End:       LookupOffset(r.Ends, topic, partition),
		gaps:      r.Gaps.Of(topic, partition),
	}
}

// ListOffsetRanges lists the offset ranges of topics. The error for a failed partition is stored in
// its entry.
func ListOffsetRanges(ctx context.Context, adm *kadm.Client, topics []string) (e OffsetRanges, err error) {
	if e.Starts, err = ListEach(ctx, adm.ListStartOffsets, topics); err != nil {
		return e, err
	}
	// The stable offsets come last. In the other order, a record that is written between the two
	// requests would look like an open transaction.
	if e.Ends, err = ListEach(ctx, adm.ListEndOffsets, topics); err != nil {
		return e, err
	}
	e.Stable, err = ListEach(ctx, adm.ListCommittedOffsets, topics)
	for topic, partitions := range e.Stable {
		for index, stable := range partitions {
			if end := LookupOffset(e.Ends, topic, index); end != nil {
				stable.Offset = min(stable.Offset, *end)
				partitions[index] = stable
			}
		}
	}
	return e, err
}

// CommittedOffsets fetches a group's committed offsets. An error for any partition of an existing
// topic fails the whole call, because that partition would otherwise appear to have no committed
// offset.
func CommittedOffsets(ctx context.Context, adm *kadm.Client, group string) (kadm.OffsetResponses, error) {
	committed, err := Retry(ctx, func() (kadm.OffsetResponses, error) { return groupoffset.Fetch(ctx, adm, group) })
	for _, o := range committed.Sorted() {
		if o.Err != nil && !errors.Is(o.Err, kerr.UnknownTopicOrPartition) && !errors.Is(o.Err, kerr.UnknownTopicID) {
			return nil, fmt.Errorf("cannot fetch the committed offset of %s-%d: %w", o.Topic, o.Partition, o.Err)
		}
	}
	return committed, err
}

// TopicDetail returns the metadata of one topic. If the error is nil, the topic has at least one
// partition.
func TopicDetail(ctx context.Context, adm *kadm.Client, topic string) (kadm.TopicDetail, error) {
	details, err := retryWhile(ctx,
		func() (kadm.TopicDetails, error) { return adm.ListTopicsWithInternal(ctx, topic) },
		func(details kadm.TopicDetails, _ error) bool { return isTransient(details[topic].Err) })
	d := details[topic]
	if err = cmp.Or(err, d.Err); err == nil && len(d.Partitions) == 0 {
		err = kerr.UnknownTopicOrPartition
	}
	if err != nil {
		return d, TopicError(topic, err)
	}
	return d, nil
}

// ParsePartition splits a partition name such as orders-0.
func ParsePartition(name string) (topic string, p int32, ok bool) {
	i := strings.LastIndexByte(name, '-')
	n, err := strconv.ParseUint(name[i+1:], 10, 31)
	if i < 1 || err != nil {
		return "", 0, false
	}
	return name[:i], int32(n), true
}

// ParseSelection parses arguments such as orders or orders:0,1. A whole topic has nil partitions.
func ParseSelection(args []string) (PartitionSet, error) {
	selection := make(PartitionSet)
	for _, arg := range args {
		topic, list, ok := strings.Cut(arg, ":")
		if !ok {
			continue
		}
		for number := range strings.SplitSeq(list, ",") {
			p, err := strconv.ParseInt(number, 10, 32)
			if err != nil {
				return nil, ArgumentError{
					fmt.Errorf("invalid topic %q: expected TOPIC or TOPIC:PARTITIONS, as in orders:0,1", arg),
				}
			}
			selection[topic] = append(selection[topic], int32(p))
		}
	}
	for _, arg := range args {
		if !strings.Contains(arg, ":") {
			selection[arg] = nil // the whole topic
		}
	}
	return selection, nil
}
