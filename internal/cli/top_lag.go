package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/groupoffset"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/lag"
	"ottla.dev/ottla/internal/sys/ptr"
)

// topLag is the lag of a group in one sample.
type topLag struct {
	sum, most int64
	slowest   string // the partition with the most lag
	err       error  // why sum may be too low

	partitions  int  // that count in sum
	hiddenTopic bool // a member subscribes to a topic that does not exist, or that the user may not describe
}

func (l *topLag) add(topic string, partition int32, records int64) {
	l.partitions++
	l.sum += records
	if records > l.most {
		l.most = records
		l.slowest = model.TopicPartition{Topic: topic, Partition: partition}.String()
	}
}

// queryLags finds the lag of the listed groups, and warns about the first one that is incomplete.
func (l *topSample) queryLags(ctx context.Context, adm *kadm.Client, a *admin.Client) {
	var names []string
	var running []admin.ListedGroup
	for _, g := range l.groups {
		if g.Type != "share" {
			names = append(names, g.Group)
			if g.State != "Empty" {
				running = append(running, g)
			}
		}
	}
	committed := groupoffset.FetchMany(ctx, adm, names...)
	members := a.DescribeMemberships(ctx, running)

	l.lags = make(map[string]topLag, len(l.groups))
	warned := false
	for _, g := range l.groups {
		var found topLag
		if g.Type == "share" {
			found = shareLag(ctx, a, g.Group)
		} else {
			found = l.consumerLag(committed[g.Group], members[g.Group].Topics)
			if members[g.Group].Err != nil {
				found.err = cmp.Or(found.err, errors.New("its members could not be described"))
			}
		}
		l.lags[g.Group] = found
		deleted := errors.Is(found.err, kerr.GroupIDNotFound)
		if found.err != nil && !deleted && !warned {
			l.gap("the lag of group "+g.Group+" is", found.err)
			warned = true
		}
	}
}

// consumerLag returns the lag of a group that commits offsets.
func (l *topSample) consumerLag(committed kadm.FetchOffsetsResponse, subscribed []string) topLag {
	found := topLag{err: cmp.Or(committed.Err, committed.Fetched.Error())}
	if committed.Err != nil {
		return found
	}
	topics := slices.AppendSeq(slices.Clone(subscribed), maps.Keys(committed.Fetched))
	slices.Sort(topics)
	for _, topic := range slices.Compact(topics) {
		found.hiddenTopic = found.hiddenTopic || !l.meta.Topics.Has(topic)
		for _, p := range l.meta.Topics[topic].Partitions.Sorted() {
			offsets := lag.Partition{
				Committed: lag.None,
				Start:     lag.Offset(admin.LookupOffset(l.starts, topic, p.Partition)),
				End:       lag.Offset(admin.LookupOffset(l.ends, topic, p.Partition)),
				Gaps:      l.skipped.Of(topic, p.Partition),
			}
			if o, ok := committed.Fetched.Lookup(topic, p.Partition); ok && o.Err != nil {
				continue
			} else if ok {
				offsets.Committed = o.At
			}
			records, known := offsets.Records()
			found.add(topic, p.Partition, records)
			if !known && found.err == nil {
				found.err = l.unknownOffsets(topic, p.Partition)
			}
		}
	}
	return found
}

// unknownOffsets returns the error for a partition whose offsets the sample lacks.
func (l *topSample) unknownOffsets(topic string, partition int32) error {
	unknown := fmt.Errorf("the offsets of %s-%d are unknown", topic, partition)
	if l.endsErr == nil {
		return unknown
	}
	return fmt.Errorf("%w: %w", unknown, admin.Unshard(l.endsErr))
}

// shareLag returns the lag that the coordinator of a share group reports.
func shareLag(ctx context.Context, a *admin.Client, name string) topLag {
	g, err := a.DescribeGroup(ctx, name)
	if err != nil {
		return topLag{err: err}
	}
	found := topLag{err: g.LagErr()}
	for _, p := range g.Partitions {
		found.add(p.Topic, p.Partition, ptr.Deref(p.Lag))
	}
	return found
}
