package released_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/wait"
)

// A client is a Kafka client connected to one node. Its methods fail the test on any error.
type client struct {
	t    *testing.T
	ctx  context.Context
	opts []kgo.Opt
	kgo  *kgo.Client
	adm  *kadm.Client
}

func newClient(t *testing.T, opts ...kgo.Opt) *client {
	t.Helper()
	opts = append([]kgo.Opt{
		kgo.MetadataMinAge(10 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }),
		kgo.RequestRetries(1000), kgo.UnknownTopicRetries(1000), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0),
		kgo.FetchMaxWait(100 * time.Millisecond),
		kgo.DisableClientMetrics(),
		kgo.WithDecompressor(decompressor{}),
	}, opts...)
	cl, err := kgo.NewClient(opts...)
	check(t, err)
	t.Cleanup(cl.Close)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	return &client{t: t, ctx: ctx, opts: opts, kgo: cl, adm: kadm.NewClient(cl)}
}

// decompressor closes each zstd decoder after use. franz-go's default decompressor leaves that to a
// finalizer, which is a fatal error for a decoder that was created in a synctest bubble.
type decompressor struct{}

func (decompressor) Decompress(src []byte, codec kgo.CompressionCodecType) ([]byte, error) {
	if codec != kgo.CodecZstd {
		return kgo.DefaultDecompressor().Decompress(src, codec)
	}
	dec, err := zstd.NewReader(nil)
	if err != nil {
		return nil, err
	}
	defer dec.Close()
	return dec.DecodeAll(src, nil)
}

// with returns a new client for the same node, with additional options.
func (c *client) with(opts ...kgo.Opt) *client {
	c.t.Helper()
	return newClient(c.t, slices.Concat(c.opts, opts)...)
}

func (c *client) checkCode(what string, code int16) {
	c.t.Helper()
	if err := kerr.ErrorForCode(code); err != nil {
		c.t.Fatalf("%s: %v", what, err)
	}
}

// produce writes one record with a header and returns its offset.
func (c *client) produce(topic string, partition int32, key, value string) int64 {
	c.t.Helper()
	r := &kgo.Record{
		Topic:     topic,
		Partition: partition,
		Key:       []byte(key),
		Value:     []byte(value),
		Headers:   []kgo.RecordHeader{{Key: "h", Value: []byte(key)}},
	}
	check(c.t, c.kgo.ProduceSync(c.ctx, r).FirstErr())
	return r.Offset
}

// read returns the records and control records of a partition from start up to end.
func (c *client) read(
	topic string, partition int32, start, end int64, level kgo.IsolationLevel,
) (records []*kgo.Record) {
	c.t.Helper()
	if start >= end {
		return nil
	}
	from := map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().At(start)}}
	consumer := c.with(kgo.ConsumePartitions(from), kgo.FetchIsolationLevel(level), kgo.KeepControlRecords())
	defer consumer.kgo.Close()
	for len(records) == 0 || records[len(records)-1].Offset < end-1 {
		fetches := consumer.kgo.PollFetches(consumer.ctx)
		if err := fetches.Err(); err != nil {
			c.t.Fatalf("reading %s-%d up to offset %d, after %d records: %v", topic, partition, end, len(records), err)
		}
		records = append(records, fetches.Records()...)
	}
	return records
}

// begin starts a transaction with a new producer.
func (c *client) begin(id string) *client {
	c.t.Helper()
	producer := c.with(kgo.TransactionalID(id), kgo.TransactionTimeout(15*time.Minute))
	check(c.t, producer.kgo.BeginTransaction())
	return producer
}

// awaitTransaction waits until a transaction reaches the given state.
func (c *client) awaitTransaction(id, state string) (txn kadm.DescribedTransaction) {
	c.t.Helper()
	wait.For(c.t, "the transaction's state", func() error {
		all, err := c.adm.DescribeTransactions(c.ctx, id)
		if txn = all[id]; err != nil || txn.State != state {
			return fmt.Errorf("transaction %s is in state %q, want %s (%w)",
				id, txn.State, state, errors.Join(err, txn.Err))
		}
		return nil
	})
	return txn
}

// commit commits an offset of partition 0. A generation of -1 commits without being a member.
func (c *client) commit(group, member string, generation int32, topic string, offset int64) {
	c.t.Helper()
	topics, err := c.adm.ListTopics(c.ctx, topic)
	check(c.t, err)
	p := kmsg.NewOffsetCommitRequestTopicPartition()
	p.Offset = offset
	p.Metadata = new("by " + group)
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = group
	req.MemberID = member
	req.Generation = generation
	req.Topics = []kmsg.OffsetCommitRequestTopic{
		{Topic: topic, TopicID: topics[topic].ID, Partitions: []kmsg.OffsetCommitRequestTopicPartition{p}},
	}
	resp, err := req.RequestWith(c.ctx, c.kgo)
	check(c.t, err)
	c.checkCode("committing an offset of group "+group, resp.Topics[0].Partitions[0].ErrorCode)
}

// joinClassic makes a stable classic group of one member, which sends no heartbeats and
// does not leave. It returns the member ID and the generation.
func (c *client) joinClassic(group, topic string) (string, int32) {
	c.t.Helper()
	subscription := kmsg.ConsumerMemberMetadata{Topics: []string{topic}}
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group = group
	join.InstanceID = new("instance-1")
	join.ProtocolType = "consumer"
	join.SessionTimeoutMillis = 600_000
	join.RebalanceTimeoutMillis = 600_000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}}
	joined, err := join.RequestWith(c.ctx, c.kgo)
	check(c.t, err)
	c.checkCode("JoinGroup", joined.ErrorCode)

	assignment := kmsg.ConsumerMemberAssignment{
		Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: topic, Partitions: []int32{0}}},
	}
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Group = group
	sync.InstanceID = join.InstanceID
	sync.MemberID = joined.MemberID
	sync.Generation = joined.Generation
	sync.ProtocolType = joined.ProtocolType
	sync.Protocol = joined.Protocol
	sync.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{
		{MemberID: joined.MemberID, MemberAssignment: assignment.AppendTo(nil)},
	}
	synced, err := sync.RequestWith(c.ctx, c.kgo)
	check(c.t, err)
	c.checkCode("SyncGroup", synced.ErrorCode)
	return joined.MemberID, joined.Generation
}

// joinConsumer is like joinClassic, but uses the consumer group protocol (KIP-848).
func (c *client) joinConsumer(group, topic string) (string, int32) {
	c.t.Helper()
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group = group
	req.MemberID = "member-1"
	req.RebalanceTimeoutMillis = 600_000
	req.SubscribedTopicNames = []string{topic}
	req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	wait.For(c.t, "an assignment", func() error {
		resp, err := req.RequestWith(c.ctx, c.kgo)
		check(c.t, err)
		c.checkCode("ConsumerGroupHeartbeat", resp.ErrorCode)
		req.MemberEpoch = resp.MemberEpoch
		if resp.Assignment == nil || len(resp.Assignment.Topics) == 0 {
			return errors.New("the member has no partitions")
		}
		return nil
	})
	return req.MemberID, req.MemberEpoch
}
