package compat_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/wait"
)

// readerTimeout limits each wait in the partition reader's suite.
const readerTimeout = time.Minute

// A readerCluster is the smallest cluster that can have an unclean election: two brokers that stop
// in turn, and node 1, which is also the controller and keeps running.
type readerCluster struct {
	t     *testing.T // owns the processes, which outlive the subtest that restarts them
	nodes map[int32]*broker
	admin *kgo.Client
	clock atomic.Int64 // the last record timestamp, in Unix milliseconds
}

func newReaderCluster(t *testing.T, kind string) *readerCluster {
	t.Helper()
	home := newBrokerOf(t, kind,
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"allow.everyone.if.no.acl.found=true",
		"auto.leader.rebalance.enable=false",
		"min.insync.replicas=1",
		"broker.heartbeat.interval.ms=250",
		"broker.session.timeout.ms=6000",
		"replica.fetch.backoff.ms=100",
		"replica.fetch.wait.max.ms=100",
		"log.cleaner.backoff.ms=100",
		"log.cleaner.dedupe.buffer.size=4194304",
	)
	c := &readerCluster{t: t, nodes: map[int32]*broker{1: home}, admin: newClient(t, home.Addr)}
	t.Cleanup(c.admin.Close)
	c.clock.Store(time.Now().Add(-time.Hour).UnixMilli())
	for _, id := range []int32{2, 3} {
		c.nodes[id] = newGuestOf(t, home, kind, int(id))
	}
	return c
}

// start starts a broker again.
func (c *readerCluster) start(t *testing.T, id int32) {
	t.Helper()
	c.nodes[id].launch(c.t)
	c.nodes[id].AwaitListener(t, c.nodes[id].Addr)
}

func (c *readerCluster) client(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client := newClient(t, c.nodes[1].Addr, opts...)
	t.Cleanup(client.Close)
	return client
}

// timestamp returns a time one second after the previous one, so that with a small segment.ms every
// batch starts a segment.
func (c *readerCluster) timestamp() int64 { return c.clock.Add(time.Second.Milliseconds()) }

// persist repeats an operation on the cluster until it succeeds.
func persist(t *testing.T, operation func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*readerTimeout)
	defer cancel()
	wait.Within(t, readerTimeout, "the operation to succeed", func() error { return operation(ctx) })
}

// A testTopic is a topic of a readerCluster. Its methods concern one partition, by default the first.
type testTopic struct {
	*readerCluster
	name      string
	partition int32
}

// topic returns the topic that has the name of a test, without creating it.
func (c *readerCluster) topic(t *testing.T, suffix string) testTopic {
	return testTopic{readerCluster: c, name: strings.ReplaceAll(t.Name(), "/", "-") + suffix}
}

func (p testTopic) withPartition(partition int32) testTopic {
	p.partition = partition
	return p
}

// create creates the topic with one partition. Settings are name=value.
func (p testTopic) create(t *testing.T, replicas []int32, settings ...string) testTopic {
	t.Helper()
	topic := kmsg.CreateTopicsRequestTopic{
		Topic:             p.name,
		NumPartitions:     -1,
		ReplicationFactor: -1,
		ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: replicas}},
	}
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = append(req.Topics, topic)
	persist(t, func(ctx context.Context) error { // a broker may not have registered yet
		resp, err := req.RequestWith(ctx, p.admin)
		if err != nil {
			return err
		}
		return kerrOf(resp.Topics[0].ErrorCode)
	})
	p.awaitISR(t, replicas...)
	p.moveLeader(t, replicas...)
	return p
}

// add creates this partition, which must be the next one of the topic.
func (p testTopic) add(t *testing.T, replicas ...int32) testTopic {
	t.Helper()
	req := kmsg.NewPtrCreatePartitionsRequest()
	req.Topics = []kmsg.CreatePartitionsRequestTopic{{
		Topic:      p.name,
		Count:      p.partition + 1,
		Assignment: []kmsg.CreatePartitionsRequestTopicAssignment{{Replicas: replicas}},
	}}
	resp, err := req.RequestWith(t.Context(), p.admin)
	if err == nil {
		err = kerrOf(resp.Topics[0].ErrorCode)
	}
	if err != nil {
		t.Fatal(err)
	}
	p.awaitISR(t, replicas...)
	return p
}

