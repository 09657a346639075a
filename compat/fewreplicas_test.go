package compat_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"ottla.dev/ottla/internal/test/wait"
)

// A coordinator whose partition is below min.insync.replicas returns the same errors and writes the
// same records as Apache Kafka's. Both brokers lose a follower while groups and transactions are
// active. The group coordinator writes and then waits for replication; the transaction coordinator
// checks the ISR first.
//
// Two cases are not compared: reading a group with a write in flight, where Kafka returns the last
// committed state and Ottla waits; and a group's first JoinGroup, where Kafka returns a member ID
// before the group is committed.
func TestCoordinatorsWithTooFewInSync(t *testing.T) {
	fullOnly(t)
	requireSameOutput(t, fewInSync)
}

// requireSameOutput checks that the callback tell returns the same text for Ottla and for Apache
// Kafka.
func requireSameOutput(t *testing.T, tell func(t *testing.T, kind string) string) {
	if run.target != "ottla" {
		t.Skip("Apache Kafka is asked beside")
	}
	told := map[string]string{}
	for _, kind := range []string{"kafka", "ottla"} {
		told[kind] = tell(t, kind)
		t.Logf("%s:\n%s", kind, told[kind])
	}
	if told["ottla"] != told["kafka"] {
		t.Errorf("Apache Kafka says\n%s\nOttla says\n%s", told["kafka"], told["ottla"])
	}
}

// fewInSync starts a broker of the given kind (Ottla or Apache Kafka), stops its follower, and
// returns the responses that the broker then sends.
func fewInSync(t *testing.T, kind string) string {
	home := newBrokerIn(t, kind, dynamicQuorum, "offsets.topic.replication.factor=2", "offsets.topic.num.partitions=1",
		"transaction.state.log.replication.factor=2",
		"transaction.state.log.num.partitions=1",
		"transaction.state.log.min.isr=2",
		"offsets.commit.timeout.ms=3000", "broker.session.timeout.ms=60000")
	guest := newGuestOf(t, home, kind, 2)
	home.create(t, "t", []int32{1}, []int32{1})
	c := newCoordinatorProbe(t, home)
	defer c.cl.Close()
	alter := kmsg.NewPtrIncrementalAlterConfigsRequest()
	r := kmsg.NewIncrementalAlterConfigsRequestResource()
	two := "2"
	r.ResourceType = kmsg.ConfigResourceTypeTopic
	r.ResourceName = "__consumer_offsets"
	set := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
	set.Name = "min.insync.replicas"
	set.Value = &two
	r.Configs = append(r.Configs, set)
	alter.Resources = append(alter.Resources, r)
	if err := kerrOf(ask[*kmsg.IncrementalAlterConfigsResponse](t, home, alter).Resources[0].ErrorCode); err != nil {
		t.Fatal(err)
	}
	lead := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	for _, topic := range []string{"__consumer_offsets", "__transaction_state"} {
		rt := kmsg.NewAlterPartitionAssignmentsRequestTopic()
		rp := kmsg.NewAlterPartitionAssignmentsRequestTopicPartition()
		rp.Replicas = []int32{1, 2}
		rt.Topic = topic
		rt.Partitions = append(rt.Partitions, rp)
		lead.Topics = append(lead.Topics, rt)
	}
	_ = ask[*kmsg.AlterPartitionAssignmentsResponse](t, home, lead)
	// led checks that node 1 leads both topics with the given ISR size.
	led := func(inSync int) error {
		req := kmsg.NewPtrMetadataRequest()
		for _, name := range []string{"__consumer_offsets", "__transaction_state"} {
			rt := kmsg.NewMetadataRequestTopic()
			rt.Topic = &name
			req.Topics = append(req.Topics, rt)
		}
		for _, rt := range c.ask(req).(*kmsg.MetadataResponse).Topics {
			if p := rt.Partitions[0]; len(p.ISR) != inSync || p.Leader != 1 {
				return fmt.Errorf("%s: leader %d, in sync %v", *rt.Topic, p.Leader, p.ISR)
			}
		}
		return nil
	}
	wait.For(t, "the guest to lead", func() error {
		elect := kmsg.NewPtrElectLeadersRequest()
		elect.TimeoutMillis = 30000
		_ = ask[*kmsg.ElectLeadersResponse](t, home, elect)
		return led(2)
	})

	// Setup: a group with an offset and a member, and an open transaction.
	wait.For(t, "the group coordinator", func() error { return kerrOf(c.code(commitOf("old", "t", 1))) })
	producer := c.producer("tx")
	c.say("before: AddPartitionsToTxn", addTo(producer, "tx", "t"))
	c.say("before: AddOffsetsToTxn", offsetsTo(producer, "tx", "old"))
	guest.stop(t) // a controlled shutdown avoids a short session timeout, which could expire on a busy machine
	wait.For(t, "the first broker to lead", func() error { return led(1) })
	fetch := kmsg.NewPtrOffsetFetchRequest()
	g := kmsg.NewOffsetFetchRequestGroup()
	g.Group = "old"
	g.MemberEpoch = -1
	fetch.Groups = append(fetch.Groups, g)
	c.say("OffsetFetch of what was committed before", fetch)
	c.say("OffsetCommit", commitOf("new", "t", 1))
	c.say("OffsetCommit of a group that has one", commitOf("old", "t", 2))
	c.say("ConsumerGroupHeartbeat that joins", joinOf("modern", "m", "t"))
	txn := kmsg.NewPtrTxnOffsetCommitRequest()
	txn.TransactionalID = "tx"
	txn.Group = "old"
	txn.ProducerID = producer.ProducerID
	txn.ProducerEpoch = producer.ProducerEpoch
	txn.Generation = -1
	tt := kmsg.NewTxnOffsetCommitRequestTopic()
	tp := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	tt.Topic = "t"
	tp.Offset = 3
	tt.Partitions = append(tt.Partitions, tp)
	txn.Topics = append(txn.Topics, tt)
	c.say("TxnOffsetCommit", txn)
	c.say("InitProducerID of a new id", initOf("other"))
	c.say("AddPartitionsToTxn of another partition", addTo(producer, "tx", "t", 1))
	end := kmsg.NewPtrEndTxnRequest()
	end.TransactionalID = "tx"
	end.ProducerID = producer.ProducerID
	end.ProducerEpoch = producer.ProducerEpoch
	end.Commit = false
	c.say("EndTxn", end)
	home.Kill()
	return c.told.String()
}

