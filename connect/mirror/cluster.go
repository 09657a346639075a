package mirror

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/gap"
)

// requestItems limits the topics, ACLs or groups in one request.
const requestItems = 200

// responseError returns the error of a response with the broker's message, or nil.
func responseError(code int16, message *string) error {
	err := kerr.ErrorForCode(code)
	if err != nil && message != nil && *message != "" {
		return fmt.Errorf("%w (%s)", err, *message)
	}
	return err
}

// topicID returns an ID as Kafka prints it, or "" if the cluster has no topic IDs.
func topicID(id [16]byte) string {
	if id == [16]byte{} {
		return ""
	}
	return base64.RawURLEncoding.EncodeToString(id[:])
}

type topicInfo struct {
	id         string
	partitions int32
	err        error
}

// describeTopics returns the named topics of a side, or all that the principal may see if names is nil.
func (f *flow) describeTopics(ctx context.Context, side string, names []string) (map[string]topicInfo, error) {
	req := kmsg.NewPtrMetadataRequest()
	if names != nil {
		req.Topics = []kmsg.MetadataRequestTopic{}
	}
	for _, name := range names {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	topics := map[string]topicInfo{}
	return topics, f.withAdmin(ctx, side, func(ctx context.Context, cl *kgo.Client) error {
		resp, err := req.RequestWith(ctx, cl)
		if err != nil {
			return fmt.Errorf("cannot read the metadata: %w", err)
		}
		for _, t := range resp.Topics {
			if t.Topic != nil {
				topics[*t.Topic] = topicInfo{
					topicID(t.TopicID), int32(len(t.Partitions)), kerr.ErrorForCode(t.ErrorCode),
				}
			}
		}
		return nil
	})
}

// span is the range of offsets in a partition.
type span struct {
	id         string // of the topic
	start, end int64
	readable   int64 // the end for the consumer: with read_committed, the last stable offset
	gaps       gap.List
	err        error // if set, the rest is unknown
}

// spans returns the range of each partition. It fails only if the cluster is unreachable.
func (f *flow) spans(
	ctx context.Context, side string, partitions []topicPartition, committed bool,
) (map[topicPartition]span, error) {
	names := map[string]bool{}
	for _, tp := range partitions {
		names[tp.Topic] = true
	}
	topics, err := f.describeTopics(ctx, side, slices.AppendSeq([]string{}, maps.Keys(names)))
	if err != nil {
		return nil, err
	}
	all := map[topicPartition]span{}
	existing := map[string][]int32{}
	for _, tp := range partitions {
		switch t := topics[tp.Topic]; {
		case t.err != nil:
			all[tp] = span{err: t.err}
		case tp.Partition >= t.partitions:
			all[tp] = span{err: kerr.UnknownTopicOrPartition}
		default:
			all[tp] = span{id: t.id}
			existing[tp.Topic] = append(existing[tp.Topic], tp.Partition)
		}
	}
	list := func(timestamp int64, isolation int8, set func(*span, int64)) error {
		return f.withAdmin(ctx, side, func(ctx context.Context, cl *kgo.Client) error {
			for topic, numbers := range existing { // a broker that is down delays only the first request
				existing[topic] = slices.DeleteFunc(numbers, func(n int32) bool {
					return all[topicPartition{Topic: topic, Partition: n}].err != nil
				})
			}
			listOffsets(ctx, cl, existing, timestamp, isolation, func(tp topicPartition, offset int64, err error) {
				if s := all[tp]; s.err == nil {
					s.err = err
					set(&s, offset)
					all[tp] = s
				}
			})
			return nil
		})
	}
	const (
		earliest = -2
		latest   = -1
	)
	err = errors.Join(
		list(earliest, 0, func(s *span, n int64) { s.start = n }),
		list(latest, 0, func(s *span, n int64) {
			s.end = n
			s.readable = n
		}))
	if committed && err == nil {
		err = list(latest, 1, func(s *span, n int64) { s.readable = n })
	}
	if err == nil {
		err = f.withAdmin(ctx, side, func(ctx context.Context, cl *kgo.Client) error { return addGaps(ctx, cl, all) })
	}
	return all, errors.Join(err, ctx.Err())
}

// addGaps sets the offsets that restores have skipped in each span.
func addGaps(ctx context.Context, cl *kgo.Client, all map[topicPartition]span) error {
	long := map[string]bool{}
	for tp, s := range all {
		if s.end >= gap.MinSize {
			long[tp.Topic] = true
		}
	}
	gaps, err := fetch.Gaps(ctx, cl, slices.Collect(maps.Keys(long))...)
	for tp, s := range all {
		s.gaps = gaps.Of(tp.Topic, tp.Partition)
		all[tp] = s
	}
	return err
}

// listOffsets calls result for each partition.
func listOffsets(
	ctx context.Context, cl *kgo.Client, partitions map[string][]int32, timestamp int64, isolation int8,
	result func(topicPartition, int64, error),
) {
	req := kmsg.NewPtrListOffsetsRequest()
	missing := map[topicPartition]bool{}
	req.IsolationLevel = isolation
	for topic, numbers := range partitions {
		t := kmsg.ListOffsetsRequestTopic{Topic: topic}
		for _, n := range numbers {
			p := kmsg.NewListOffsetsRequestTopicPartition()
			p.Partition = n
			p.Timestamp = timestamp
			t.Partitions = append(t.Partitions, p)
			missing[topicPartition{Topic: topic, Partition: n}] = true
		}
		req.Topics = append(req.Topics, t)
	}
	if len(missing) == 0 {
		return
	}
	failure := errors.New("the response does not contain the partition")
	for _, shard := range cl.RequestSharded(ctx, req) {
		resp, ok := shard.Resp.(*kmsg.ListOffsetsResponse)
		if shard.Err != nil {
			failure = shard.Err
		}
		if shard.Err != nil || !ok {
			continue
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				tp := topicPartition{Topic: t.Topic, Partition: p.Partition}
				delete(missing, tp)
				result(tp, p.Offset, kerr.ErrorForCode(p.ErrorCode))
			}
		}
	}
	for tp := range missing {
		result(tp, 0, failure)
	}
}

