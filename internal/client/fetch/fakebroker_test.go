package fetch_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

const (
	fakeTopic = "t"
	// spinLimit is more requests than any test needs. Time in a synctest bubble stands still during a
	// busy loop, so only a count can end one.
	spinLimit = 1000
)

// A fakeCluster has one partition. It produces the responses that a healthy cluster does not; the
// conformance suite in compat covers the others. Tests change it only while no request is running.
type fakeCluster struct {
	topicID [16]byte
	leader  fetch.Leader // according to Metadata responses
	brokers map[int32]*fakeBroker

	mu       sync.Mutex
	requests int
	spinning func() // is called when there have been spinLimit requests
}

// A fakeBroker considers itself the leader in its epoch.
type fakeBroker struct {
	cluster *fakeCluster
	epoch   int32
	log     []batch.Batch
	hangs   bool
	// edit changes the response to a Fetch request.
	edit func(offset int64, p *kmsg.FetchResponseTopicPartition)
	// listError is the error code of ListOffsets responses.
	listError int16
}

// newFakeCluster returns a cluster in which broker 1 leads an empty log in epoch 0, and a context
// that ends after a minute or in a busy loop.
func newFakeCluster(t *testing.T) (context.Context, *fakeCluster, *fakeBroker) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	c := &fakeCluster{topicID: [16]byte{1}, brokers: map[int32]*fakeBroker{}}
	c.spinning = func() {
		t.Errorf("busy loop: %d requests", spinLimit)
		cancel()
	}
	return ctx, c, c.elect(1, 0, nil)
}

// elect makes a broker the leader, with a copy of a log.
func (c *fakeCluster) elect(id, epoch int32, log []batch.Batch) *fakeBroker {
	c.leader = fetch.Leader{ID: id, Epoch: epoch}
	c.brokers[id] = &fakeBroker{cluster: c, epoch: epoch, log: slices.Clone(log)}
	return c.brokers[id]
}

func (c *fakeCluster) connect() fetch.Cluster {
	return fetch.Cluster{Any: c, Broker: func(id int32) kmsg.Requestor { return c.brokers[id] }}
}

func (c *fakeCluster) topic() *fetch.Topic { return fetch.NewTopic(c.connect(), fakeTopic) }

func (c *fakeCluster) count() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests++
	if c.requests == spinLimit {
		c.spinning()
	}
}

// Request responds to a Metadata request.
func (c *fakeCluster) Request(context.Context, kmsg.Request) (kmsg.Response, error) {
	c.count()
	return &kmsg.MetadataResponse{Topics: []kmsg.MetadataResponseTopic{{
		Topic:      kmsg.StringPtr(fakeTopic),
		TopicID:    c.topicID,
		Partitions: []kmsg.MetadataResponseTopicPartition{{Leader: c.leader.ID, LeaderEpoch: c.leader.Epoch}},
	}}}, nil
}

// append adds batches of one record each. A value shows the offset and epoch, as in "3e1".
func (b *fakeBroker) append(batches int) *fakeBroker {
	for range batches {
		var builder batch.Builder
		builder.Reset(batch.Plain(model.Offset(b.end()), model.Epoch(b.epoch)))
		builder.Add(0, nil, fmt.Appendf(nil, "%de%d", b.end(), b.epoch))
		b.log = append(b.log, mustBuild(&builder))
	}
	return b
}

func mustBuild(builder *batch.Builder) batch.Batch {
	built, err := builder.Build()
	if err != nil {
		panic(err)
	}
	return built
}

func (b *fakeBroker) end() int64 {
	if len(b.log) == 0 {
		return 0
	}
	return int64(b.log[len(b.log)-1].NextOffset())
}

