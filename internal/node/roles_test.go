package node_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memnet"
	"ottla.dev/ottla/internal/test/wait"
)

// fleet is a set of nodes with separate roles on one in-memory network.
type fleet struct {
	t   *testing.T
	net *memnet.Network

	starts atomic.Uint64 // counts node starts, so that each gets a different seed and incarnation ID
}

// controller starts node 100 as a dedicated controller.
func (f *fleet) controller(fs vfs.FS, props map[string]string) *node.Node {
	f.t.Helper()
	all := map[string]string{
		"process.roles": "controller", "node.id": "100",
		"listeners": "CONTROLLER://c:9093", "controller.quorum.bootstrap.servers": "c:9093",
		"offsets.topic.replication.factor": "1",
	}
	maps.Copy(all, props)
	return f.open("c", fs, all)
}

// broker starts a node with only the broker role.
func (f *fleet) broker(id int, fs vfs.FS, props map[string]string) *node.Node {
	f.t.Helper()
	host := fmt.Sprintf("b%d", id)
	all := brokerAlone(host, id)
	maps.Copy(all, props)
	return f.open(host, fs, all)
}

func brokerAlone(host string, id int) map[string]string {
	return map[string]string{
		"process.roles": "broker", "node.id": fmt.Sprint(id),
		"listeners": "PLAINTEXT://" + host + ":9092", "controller.quorum.bootstrap.servers": "c:9093",
	}
}

func (f *fleet) open(host string, fs vfs.FS, props map[string]string) *node.Node {
	f.t.Helper()
	n, err := f.try(host, fs, props)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { f.stop(n) })
	return n
}

// try is like open but returns the error if the node does not start.
func (f *fleet) try(host string, fs vfs.FS, props map[string]string) (*node.Node, error) {
	f.t.Helper()
	all := map[string]string{
		"log.dirs": "/data", "ottla.http.listener": "", "controller.listener.names": "CONTROLLER",
		"replica.fetch.backoff.ms": "50", "replica.lag.time.max.ms": "3000",
	}
	maps.Copy(all, props)
	settings, _, err := config.Load(all)
	if err != nil {
		f.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	return node.Open(ctx, node.Config{
		Settings: settings, FS: fs, Network: f.net, Seed: f.starts.Add(1),
		Dial: func(ctx context.Context, _, addr string) (net.Conn, error) { return f.net.Dial(ctx, host, addr) },
		Log:  slog.New(slog.NewTextHandler(f.t.Output(), nil)).With("node", host),
	})
}

func (f *fleet) stop(n *node.Node) {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := n.Close(ctx); err != nil && !errors.Is(err, syscall.ENOSPC) { // ENOSPC is injected by tests
		f.t.Errorf("stopping a node: %v", err)
	}
}

func (f *fleet) dial(addr string) client {
	f.t.Helper()
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return f.net.Dial(ctx, "client", addr) }
	c, err := wire.Dial(context.Background(), dial, addr, wire.ClientConfig{ClientID: "test"})
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { c.Close() })
	return client{f.t, c}
}

// isr waits until a broker reports the given ISR for a topic's partition 0.
func (f *fleet) isr(c client, topic string, want ...int32) {
	f.t.Helper()
	req := kmsg.NewPtrMetadataRequest()
	mt := kmsg.NewMetadataRequestTopic()
	mt.Topic = &topic
	req.Topics = append(req.Topics, mt)
	wait.For(f.t, "the ISR of "+topic, func() error {
		var got []int32
		if partitions := do[*kmsg.MetadataResponse](c, req, 12).Topics[0].Partitions; len(partitions) > 0 {
			got = slices.Sorted(slices.Values(partitions[0].ISR))
		}
		if !slices.Equal(got, want) {
			return fmt.Errorf("got %v, want %v", got, want)
		}
		return nil
	})
}

