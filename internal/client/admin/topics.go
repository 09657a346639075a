package admin

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/ptr"
)

// TopicSpec is what a request specifies of a topic.
type TopicSpec struct {
	Name              string
	Partitions        int32     // -1 for the default
	ReplicationFactor int16     // likewise
	Assignment        [][]int32 // the replicas by partition; nil for any
	Configs           map[string]*string
}

// CreateOptions configures CreateTopics.
type CreateOptions struct {
	ValidateOnly bool
	Timeout      time.Duration // how long the controller may take; the default is 15 seconds
}

// CreatedTopic is the outcome of creating a topic, with the cluster's defaults filled in.
type CreatedTopic struct {
	ID                [16]byte
	Partitions        int32
	ReplicationFactor int16
	Err               error
}

// CreateTopics returns the outcome for each topic, by name. It does not retry: a creation that has timed out may still
// take effect, and a second request would then fail with TOPIC_ALREADY_EXISTS. The Kafka client does repeat a request
// whose connection breaks; see [Client.ConfirmTopic].
func CreateTopics(
	ctx context.Context, via kmsg.Requestor, opts CreateOptions, topics ...TopicSpec,
) (map[string]CreatedTopic, error) {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.ValidateOnly = opts.ValidateOnly
	req.TimeoutMillis = int32(cmp.Or(opts.Timeout, defaultTimeout).Milliseconds())
	results := make(map[string]CreatedTopic, len(topics))
	for _, spec := range topics {
		t := kmsg.CreateTopicsRequestTopic{
			Topic: spec.Name, NumPartitions: spec.Partitions, ReplicationFactor: spec.ReplicationFactor,
		}
		for _, key := range slices.Sorted(maps.Keys(spec.Configs)) {
			t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: spec.Configs[key]})
		}
		for p, replicas := range spec.Assignment {
			t.ReplicaAssignment = append(t.ReplicaAssignment,
				kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: int32(p), Replicas: replicas})
		}
		req.Topics = append(req.Topics, t)
		results[spec.Name] = CreatedTopic{Err: ErrNoResult}
	}
	resp, err := req.RequestWith(ctx, via)
	if err != nil {
		return nil, err
	}
	for _, t := range resp.Topics {
		err := ResponseError(t.ErrorCode, t.ErrorMessage)
		results[t.Topic] = CreatedTopic{t.TopicID, t.NumPartitions, t.ReplicationFactor, err}
	}
	return results, nil
}

// CreateTopic is CreateTopics for one topic. It returns the error of either the request or the topic.
func CreateTopic(ctx context.Context, via kmsg.Requestor, opts CreateOptions, spec TopicSpec) (CreatedTopic, error) {
	results, err := CreateTopics(ctx, via, opts, spec)
	return results[spec.Name], cmp.Or(err, results[spec.Name].Err)
}

// Topics returns the named topics or, without names, all topics that the user may describe, including internal topics.
// Unlike kadm, it uses no cache, and reports a denial in the topic's Err instead of failing as a whole.
func Topics(ctx context.Context, via kmsg.Requestor, names ...string) (kadm.TopicDetails, error) {
	meta, err := ReadMetadata(ctx, via, names...)
	return meta.Topics, err
}

// ReadMetadata is Topics with the cluster's ID and live brokers. It bypasses the client's cache, from which kadm
// would also list the errors of topics that other callers of the client have asked for.
func ReadMetadata(ctx context.Context, via kmsg.Requestor, topics ...string) (kadm.Metadata, error) {
	resp, err := MetadataRequest(topics).RequestWith(ctx, via)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return kadm.Metadata{}, err
	}
	meta := kadm.Metadata{
		Cluster:    ptr.Deref(resp.ClusterID),
		Controller: resp.ControllerID,
		Topics:     kadm.TopicDetails{},
	}
	for _, b := range resp.Brokers {
		meta.Brokers = append(meta.Brokers, kadm.BrokerDetail{
			NodeID: b.NodeID,
			Host:   b.Host,
			Port:   b.Port,
			Rack:   b.Rack,
		})
	}
	for _, name := range topics {
		meta.Topics[name] = kadm.TopicDetail{Topic: name, Err: ErrNoResult}
	}
	for _, t := range resp.Topics {
		d := kadm.TopicDetail{
			Topic:      ptr.Deref(t.Topic),
			ID:         t.TopicID,
			IsInternal: t.IsInternal,
			Partitions: kadm.PartitionDetails{},
			Err:        kerr.ErrorForCode(t.ErrorCode),
		}
		for _, p := range t.Partitions {
			d.Partitions[p.Partition] = kadm.PartitionDetail{
				Topic:           d.Topic,
				Partition:       p.Partition,
				Leader:          p.Leader,
				LeaderEpoch:     p.LeaderEpoch,
				Replicas:        p.Replicas,
				ISR:             p.ISR,
				OfflineReplicas: p.OfflineReplicas,
				Err:             kerr.ErrorForCode(p.ErrorCode),
			}
		}
		meta.Topics[d.Topic] = d
	}
	return meta, nil
}

// TopicRights holds what the user may do with a topic.
type TopicRights struct {
	Name       string
	ID         [16]byte
	Err        error // as for a topic that is missing, or that the user may not describe
	operations int32 // a bit for each operation; negative if the broker does not report them
}

// Allows reports whether the user may perform an operation. It is also true if the broker does not report rights,
// which leaves the decision to the request for that operation.
func (t TopicRights) Allows(op kmsg.ACLOperation) bool {
	return t.operations < 0 || t.operations&(1<<op) != 0
}

// ReadTopicRights returns the user's rights on the named topics or, without names, on all that the user may describe.
func ReadTopicRights(ctx context.Context, via kmsg.Requestor, names ...string) (all []TopicRights, _ error) {
	req := MetadataRequest(names)
	req.IncludeTopicAuthorizedOperations = true
	resp, err := req.RequestWith(ctx, via)
	if err != nil {
		return nil, err
	}
	for _, t := range resp.Topics {
		if t.Topic != nil {
			all = append(all, TopicRights{*t.Topic, t.TopicID, kerr.ErrorForCode(t.ErrorCode), t.AuthorizedOperations})
		}
	}
	return all, nil
}

// MetadataRequest returns a request for the topics, or for all if there are none. It creates no topic.
func MetadataRequest(topics []string) *kmsg.MetadataRequest {
	req := kmsg.NewPtrMetadataRequest()
	req.AllowAutoTopicCreation = false
	for _, name := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	return req
}