// Request responds to the requests for a leader.
func (b *fakeBroker) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	b.cluster.count()
	if b.hangs {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	switch req := req.(type) {
	case *kmsg.FetchRequest:
		topic := kmsg.FetchResponseTopic{TopicID: req.Topics[0].TopicID}
		topic.Partitions = append(topic.Partitions, b.fetch(req.Topics[0], req.MaxBytes))
		if p := topic.Partitions[0]; p.ErrorCode == 0 && len(p.RecordBatches) == 0 {
			// A long poll ends after its maximum wait, or when the client gives up.
			select {
			case <-time.After(time.Duration(req.MaxWaitMillis) * time.Millisecond):
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		return &kmsg.FetchResponse{Topics: []kmsg.FetchResponseTopic{topic}}, nil
	case *kmsg.OffsetForLeaderEpochRequest:
		topic := kmsg.OffsetForLeaderEpochResponseTopic{Topic: fakeTopic}
		topic.Partitions = append(topic.Partitions, b.epochEnd(req.Topics[0].Partitions[0]))
		return &kmsg.OffsetForLeaderEpochResponse{Topics: []kmsg.OffsetForLeaderEpochResponseTopic{topic}}, nil
	case *kmsg.ListOffsetsRequest:
		listed := kmsg.ListOffsetsResponseTopicPartition{ErrorCode: b.listError}
		if req.Topics[0].Partitions[0].Timestamp == fetch.Latest {
			listed.Offset = b.end()
		}
		topic := kmsg.ListOffsetsResponseTopic{Topic: fakeTopic}
		topic.Partitions = append(topic.Partitions, listed)
		return &kmsg.ListOffsetsResponse{Topics: []kmsg.ListOffsetsResponseTopic{topic}}, nil
	}
	return nil, errors.ErrUnsupported
}

// fence returns the error code for a request with a leader epoch.
func (b *fakeBroker) fence(epoch int32) int16 {
	switch {
	case epoch == fetch.NoEpoch || epoch == b.epoch:
		return 0
	case epoch < b.epoch:
		return kerr.FencedLeaderEpoch.Code
	}
	return kerr.UnknownLeaderEpoch.Code
}

func (b *fakeBroker) fetch(topic kmsg.FetchRequestTopic, maxBytes int32) kmsg.FetchResponseTopicPartition {
	offset := topic.Partitions[0].FetchOffset
	p := kmsg.FetchResponseTopicPartition{HighWatermark: b.end(), LastStableOffset: b.end()}
	p.ErrorCode = b.fence(topic.Partitions[0].CurrentLeaderEpoch)
	if topic.TopicID != b.cluster.topicID {
		p.ErrorCode = kerr.UnknownTopicID.Code
	}
	if p.ErrorCode == 0 && offset > b.end() {
		p.ErrorCode = kerr.OffsetOutOfRange.Code
	}
	for _, stored := range b.log {
		if p.ErrorCode == 0 && int64(stored.NextOffset()) > offset && len(p.RecordBatches) < int(maxBytes) {
			p.RecordBatches = append(p.RecordBatches, stored...)
		}
	}
	if b.edit != nil {
		b.edit(offset, &p)
	}
	return p
}

// epochEnd returns the latest epoch that is not above the requested one, and where the next starts.
// If the log has no such epoch, Apache Kafka returns the requested one.
func (b *fakeBroker) epochEnd(
	req kmsg.OffsetForLeaderEpochRequestTopicPartition,
) kmsg.OffsetForLeaderEpochResponseTopicPartition {
	p := kmsg.OffsetForLeaderEpochResponseTopicPartition{LeaderEpoch: req.LeaderEpoch}
	p.ErrorCode = b.fence(req.CurrentLeaderEpoch)
	switch {
	case req.LeaderEpoch > b.epoch:
		p.LeaderEpoch = fetch.NoEpoch
		p.EndOffset = -1
	case req.LeaderEpoch == b.epoch:
		p.EndOffset = b.end()
	default:
		for _, stored := range b.log {
			if epoch := int32(stored.LeaderEpoch()); epoch <= req.LeaderEpoch {
				p.LeaderEpoch = epoch
				p.EndOffset = int64(stored.NextOffset())
			}
		}
	}
	return p
}
