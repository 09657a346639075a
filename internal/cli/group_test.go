package cli_test

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/wait"
)

// clients holds the consumers and producers that scripts have started, by script and name.
type clients struct {
	mu  sync.Mutex
	all map[*testscript.TestScript]map[string]*kgo.Client
}

func (c *clients) keep(ts *testscript.TestScript, name string, client *kgo.Client) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.all == nil {
		c.all = make(map[*testscript.TestScript]map[string]*kgo.Client)
	}
	if c.all[ts] == nil {
		c.all[ts] = make(map[string]*kgo.Client)
	}
	c.all[ts][name] = client
	ts.Defer(func() { client.CloseAllowingRebalance() })
}

func (c *clients) get(ts *testscript.TestScript, name string) *kgo.Client {
	c.mu.Lock()
	defer c.mu.Unlock()
	client := c.all[ts][name]
	if client == nil {
		ts.Fatalf("there is no client %s", name)
	}
	return client
}

// member implements the script command `member NAME GROUP TOPIC [consumer|idle|busy|late]`. It
// starts a group member that never commits, and waits until it has its partitions. The options are:
//
//   - consumer: use the KIP-848 protocol.
//   - idle: wait only until the member has joined.
//   - busy: do not rejoin in a rebalance.
//   - late: join a group in which a busy member blocks the rebalance.
func (c *clients) member(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 3 {
		ts.Fatalf("usage: member NAME GROUP TOPIC [consumer|idle|busy|late]")
	}
	opts := []kgo.Opt{
		kgo.SeedBrokers(ts.Getenv("OTTLA_BOOTSTRAP_SERVER")), kgo.ClientID(args[0]), kgo.ConsumerGroup(args[1]),
		kgo.ConsumeTopics(args[2]), kgo.DisableAutoCommit(), kgo.HeartbeatInterval(100 * time.Millisecond),
	}
	if slices.Contains(args[3:], "consumer") {
		opts = append(opts, kgo.ServerSideBalancer())
	}
	if slices.Contains(args[3:], "busy") {
		opts = append(opts, kgo.BlockRebalanceOnPoll(), kgo.Balancers(kgo.RangeBalancer()))
	}
	if slices.Contains(args[3:], "late") {
		opts = append(opts, kgo.Balancers(kgo.RangeBalancer()))
	}
	assigned := make(chan struct{}, 16)
	opts = append(opts, kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) {
		assigned <- struct{}{}
	}))
	client, err := kgo.NewClient(opts...)
	ts.Check(err)
	c.keep(ts, args[0], client)
	for how, state := range map[string]string{"idle": "Stable", "late": "PreparingRebalance"} {
		if !slices.Contains(args[3:], how) {
			continue
		}
		hasJoined := func() bool {
			groups, err := kadm.NewClient(client).DescribeGroups(context.Background(), args[1])
			joined := func(m kadm.DescribedGroupMember) bool { return m.ClientID == args[0] }
			return err == nil && groups[args[1]].State == state && slices.ContainsFunc(groups[args[1]].Members, joined)
		}
		ts.Check(wait.Poll(context.Background(), wait.Limit, wait.True(hasJoined)))
		return
	}
	select {
	case <-assigned:
		if slices.Contains(args[3:], "busy") {
			client.PollRecords(context.Background(), 1)
		}
	case <-time.After(time.Minute):
		ts.Fatalf("%s got nothing", args[0])
	}
}

// leave implements the script command `leave NAME`, which makes a member leave its group.
func (c *clients) leave(ts *testscript.TestScript, _ bool, args []string) {
	c.get(ts, args[0]).CloseAllowingRebalance()
}