func initOf(id string) *kmsg.InitProducerIDRequest {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID = &id
	req.TransactionTimeoutMillis = 600_000
	return req
}

func commitOf(group, topic string, offset int64) *kmsg.OffsetCommitRequest {
	req := kmsg.NewPtrOffsetCommitRequest()
	rt := kmsg.NewOffsetCommitRequestTopic()
	rp := kmsg.NewOffsetCommitRequestTopicPartition()
	rp.Offset = offset
	rt.Topic = topic
	rt.Partitions = append(rt.Partitions, rp)
	req.Group = group
	req.Generation = -1
	req.Topics = append(req.Topics, rt)
	return req
}

func joinOf(group, member, topic string) *kmsg.ConsumerGroupHeartbeatRequest {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group = group
	req.MemberID = member
	req.RebalanceTimeoutMillis = 60000
	req.SubscribedTopicNames = []string{topic}
	req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	return req
}

func addTo(p *kmsg.InitProducerIDResponse, id, topic string, partitions ...int32) *kmsg.AddPartitionsToTxnRequest {
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	rt := kmsg.NewAddPartitionsToTxnRequestTopic()
	rt.Topic = topic
	rt.Partitions = append(partitions, 0)
	req.TransactionalID = id
	req.ProducerID = p.ProducerID
	req.ProducerEpoch = p.ProducerEpoch
	req.Topics = append(req.Topics, rt)
	return req
}

func offsetsTo(p *kmsg.InitProducerIDResponse, id, group string) *kmsg.AddOffsetsToTxnRequest {
	req := kmsg.NewPtrAddOffsetsToTxnRequest()
	req.TransactionalID = id
	req.Group = group
	req.ProducerID = p.ProducerID
	req.ProducerEpoch = p.ProducerEpoch
	return req
}

// awaitTransactions waits until no transaction is in progress. A transaction completes when its
// markers are written, some time after the EndTxn response. Until then its records are invisible to
// read_committed consumers, and a group may get its previous offsets.
func awaitTransactions(t *testing.T, addr string) {
	t.Helper()
	cl := newClient(t, addr)
	defer cl.Close()
	wait.For(t, "the end of the transactions", func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		req := kmsg.NewPtrListTransactionsRequest()
		req.StateFilters = []string{"Ongoing", "PrepareCommit", "PrepareAbort"}
		resp, err := req.RequestWith(ctx, cl)
		if err == nil {
			err = kerrOf(resp.ErrorCode)
		}
		if err == nil && len(resp.TransactionStates) > 0 {
			err = fmt.Errorf("under way are %+v", resp.TransactionStates)
		}
		return err
	})
}