// createTopics creates topics and returns the error of each that neither exists nor was created.
func (f *flow) createTopics(
	ctx context.Context, side string, topics []kmsg.CreateTopicsRequestTopic,
) (failed map[string]error, _ error) {
	failed = map[string]error{}
	for chunk := range slices.Chunk(topics, requestItems) {
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Topics = chunk
		if err := f.withAdmin(ctx, side, func(ctx context.Context, cl *kgo.Client) error {
			resp, err := req.RequestWith(ctx, cl)
			if err != nil {
				return fmt.Errorf("cannot create topics: %w", err)
			}
			for _, t := range resp.Topics {
				if err := responseError(t.ErrorCode, t.ErrorMessage); err == nil {
					f.Log.Info("topic created", "cluster", side, "topic", t.Topic)
				} else if !errors.Is(err, kerr.TopicAlreadyExists) {
					failed[t.Topic] = err
				}
			}
			return nil
		}); err != nil {
			return nil, err
		}
	}
	return failed, nil
}

// topicRequest describes a new topic whose replication factor is in a property. If that is not set, an Ottla cluster
// gives the topic a replica on each broker, up to three, and any other cluster MirrorMaker's default.
func (f *flow) topicRequest(name string, partitions int32, property string) kmsg.CreateTopicsRequestTopic {
	t := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: partitions}
	t.ReplicationFactor = int16(f.Config.Int(property))
	if !f.Config.IsSet(property) {
		balance.RequestElastic(&t.UnknownTags)
	}
	return t
}

// createInternalTopic creates a compacted topic of one partition unless it exists. property has its
// replication factor. Missing permission is only a warning: the broker may create the topic itself.
func (f *flow) createInternalTopic(ctx context.Context, side, name, property string) error {
	topics, err := f.describeTopics(ctx, side, []string{name})
	if err != nil || topics[name].partitions > 0 {
		return err
	}
	request := f.topicRequest(name, 1, property)
	request.Configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: "cleanup.policy", Value: new("compact")}}
	failed, err := f.createTopics(ctx, side, []kmsg.CreateTopicsRequestTopic{request})
	switch cause := failed[name]; {
	case cause == nil:
		return err
	case errors.Is(cause, kerr.InvalidReplicationFactor):
		return fmt.Errorf("cannot create topic %s in %s: %w; lower %s", name, f.cluster(side), cause, property)
	case errclass.Denied(cause), errors.Is(cause, kerr.PolicyViolation):
		f.warn("internal topic",
			fmt.Sprintf("cannot create topic %s in %s: %v; create it with one partition and cleanup.policy=compact",
				name, f.cluster(side), cause))
		return nil
	default:
		return fmt.Errorf("cannot create topic %s in %s: %w", name, f.cluster(side), cause)
	}
}