func (f *fleet) create(c client, topic string, replicas ...int32) {
	f.t.Helper()
	req := kmsg.NewPtrCreateTopicsRequest()
	t := kmsg.NewCreateTopicsRequestTopic()
	t.Topic = topic
	t.NumPartitions = -1
	t.ReplicationFactor = -1
	t.ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Partition: 0, Replicas: replicas}}
	req.Topics = append(req.Topics, t)
	req.TimeoutMillis = 20000
	if err := kerr.ErrorForCode(do[*kmsg.CreateTopicsResponse](c, req, 7).Topics[0].ErrorCode); err != nil {
		f.t.Fatalf("creating %s: %v", topic, err)
	}
}

// put produces a batch, retrying until the broker has become the leader.
func (f *fleet) put(c client, topic string, values ...string) {
	f.t.Helper()
	wait.For(f.t, "a write to "+topic, func() error {
		return kerr.ErrorForCode(c.produce(topic, -1, build(plain(), values...)).ErrorCode)
	})
}

// A broker-only node gets all its metadata through the controller listener, and a dedicated
// controller serves no clients.
func TestBrokersAndControllerInProcessesOfTheirOwn(t *testing.T) {
	t.Parallel()
	f := &fleet{t: t, net: memnet.New()}
	disks := [3]vfs.FS{vfs.NewMem(), vfs.NewMem(), vfs.NewMem()} // the first is the controller's
	ctl := f.controller(disks[0], nil)
	one := f.broker(1, disks[1], nil)
	two := f.broker(2, disks[2], nil)
	if one.ClusterID() != ctl.ClusterID() || two.ClusterID() != ctl.ClusterID() {
		t.Fatalf("clusters %s, %s, %s", ctl.ClusterID(), one.ClusterID(), two.ClusterID())
	}
	c1 := f.dial("b1:9092")
	c2 := f.dial("b2:9092")
	f.create(c2, "t", 1, 2)
	f.isr(c1, "t", 1, 2)
	f.put(c1, "t", "before")

	// A broker restarts with its local copy of the metadata log.
	f.stop(two)
	f.isr(c1, "t", 1)
	f.put(c1, "t", "alone")
	f.broker(2, disks[2], nil)
	c2 = f.dial("b2:9092")
	f.isr(c2, "t", 1, 2)

	// The controller restarts in a new epoch. Clients are served meanwhile.
	f.stop(ctl)
	f.put(c1, "t", "without controller")
	f.controller(disks[0], nil)
	f.create(c1, "u", 2, 1)
	f.isr(c2, "u", 1, 2)
	f.put(c2, "u", "after")

	f.stop(one)
	f.isr(c2, "t", 2)
	got := do[*kmsg.FetchResponse](c2, fetchRequest("t", [16]byte{}, 0), 12).Topics[0].Partitions[0]
	if v := values(t, got.RecordBatches, 0); !slices.Equal(v, []string{"before", "alone", "without controller"}) {
		t.Fatalf("the other replica has %q", v)
	}
}

// A broker whose metadata offset is below the leader's log start offset fetches a snapshot
// (KIP-630). Brokers also write their own snapshots.
func TestABrokerThatComesLateTakesTheSnapshot(t *testing.T) {
	f := &fleet{t: t, net: memnet.New()}
	small := map[string]string{"metadata.log.max.record.bytes.between.snapshots": "2000"}
	f.controller(vfs.NewMem(), small)
	disk := vfs.NewMem()
	f.broker(1, disk, small)
	c := f.dial("b1:9092")
	for i := range 50 {
		f.create(c, fmt.Sprintf("t-%d", i), 1)
	}
	wait.Until(t, "the broker has a snapshot of its own", func() bool {
		names, err := disk.ReadDir("/data/__cluster_metadata-0")
		if err != nil {
			t.Fatal(err)
		}
		return slices.ContainsFunc(names, func(e fs.DirEntry) bool {
			return len(e.Name()) == len("00000000000000000000-0000000000.checkpoint")
		})
	})
	late := vfs.NewMem()
	two := f.broker(2, late, nil)
	if got := two.Image().NumTopics(); got != 50 {
		t.Fatalf("the late broker knows %d topics", got)
	}
	f.stop(two)
	two = f.broker(2, late, nil) // loads its local copy
	if got := two.Image().NumTopics(); got != 50 {
		t.Fatalf("after its restart the late broker knows %d topics", got)
	}
}
