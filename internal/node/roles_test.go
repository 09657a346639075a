package node_test

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// fleetOf returns a cluster with Apache Kafka's defaults and n nodes, which have not started yet. Its
// followers retry and leave the ISR soon.
func fleetOf(t *testing.T, n int, props map[string]string) *cluster {
	c := &cluster{memcluster.New(t, n, props)}
	c.Defaults = map[string]string{"replica.fetch.backoff.ms": "50", "replica.lag.time.max.ms": "3000"}
	c.IsExpected = func(err error) bool { return errors.Is(err, syscall.ENOSPC) } // injected by tests
	return c
}

// newFleet returns a cluster without nodes, to which a test adds nodes with separate roles.
func newFleet(t *testing.T) *cluster { return fleetOf(t, 0, nil) }

// controller starts node 100 as a dedicated controller. Here and below, a nil fs means a new disk.
func (f *cluster) controller(fs vfs.FS, props map[string]string) *memcluster.Node {
	f.T.Helper()
	all := map[string]string{
		"process.roles": "controller", "node.id": "100",
		"listeners": "CONTROLLER://c:9093", "controller.quorum.bootstrap.servers": "c:9093",
		"offsets.topic.replication.factor": "1",
	}
	maps.Copy(all, props)
	return f.open("c", fs, all)
}

// broker starts a node with only the broker role.
func (f *cluster) broker(id int, fs vfs.FS, props map[string]string) *memcluster.Node {
	f.T.Helper()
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

func (f *cluster) open(host string, fs vfs.FS, props map[string]string) *memcluster.Node {
	f.T.Helper()
	n, err := f.try(host, fs, props)
	if err != nil {
		f.T.Fatal(err)
	}
	return n
}

// try is like open but returns the error if the node does not start.
func (f *cluster) try(host string, fs vfs.FS, props map[string]string) (*memcluster.Node, error) {
	n := f.add(host, props)
	n.FS = fs
	return n, n.Open()
}

// add adds a node whose properties have its ID, its roles and its listeners.
func (f *cluster) add(host string, props map[string]string) *memcluster.Node {
	id, err := strconv.Atoi(props["node.id"])
	must(f.T, err)
	n := f.Add(int32(id), memcluster.Custom)
	n.Host = host
	n.Props = props
	return n
}

// isr waits until a broker reports the given ISR for a topic's partition 0.
func (f *cluster) isr(c client, topic string, want ...int32) {
	f.T.Helper()
	req := kmsg.NewPtrMetadataRequest()
	mt := kmsg.NewMetadataRequestTopic()
	mt.Topic = &topic
	req.Topics = append(req.Topics, mt)
	wait.For(f.T, "the ISR of "+topic, func() error {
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

func (f *cluster) create(c client, topic string, replicas ...int32) {
	f.T.Helper()
	req := kmsg.NewPtrCreateTopicsRequest()
	t := kmsg.NewCreateTopicsRequestTopic()
	t.Topic = topic
	t.NumPartitions = -1
	t.ReplicationFactor = -1
	t.ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Partition: 0, Replicas: replicas}}
	req.Topics = append(req.Topics, t)
	req.TimeoutMillis = 20000
	if err := kerr.ErrorForCode(do[*kmsg.CreateTopicsResponse](c, req, 7).Topics[0].ErrorCode); err != nil {
		f.T.Fatalf("creating %s: %v", topic, err)
	}
}

// put produces a batch, retrying until the broker has become the leader.
func (f *cluster) put(c client, topic string, values ...string) {
	f.T.Helper()
	wait.For(f.T, "a write to "+topic, func() error {
		return kerr.ErrorForCode(c.produce(topic, -1, build(plain(), values...)).ErrorCode)
	})
}

// A broker-only node gets all its metadata through the controller listener, and a dedicated
// controller serves no clients.
func TestBrokersAndControllerInProcessesOfTheirOwn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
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
		f.Stop(two)
		f.isr(c1, "t", 1)
		f.put(c1, "t", "alone")
		f.broker(2, disks[2], nil)
		c2 = f.dial("b2:9092")
		f.isr(c2, "t", 1, 2)

		// The controller restarts in a new epoch. Clients are served meanwhile.
		f.Stop(ctl)
		f.put(c1, "t", "without controller")
		f.controller(disks[0], nil)
		f.create(c1, "u", 2, 1)
		f.isr(c2, "u", 1, 2)
		f.put(c2, "u", "after")

		f.Stop(one)
		f.isr(c2, "t", 2)
		got := do[*kmsg.FetchResponse](c2, fetchRequest("t", [16]byte{}, 0), 12).Topics[0].Partitions[0]
		if v := values(t, got.RecordBatches, 0); !slices.Equal(v, []string{"before", "alone", "without controller"}) {
			t.Fatalf("the other replica has %q", v)
		}
	})
}

// A broker whose metadata offset is below the leader's log start offset fetches a snapshot
// (KIP-630). Brokers also write their own snapshots.
func TestABrokerThatComesLateTakesTheSnapshot(t *testing.T) {
	f := newFleet(t)
	small := map[string]string{"metadata.log.max.record.bytes.between.snapshots": "2000"}
	f.controller(nil, small)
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
	f.Stop(two)
	two = f.broker(2, late, nil) // loads its local copy
	if got := two.Image().NumTopics(); got != 50 {
		t.Fatalf("after its restart the late broker knows %d topics", got)
	}
}
