package node_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memnet"
	"ottla.dev/ottla/internal/test/wait"
)

// skewedFleet is a controller with brokers whose wall clocks can be shifted. It runs in a synctest
// bubble, with frequent retention checks and compactions.
type skewedFleet struct {
	*fleet
	props   map[string]string
	brokers map[int32]*skewedBroker
}

type skewedBroker struct {
	*node.Node
	disk  vfs.FS
	shift atomic.Int64 // of the wall clock, as a time.Duration

	mu  sync.Mutex
	log strings.Builder
}

// Write records the broker's log.
func (b *skewedBroker) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.log.Write(p)
}

func (b *skewedBroker) logged(text string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Contains(b.log.String(), text)
}

// newSkewedFleet starts the brokers 1 to n.
func newSkewedFleet(t *testing.T, n int32, props map[string]string) *skewedFleet {
	f := &skewedFleet{fleet: &fleet{t: t, net: memnet.New()}, brokers: make(map[int32]*skewedBroker)}
	f.props = map[string]string{
		"log.dirs":                        "/data",
		"ottla.http.listener":             "",
		"controller.listener.names":       "CONTROLLER",
		"replica.lag.time.max.ms":         "3000",
		"log.initial.task.delay.ms":       "0",
		"log.retention.check.interval.ms": "1000",
		"log.cleaner.backoff.ms":          "500",
		"log.cleaner.dedupe.buffer.size":  "1048576",
	}
	maps.Copy(f.props, props)
	f.controller(vfs.NewMem(), map[string]string{"ottla.rebalance.enable": "false"})
	for id := range n {
		f.start(id + 1)
	}
	return f
}

// member returns a broker, which need not have started yet.
func (f *skewedFleet) member(id int32) *skewedBroker {
	if f.brokers[id] == nil {
		f.brokers[id] = &skewedBroker{disk: vfs.NewMem()}
	}
	return f.brokers[id]
}

func (f *skewedFleet) start(id int32) {
	f.t.Helper()
	b := f.member(id)
	host := fmt.Sprintf("b%d", id)
	props := brokerAlone(host, int(id))
	maps.Copy(props, f.props)
	settings, _, err := config.Load(props)
	if err != nil {
		f.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	n, err := node.Open(ctx, node.Config{
		Settings:  settings,
		FS:        b.disk,
		Network:   f.net,
		Seed:      f.starts.Add(1),
		Dial:      func(ctx context.Context, _, addr string) (net.Conn, error) { return f.net.Dial(ctx, host, addr) },
		Log:       slog.New(slog.NewTextHandler(io.MultiWriter(b, f.t.Output()), nil)).With("node", host),
		WallClock: func() time.Time { return time.Now().Add(time.Duration(b.shift.Load())) },
	})
	if err != nil {
		f.t.Fatal(err)
	}
	b.Node = n
	f.t.Cleanup(func() { f.stop(n) })
}

func (f *skewedFleet) halt(id int32) { f.stop(f.brokers[id].Node) }

func (f *skewedFleet) shiftClock(id int32, by time.Duration) { f.member(id).shift.Store(int64(by)) }

func (f *skewedFleet) client(id int32) client { return f.dial(fmt.Sprintf("b%d:9092", id)) }

// topic creates a topic with one partition, and returns a client of its leader.
func (f *skewedFleet) topic(name string, replicas []int32, configs ...string) client {
	f.t.Helper()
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
	f.t.Helper()
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{{
		Topic:      topic,
		Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: replicas}},
	}}
	resp := do[*kmsg.AlterPartitionAssignmentsResponse](f.client(replicas[0]), req, 0)
	if resp.ErrorCode != 0 || resp.Topics[0].Partitions[0].ErrorCode != 0 {
		f.t.Fatalf("reassigning %s to %v: %+v", topic, replicas, resp)
	}
}

// lead makes the first of the replicas the leader, and returns a client of it.
func (f *skewedFleet) lead(topic string, replicas ...int32) client {
	f.t.Helper()
	f.assign(topic, replicas...)
	c := f.client(replicas[0])
	wait.Until(f.t, "the preferred replica leads", func() bool {
		do[*kmsg.ElectLeadersResponse](c, kmsg.NewPtrElectLeadersRequest(), 2)
		return leaderOf(f.brokers[replicas[0]].Node, topic) == model.NodeID(replicas[0])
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
