package node_test

import (
	"fmt"
	"maps"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// skewedFleet is a controller with brokers whose wall clocks can be shifted. It runs in a synctest
// bubble, with frequent retention checks and compactions.
type skewedFleet struct {
	*cluster
	props   map[string]string
	brokers map[int32]*skewedBroker
}

type skewedBroker struct {
	*memcluster.Node
	shift atomic.Int64 // of the wall clock, as a time.Duration
}

func (b *skewedBroker) logged(text string) bool { return len(b.Logged(text)) > 0 }

// newSkewedFleet starts the brokers 1 to n.
func newSkewedFleet(t *testing.T, n int32, props map[string]string) *skewedFleet {
	f := &skewedFleet{cluster: newFleet(t), brokers: make(map[int32]*skewedBroker)}
	f.props = map[string]string{
		"replica.fetch.backoff.ms":        "1000", // the default
		"log.initial.task.delay.ms":       "0",
		"log.retention.check.interval.ms": "1000",
		"log.cleaner.backoff.ms":          "500",
		"log.cleaner.dedupe.buffer.size":  "1048576",
	}
	maps.Copy(f.props, props)
	f.controller(nil, map[string]string{"ottla.rebalance.enable": "false"})
	for id := range n {
		f.start(id + 1)
	}
	return f
}

// member returns a broker, which need not have started yet.
func (f *skewedFleet) member(id int32) *skewedBroker {
	if f.brokers[id] == nil {
		host := fmt.Sprint("b", id)
		props := brokerAlone(host, int(id))
		b := &skewedBroker{Node: f.add(host, props)}
		b.WallClock = func() time.Time { return time.Now().Add(time.Duration(b.shift.Load())) }
		f.brokers[id] = b
	}
	return f.brokers[id]
}

func (f *skewedFleet) start(id int32) {
	f.T.Helper()
	b := f.member(id)
	maps.Copy(b.Props, f.props)
	f.Start(b.Node)
}

func (f *skewedFleet) halt(id int32) { f.Stop(f.brokers[id].Node) }

func (f *skewedFleet) shiftClock(id int32, by time.Duration) { f.member(id).shift.Store(int64(by)) }

func (f *skewedFleet) client(id int32) client { return f.dial(fmt.Sprintf("b%d:9092", id)) }

// topic creates a topic with one partition, and returns a client of its leader.
func (f *skewedFleet) topic(name string, replicas []int32, configs ...string) client {
	f.T.Helper()
	c := f.client(replicas[0])
	f.create(c, name, replicas...)
	for i := 0; i < len(configs); i += 2 {
		c.alterTopic(name, configs[i], configs[i+1])
	}
	c.awaitOpen(name, 1)
	return c
}

// assign starts a reassignment of a topic's partition.
func (f *skewedFleet) assign(topic string, replicas ...int32) {
	f.T.Helper()
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{{
		Topic:      topic,
		Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: replicas}},
	}}
	resp := do[*kmsg.AlterPartitionAssignmentsResponse](f.client(replicas[0]), req, 0)
	if resp.ErrorCode != 0 || resp.Topics[0].Partitions[0].ErrorCode != 0 {
		f.T.Fatalf("reassigning %s to %v: %+v", topic, replicas, resp)
	}
}

// lead makes the first of the replicas the leader, and returns a client of it.
func (f *skewedFleet) lead(topic string, replicas ...int32) client {
	f.T.Helper()
	f.assign(topic, replicas...)
	c := f.client(replicas[0])
	wait.Until(f.T, "the preferred replica leads", func() bool {
		do[*kmsg.ElectLeadersResponse](c, kmsg.NewPtrElectLeadersRequest(), 2)
		return leaderOf(f.Node(replicas[0]), topic) == model.NodeID(replicas[0])
	})
	c.awaitOpen(topic, 1)
	return c
}

// offsetAt returns the log start offset (-2) or the high watermark (-1) of a topic's partition 0.
func (c client) offsetAt(topic string, timestamp int64) int64 {
	c.t.Helper()
	req := latest(topic)
	req.Topics[0].Partitions[0].Timestamp = timestamp
	p := do[*kmsg.ListOffsetsResponse](c, req, 7).Topics[0].Partitions[0]
	if p.ErrorCode != 0 {
		c.t.Fatalf("listing offsets of %s: error %d", topic, p.ErrorCode)
	}
	return p.Offset
}

func (c client) logStart(topic string) int64 { return c.offsetAt(topic, -2) }