// delete deletes the topic and waits until no broker has it.
func (p testTopic) delete(t *testing.T) {
	t.Helper()
	if _, err := kadm.NewClient(p.admin).DeleteTopic(t.Context(), p.name); err != nil {
		t.Fatal(err)
	}
	for id := range p.nodes {
		persist(t, func(ctx context.Context) error {
			if _, err := p.describe(ctx, id); !errors.Is(err, kerr.UnknownTopicOrPartition) {
				return errors.Join(fmt.Errorf("broker %d may still have %s", id, p.name), err)
			}
			return nil
		})
	}
}

type partitionState struct {
	kmsg.MetadataResponseTopicPartition
	topicID [16]byte
}

// describe returns the partition according to one broker.
func (p testTopic) describe(ctx context.Context, broker int32) (partitionState, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &p.name}}
	resp, err := req.RequestWith(ctx, p.admin.Broker(int(broker)))
	if err != nil {
		return partitionState{}, err
	}
	topic := resp.Topics[0]
	for _, partition := range topic.Partitions {
		if partition.Partition == p.partition {
			return partitionState{partition, topic.TopicID}, nil
		}
	}
	return partitionState{}, errors.Join(fmt.Errorf("no partition %s-%d", p.name, p.partition), kerrOf(topic.ErrorCode))
}

// awaitState waits until all running brokers report a state that is accepted, and returns it.
func (p testTopic) awaitState(t *testing.T, accept func(partitionState) bool) (state partitionState) {
	t.Helper()
	for id, b := range p.nodes {
		if !b.Running() {
			continue
		}
		persist(t, func(ctx context.Context) (err error) {
			state, err = p.describe(ctx, id)
			if err == nil && !accept(state) {
				err = fmt.Errorf("broker %d: %s has leader %d and ISR %v", id, p.name, state.Leader, state.ISR)
			}
			return err
		})
	}
	return state
}

// awaitISR waits until the partition has a leader and exactly these in-sync replicas.
func (p testTopic) awaitISR(t *testing.T, want ...int32) {
	t.Helper()
	p.awaitState(t, func(s partitionState) bool {
		return s.Leader >= 0 && slices.Equal(slices.Sorted(slices.Values(s.ISR)), slices.Sorted(slices.Values(want)))
	})
}

// moveLeader reassigns the partition, elects the first replica, and returns the new leader epoch.
func (p testTopic) moveLeader(t *testing.T, replicas ...int32) int32 {
	t.Helper()
	admin := kadm.NewClient(p.admin)
	persist(t, func(ctx context.Context) error {
		state, err := p.describe(ctx, 1)
		if err != nil || state.Leader == replicas[0] && slices.Equal(state.Replicas, replicas) {
			return err
		}
		// The next attempt shows whether these requests have had their effect.
		if slices.Equal(state.Replicas, replicas) {
			_, err = admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, kadm.TopicsSet{p.name: {p.partition: {}}})
		} else {
			_, err = admin.AlterPartitionAssignments(ctx, kadm.AlterPartitionAssignmentsReq{
				p.name: {p.partition: replicas},
			})
		}
		return errors.Join(fmt.Errorf("%s has leader %d of %v", p.name, state.Leader, state.Replicas), err)
	})
	return p.awaitState(t, func(s partitionState) bool { return s.Leader == replicas[0] }).LeaderEpoch
}

// write appends one uncompressed batch. Each value is also the key of its record.
func (p testTopic) write(t *testing.T, values ...string) {
	t.Helper()
	p.writeCompressed(t, batch.None, values...)
}

// writeCompressed builds the batch itself, because a producer may split it or leave it uncompressed.
func (p testTopic) writeCompressed(t *testing.T, codec batch.Codec, values ...string) {
	t.Helper()
	opts := batch.Plain(0, -1)
	opts.Codec = codec
	builder := batch.NewCodecs().NewBuilder(opts)
	timestamp := p.timestamp()
	for _, value := range values {
		builder.Add(timestamp, []byte(value), []byte(value))
	}
	built, err := builder.Build()
	if err != nil {
		t.Fatal(err)
	}
	persist(t, func(ctx context.Context) error {
		state, err := p.describe(ctx, 1)
		if err != nil {
			return err
		}
		req := kmsg.NewPtrProduceRequest()
		req.Acks = -1
		req.Topics = []kmsg.ProduceRequestTopic{{
			Topic:      p.name,
			TopicID:    state.topicID,
			Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: p.partition, Records: built}},
		}}
		resp, err := req.RequestWith(ctx, p.admin.Broker(int(state.Leader)))
		if err != nil {
			return err
		}
		return kerrOf(resp.Topics[0].Partitions[0].ErrorCode)
	})
}