// transaction implements the script command `transaction NAME TOPIC [WORD…]`. A producer with the
// transactional ID NAME writes the words to partition 0 and leaves the transaction open.
func (c *clients) transaction(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: transaction NAME TOPIC [WORD…]")
	}
	client, err := kgo.NewClient(
		kgo.SeedBrokers(ts.Getenv("OTTLA_BOOTSTRAP_SERVER")), kgo.TransactionalID(args[0]),
		kgo.TransactionTimeout(5*time.Minute),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.AllowAutoTopicCreation(),
	)
	ts.Check(err)
	c.keep(ts, args[0], client)
	ts.Check(client.BeginTransaction())
	for _, word := range args[2:] {
		ts.Check(client.ProduceSync(context.Background(), &kgo.Record{Topic: args[1], Value: []byte(word)}).FirstErr())
	}
}

// end implements the script command `end NAME commit|abort`. It waits until all markers are
// written.
func (c *clients) end(ts *testscript.TestScript, _ bool, args []string) {
	ctx := context.Background()
	client := c.get(ts, args[0])
	ts.Check(clienttest.End(ctx, client, kgo.TransactionEndTry(strings.EqualFold(args[1], "commit"))))
	hasEnded := func() bool {
		txns, err := kadm.NewClient(client).ListTransactions(ctx, nil, []string{"CompleteCommit", "CompleteAbort"})
		ts.Check(err)
		_, ok := txns[args[0]]
		return ok
	}
	ts.Check(wait.Poll(ctx, wait.Limit, wait.True(hasEnded)))
}

// hang implements the script command `hang TOPIC PRODUCER`, which creates a hanging transaction in
// partition 0, with a producer ID that no coordinator knows. The node must have transaction
// verification disabled.
func (c *clients) hang(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: hang TOPIC PRODUCER")
	}
	id, err := strconv.ParseInt(args[1], 10, 64)
	ts.Check(err)
	var b batch.Builder
	b.Reset(batch.BuilderOptions{Producer: model.Producer{ID: id}, Transactional: true})
	b.Add(1_700_000_000_000, nil, []byte("lost"))
	records, err := b.Build()
	ts.Check(err)

	// Use an older Produce version: from version 12 on, the broker always checks with the
	// coordinator.
	client, err := kgo.NewClient(kgo.SeedBrokers(ts.Getenv("OTTLA_BOOTSTRAP_SERVER")),
		kgo.MaxVersions(kversion.V3_7_0()))
	ts.Check(err)
	defer client.Close()
	req := kmsg.NewPtrProduceRequest()
	txn := "nobody"
	req.TransactionID = &txn
	req.Acks = -1
	req.TimeoutMillis = 10_000
	topic := kmsg.NewProduceRequestTopic()
	partition := kmsg.NewProduceRequestTopicPartition()
	topic.Topic = args[0]
	partition.Records = records
	topic.Partitions = append(topic.Partitions, partition)
	req.Topics = append(req.Topics, topic)
	resp, err := client.Broker(1).Request(context.Background(), req)
	ts.Check(err)
	ts.Check(kerr.ErrorForCode(resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode))
}

// offset implements the script command `offset NAME GROUP TOPIC OFFSET`, which commits an offset
// for partition 0 in the producer's transaction.
func (c *clients) offset(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 4 {
		ts.Fatalf("usage: offset NAME GROUP TOPIC OFFSET")
	}
	client := c.get(ts, args[0])
	id, epoch, err := client.ProducerID(context.Background())
	ts.Check(err)
	at, err := strconv.ParseInt(args[3], 10, 64)
	ts.Check(err)
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID = args[0]
	req.Group = args[1]
	req.ProducerID = id
	req.ProducerEpoch = epoch
	req.Generation = -1
	topic := kmsg.NewTxnOffsetCommitRequestTopic()
	p := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	details, err := kadm.NewClient(client).ListTopics(context.Background(), args[2])
	ts.Check(err)
	topic.Topic = args[2]
	topic.TopicID = details[args[2]].ID
	p.Offset = at
	topic.Partitions = append(topic.Partitions, p)
	req.Topics = append(req.Topics, topic)
	resp, err := req.RequestWith(context.Background(), client)
	ts.Check(err)
	ts.Check(kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode))
}