// awaitCoordinators waits until the group and transaction coordinators exist and have loaded their
// partitions. Apache Kafka creates their topics on the first FindCoordinator request and returns
// COORDINATOR_NOT_AVAILABLE or COORDINATOR_LOAD_IN_PROGRESS until then, which not every client
// retries.
func awaitCoordinators(t *testing.T, cl *kgo.Client) {
	t.Helper()
	groups := kmsg.NewPtrDescribeGroupsRequest()
	txns := kmsg.NewPtrDescribeTransactionsRequest()
	for id := 'a'; id < 'a'+16; id++ { // consecutive letters hash to consecutive partitions
		groups.Groups = append(groups.Groups, string(id))
		txns.TransactionalIDs = append(txns.TransactionalIDs, string(id))
	}
	wait.For(t, "the coordinators", func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		var waits error
		note := func(id string, code int16) {
			if err := kerrOf(code); kerr.IsRetriable(err) {
				waits = fmt.Errorf("the coordinator of %q: %w", id, err)
			}
		}
		g, err := groups.RequestWith(ctx, cl)
		if err != nil {
			return err
		}
		for _, g := range g.Groups {
			note(g.Group, g.ErrorCode)
		}
		x, err := txns.RequestWith(ctx, cl)
		if err != nil {
			return err
		}
		for _, x := range x.TransactionStates {
			note(x.TransactionalID, x.ErrorCode)
		}
		return waits
	})
}

// coordinatorProbe sends requests to node 1 and records the responses.
type coordinatorProbe struct {
	t    *testing.T
	cl   *kgo.Client
	told strings.Builder
}

func newCoordinatorProbe(t *testing.T, b *broker) *coordinatorProbe {
	t.Helper()
	versions := kversion.V4_0_0() // these versions identify topics by name
	versions.SetMaxKeyVersion(int16(kmsg.AddPartitionsToTxn), 3)
	c := &coordinatorProbe{t: t, cl: newClient(t, b.Addr, kgo.MaxVersions(versions))}
	awaitCoordinators(t, c.cl)
	return c
}

// producer initializes the producer of a transactional ID.
func (c *coordinatorProbe) producer(id string) (p *kmsg.InitProducerIDResponse) {
	c.t.Helper()
	wait.For(c.t, "a producer ID", func() error {
		p = c.ask(initOf(id)).(*kmsg.InitProducerIDResponse)
		return kerrOf(p.ErrorCode)
	})
	return p
}

// ask sends one request, without retries.
func (c *coordinatorProbe) ask(req kmsg.Request) kmsg.Response {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	resp, err := c.cl.Broker(1).Request(ctx, req)
	if err != nil {
		c.t.Fatalf("%s: %v", kmsg.NameForKey(req.Key()), err)
	}
	return resp
}

// code sends req and returns the error code of the response, whether it is at the top level or in a
// nested field.
func (c *coordinatorProbe) code(req kmsg.Request) int16 {
	c.t.Helper()
	switch resp := c.ask(req).(type) {
	case *kmsg.OffsetCommitResponse:
		return resp.Topics[0].Partitions[0].ErrorCode
	case *kmsg.TxnOffsetCommitResponse:
		return resp.Topics[0].Partitions[0].ErrorCode
	case *kmsg.OffsetFetchResponse:
		return resp.Groups[0].ErrorCode
	case *kmsg.JoinGroupResponse:
		return resp.ErrorCode
	case *kmsg.ConsumerGroupHeartbeatResponse:
		return resp.ErrorCode
	case *kmsg.InitProducerIDResponse:
		return resp.ErrorCode
	case *kmsg.AddPartitionsToTxnResponse:
		return resp.Topics[0].Partitions[0].ErrorCode
	case *kmsg.AddOffsetsToTxnResponse:
		return resp.ErrorCode
	case *kmsg.EndTxnResponse:
		return resp.ErrorCode
	}
	c.t.Fatalf("%s has no code that is known here", kmsg.NameForKey(req.Key()))
	return 0
}

// size returns the size of the coordinators' topics in bytes.
func (c *coordinatorProbe) size() (n int64) {
	req := kmsg.NewPtrDescribeLogDirsRequest()
	for _, topic := range []string{"__consumer_offsets", "__transaction_state"} {
		rt := kmsg.NewDescribeLogDirsRequestTopic()
		rt.Topic = topic
		rt.Partitions = []int32{0}
		req.Topics = append(req.Topics, rt)
	}
	for _, dir := range c.ask(req).(*kmsg.DescribeLogDirsResponse).Dirs {
		for _, rt := range dir.Topics {
			n += rt.Partitions[0].Size
		}
	}
	return n
}

// say sends req and records the error code, and whether the request caused a write.
func (c *coordinatorProbe) say(what string, req kmsg.Request) {
	c.t.Helper()
	before := c.size()
	began := time.Now()
	code := c.code(req)
	c.t.Logf("%s took %v", what, time.Since(began).Round(time.Millisecond))
	c.note(what, code)
	wrote := "nothing was written"
	if c.size() > before {
		wrote = "it was written"
	}
	fmt.Fprintf(&c.told, "  %s\n", wrote)
}

// note records an error code.
func (c *coordinatorProbe) note(what string, code int16) {
	word := "OK"
	if err, ok := kerr.ErrorForCode(code).(*kerr.Error); ok {
		word = err.Message
	}
	fmt.Fprintf(&c.told, "%s: %s\n", what, word)
}