// A testProducer is an idempotent or transactional producer of one partition.
type testProducer struct {
	topic  testTopic
	client *kgo.Client
}

func (p testTopic) producer(t *testing.T, opts ...kgo.Opt) testProducer {
	t.Helper()
	return testProducer{p, p.client(t, append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()))...)}
}

// transactional returns a producer whose transactions do not time out during a test.
func (p testTopic) transactional(t *testing.T, id string) testProducer {
	t.Helper()
	return p.producer(t, kgo.TransactionalID(p.name+id), kgo.TransactionTimeout(10*time.Minute))
}

// begin begins a transaction with one record.
func (p testProducer) begin(t *testing.T, value string) {
	t.Helper()
	if err := p.client.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	p.write(t, value)
}

func (p testProducer) write(t *testing.T, value string) {
	t.Helper()
	record := kgo.KeyStringRecord(value, value)
	record.Topic = p.topic.name
	record.Partition = p.topic.partition
	record.Timestamp = time.UnixMilli(p.topic.timestamp())
	if err := p.client.ProduceSync(t.Context(), record).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

// end ends the transaction, and waits for its marker, which the coordinator writes after it responds.
func (p testProducer) end(t *testing.T, outcome kgo.TransactionEndTry) {
	t.Helper()
	before := len(p.topic.batches(t))
	if err := clienttest.End(t.Context(), p.client, outcome); err != nil {
		t.Fatal(err)
	}
	persist(t, func(context.Context) error {
		if len(p.topic.batches(t)) == before {
			return errors.New("the log has no new marker")
		}
		return nil
	})
}

// batches returns the batches of a small log as "first-last:records", without the code under test.
func (p testTopic) batches(t *testing.T) (layout []string) {
	t.Helper()
	for offset := int64(0); ; {
		data := p.rawFetch(t, offset)
		if len(data) == 0 {
			return layout
		}
		first := batch.Batch(data)
		layout = append(layout, fmt.Sprintf("%d-%d:%d", first.BaseOffset(), first.LastOffset(), first.Count()))
		offset = int64(first.NextOffset())
	}
}

func (p testTopic) rawFetch(t *testing.T, offset int64) (data []byte) {
	t.Helper()
	persist(t, func(ctx context.Context) error {
		state, err := p.describe(ctx, 1)
		if err != nil {
			return err
		}
		partition := kmsg.NewFetchRequestTopicPartition()
		partition.Partition = p.partition
		partition.FetchOffset = offset
		partition.PartitionMaxBytes = 1
		req := kmsg.NewPtrFetchRequest()
		req.Topics = []kmsg.FetchRequestTopic{
			{Topic: p.name, TopicID: state.topicID, Partitions: []kmsg.FetchRequestTopicPartition{partition}},
		}
		resp, err := req.RequestWith(ctx, p.admin.Broker(int(state.Leader)))
		if err != nil {
			return err
		}
		data = resp.Topics[0].Partitions[0].RecordBatches
		return kerrOf(resp.Topics[0].Partitions[0].ErrorCode)
	})
	return data
}

// deny denies everybody one operation on the topic, until the returned function is called.
func (p testTopic) deny(t *testing.T, operation kadm.ACLOperation) (allow func()) {
	t.Helper()
	admin := kadm.NewClient(p.admin)
	onTopic := func() *kadm.ACLBuilder {
		return kadm.NewACLs().Topics(p.name).ResourcePatternType(kadm.ACLPatternLiteral)
	}
	others := onTopic().Allow("User:*").AllowHosts("*").Operations(kadm.OpAll)
	denial := onTopic().Deny("User:*").DenyHosts("*").Operations(operation)
	for _, acls := range []*kadm.ACLBuilder{others, denial} {
		if results, err := admin.CreateACLs(t.Context(), acls); err != nil || results[0].Err != nil {
			t.Fatalf("create ACLs: %+v, %v", results, err)
		}
	}
	return func() {
		if results, err := admin.DeleteACLs(t.Context(), denial); err != nil || results[0].Err != nil {
			t.Fatalf("delete ACLs: %+v, %v", results, err)
		}
	}
}
