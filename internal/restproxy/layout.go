package restproxy

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// layoutLifetime is how long keys are still hashed over the old partitions after a topic has grown.
	layoutLifetime = time.Second
	// creationWait is how long an unknown topic is requested again. Kafka reports a topic as unknown while it creates it.
	creationWait = time.Second
	maxTopicName = 249
)

// A topicLayout is what a producer needs to know about a topic. It is immutable.
type topicLayout struct {
	id      [16]byte
	leaders []int32 // by partition; negative if there is none
}

func randomIndex() int { return rand.Int() } //nolint:gosec // G404: it only spreads the load

// keylessPartition picks a partition by a random number, and prefers partitions with a leader.
func (l *topicLayout) keylessPartition(random int) int32 {
	first := random % len(l.leaders)
	for i := range l.leaders {
		if p := (first + i) % len(l.leaders); l.leaders[p] >= 0 {
			return int32(p)
		}
	}
	return int32(first)
}

func (l *topicLayout) lacksPartition(r *record) bool {
	return r.explicit && (r.partition < 0 || int(r.partition) >= len(l.leaders))
}

func unknownPartition(topic string, partition int32, count int) error {
	return errorf(codeUnknownPartition, "partition %d not found: topic %q has the partitions 0 to %d",
		partition, topic, count-1)
}

// describeTopic requests a topic's metadata. With create, the broker may create the topic.
func describeTopic(
	ctx context.Context, kafka *kgo.Client, name string, create bool,
) (*kmsg.MetadataResponseTopic, error) {
	if len(name) > maxTopicName {
		return nil, errorf(codeRejected, "invalid topic name: it is longer than %d characters", maxTopicName)
	}
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	req.AllowAutoTopicCreation = create
	resp, err := req.RequestWith(ctx, kafka)
	if err != nil {
		return nil, fmt.Errorf("cannot get metadata from the brokers: %w", err)
	}
	if len(resp.Topics) != 1 {
		return nil, errors.New("the broker's metadata lacks the requested topic")
	}
	topic := &resp.Topics[0]
	err = kerr.ErrorForCode(topic.ErrorCode)
	if err == nil && len(topic.Partitions) == 0 {
		err = kerr.LeaderNotAvailable
	}
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		return nil, errorf(codeUnknownTopic, "topic %q not found; check the name, or create the topic", name)
	}
	if err != nil {
		return nil, fmt.Errorf("topic %q: %w", name, err)
	}
	return topic, nil
}

// loadLayout requests the layout of a topic, and caches it.
func (c *callerClient) loadLayout(ctx context.Context, name string) (_ *topicLayout, failure error) {
	for attempt := range retries().Loop(ctx) {
		mayAppear := attempt.Elapsed() < creationWait
		topic, err := describeTopic(ctx, c.kafka, name, true)
		if err != nil {
			failure = err
			again := canPass(err) || mayAppear && codeOf(err) == codeUnknownTopic
			if !again {
				break
			}
			continue
		}
		layout := &topicLayout{id: topic.TopicID, leaders: make([]int32, len(topic.Partitions))}
		for _, p := range topic.Partitions {
			if p.Partition >= 0 && int(p.Partition) < len(layout.leaders) {
				layout.leaders[p.Partition] = p.Leader
			}
		}
		c.topics.put(name, layout, layoutLifetime)
		return layout, nil
	}
	return nil, failure
}

// retries returns the policy for requests to the brokers.
func retries() retry.Policy { return retry.Doubling(10*time.Millisecond, 250*time.Millisecond) }

// canPass reports whether a request to the brokers is worth another attempt.
func canPass(err error) bool {
	if isTokenEnding(err) { // a new connection can finish a write that has started in time
		return true
	}
	if errclass.HasCode(err) {
		return errclass.Retriable(err)
	}
	return !errors.As(err, new(*Error)) && !errclass.Permanent(err) && !errclass.Untrusted(err)
}
