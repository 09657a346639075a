package node_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// wantStartError checks that a node failed to start with an error that contains all the given
// substrings.
func wantStartError(t *testing.T, err error, says ...string) {
	t.Helper()
	if err == nil {
		t.Fatal("it starts")
	}
	for _, text := range says {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("the message is %q, without %q", err, text)
		}
	}
}

// As in Kafka, a broker with the ID of a live broker is rejected, and gives up after
// initial.broker.registration.timeout.ms. The first broker is unaffected.
func TestABrokerWithADuplicateNodeIDIsRejected(t *testing.T) {
	suite.Bulk(t)
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.controller(nil, nil)
		one := f.broker(1, nil, nil)
		c := f.dial("b1:9092")
		f.create(c, "t", 1)
		f.put(c, "t", "before")
		started := time.Now()
		_, err := f.try("twin", nil, brokerAlone("twin", 1))
		wantStartError(t, err, "registering broker 1", "DUPLICATE_BROKER_REGISTRATION")
		if d := time.Since(started); d < 50*time.Second || d > 70*time.Second {
			t.Errorf("it gave up after %v", d)
		}
		f.put(c, "t", "after")
		if got := leaderOf(one, "t"); got != 1 {
			t.Errorf("the first broker's partition is led by %d", got)
		}
	})
}

// A broker whose log directory belongs to another cluster cannot join this one.
func TestABrokerOfAnotherClusterIsRejected(t *testing.T) {
	other := newFleet(t)
	other.Seed = 1 // so that the cluster IDs differ
	other.controller(nil, nil)
	disk := vfs.NewMem()
	theirs := other.broker(2, disk, nil)
	theirID := theirs.ClusterID().String()
	other.Stop(theirs)

	f := newFleet(t)
	ctl := f.controller(nil, nil)
	_, err := f.try("b2", disk, brokerAlone("b2", 2))
	wantStartError(t, err, "different cluster", "INCONSISTENT_CLUSTER_ID", theirID)
	if n := ctl.Image().NumBrokers(); n != 0 {
		t.Errorf("%d brokers are registered", n)
	}
	// The log directory still works in its own cluster.
	other.broker(2, disk, nil)
}

// A broker that finds no controller reports this and does not wait forever.
func TestABrokerWithoutControllersGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		disk := vfs.NewMem()
		ctl := f.controller(nil, nil)
		f.Stop(f.broker(1, disk, nil))
		f.Stop(ctl)
		started := time.Now()
		_, err := f.try("b1", disk, brokerAlone("b1", 1))
		wantStartError(t, err, "registering broker 1", "no leader of the quorum is known")
		if d := time.Since(started); d < 50*time.Second || d > 70*time.Second {
			t.Errorf("it gave up after %v", d)
		}
	})
}

// A controller of controller.quorum.voters whose disk belongs to another cluster does not start.
func TestAControllerOfAnotherClusterIsRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		theirs := memcluster.New(t, 3, nil)
		theirs.Seed = 1 // so that the cluster IDs differ
		theirs.Start(theirs.Nodes...)
		c := newCluster(t, 3, nil)
		m := c.Nodes[1]
		m.Kill()
		own := m.Disk
		m.Disk = theirs.Nodes[1].Disk.CrashClone(nil)
		wantStartError(t, m.Open(), "cluster", theirs.Nodes[0].ClusterID().String(), c.Nodes[0].ClusterID().String())
		m.Disk = own
		c.Start(m)
		c.voterIs(c.Nodes[0], "[1 2 3]", "[]")
	})
}

// With two of three nodes down, reads continue, while acks=all writes and metadata changes fail
// with retriable errors. Nothing is lost once a second node is back.
func TestReadsContinueWithoutAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.replicated("r", "min.insync.replicas", "2")
		for i := range 5 {
			c.produceAll("r", fmt.Sprint(i))
		}
		last := c.Leader("r", 0)
		wait.Until(c.T, "all in sync", func() bool { return len(last.ISR("r", 0)) == 3 })
		var lost []*memcluster.Node
		for _, m := range c.Nodes {
			if m != last {
				m.Kill()
				lost = append(lost, m)
			}
		}
		time.Sleep(time.Minute)
		cl := clientOf(last)
		fetch := func(offset int64) kmsg.FetchResponseTopicPartition {
			return do[*kmsg.FetchResponse](cl, fetchRequest("r", [16]byte{}, offset), 12).Topics[0].Partitions[0]
		}
		if got := values(t, fetch(0).RecordBatches, 0); !slices.Equal(got, []string{"0", "1", "2", "3", "4"}) {
			t.Errorf("without a majority %v is read", got)
		}
		// The node cannot know that the others are down and have not replaced it. A consumer that has
		// read everything must therefore look for another leader.
		if code := fetch(5).ErrorCode; code != kerr.NotLeaderForPartition.Code {
			t.Errorf("a fetch at the end of the log: error %d", code)
		}
		retriable := func(what string, code int16) {
			t.Helper()
			if err := kerr.ErrorForCode(code); !kerr.IsRetriable(err) {
				t.Errorf("%s: %v", what, err)
			}
		}
		started := time.Now()
		retriable("a write with acks=all", cl.produce("r", -1, build(plain(), "lost?")).ErrorCode)
		create := kmsg.NewPtrCreateTopicsRequest()
		topic := kmsg.NewCreateTopicsRequestTopic()
		topic.Topic = "new"
		topic.NumPartitions = 1
		topic.ReplicationFactor = 1
		create.Topics = append(create.Topics, topic)
		create.TimeoutMillis = 5000
		retriable("a new topic", do[*kmsg.CreateTopicsResponse](cl, create, 7).Topics[0].ErrorCode)
		if d := time.Since(started); d > 2*time.Minute {
			t.Errorf("the errors took %v", d)
		}
		c.Start(lost[0])
		c.produceAll("r", "5")
		got := c.readFromLeader("r")
		if len(got) < 6 || !slices.Equal(got[:5], []string{"0", "1", "2", "3", "4"}) || got[len(got)-1] != "5" {
			t.Errorf("with a majority again %v is read", got)
		}
		c.Start(lost[1])
		wait.Until(c.T, "all in sync again", func() bool { return len(lost[1].ISR("r", 0)) == 3 })
	})
}

// A broker that restarts with an empty disk, or an older copy of its disk, catches up from the
// other replicas before it rejoins the ISR.
func TestABrokerWithAnEmptyOrAnOldDiskLosesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.controller(nil, nil)
		first := vfs.NewMem()
		one := f.broker(1, first, nil)
		f.broker(2, nil, nil)
		two := f.dial("b2:9092")
		f.create(two, "t", 1, 2)
		var want []string
		put := func(c client) {
			t.Helper()
			want = append(want, fmt.Sprint("record ", len(want)))
			f.put(c, "t", want[len(want)-1])
		}
		inSync := func() {
			t.Helper()
			f.isr(two, "t", 1, 2)
		}
		inSync()
		put(f.dial("b1:9092"))
		f.Stop(one)
		old := first.CrashClone(nil) // a consistent copy, taken after a clean shutdown
		one = f.broker(1, first, nil)
		inSync()
		put(two)
		for what, disk := range map[string]*vfs.Mem{"an old disk": old, "an empty disk": vfs.NewMem()} {
			f.Stop(one)
			put(two)
			one = f.broker(1, disk, nil)
			inSync()
			put(two)
			f.electFirst(two, one, "t") // so that the fetch below reads broker 1's log
			c := f.dial("b1:9092")
			put(c)
			got := do[*kmsg.FetchResponse](c, fetchRequest("t", [16]byte{}, 0), 12).Topics[0].Partitions[0]
			if v := values(t, got.RecordBatches, 0); !slices.Equal(v, want) {
				t.Fatalf("%s: the log has %q, want %q", what, v, want)
			}
		}
	})
}

// electFirst triggers preferred leader elections until broker 1 leads the topic.
func (f *cluster) electFirst(c client, one *memcluster.Node, topic string) {
	f.T.Helper()
	req := kmsg.NewPtrElectLeadersRequest()
	req.SetVersion(2)
	req.TimeoutMillis = 10_000
	wait.Until(f.T, "broker 1 to lead", func() bool {
		if leaderOf(one, topic) == 1 {
			return true
		}
		do[*kmsg.ElectLeadersResponse](c, req, 2)
		return false
	})
}

// Acknowledged records are on every replica's disk. If all nodes lose power and one disk is lost
// too, the others therefore still have all records. The last leader must not be elected with its
// empty disk.
func TestPowerFailsEverywhereAndADiskIsLost(t *testing.T) {
	for lost := range 3 {
		synctest.Test(t, func(t *testing.T) {
			f := fleetOf(t, 3, map[string]string{"offsets.topic.replication.factor": "1"})
			f.Start(f.Nodes...)
			topics := map[string][]int32{"one": {1, 2, 3}, "two": {2, 3, 1}, "three": {3, 1, 2}}
			put := func(topic, value string) {
				f.isr(f.dial("n1:9092"), topic, 1, 2, 3)
				f.put(f.dial(fmt.Sprintf("n%d:9092", leaderOf(f.Nodes[0], topic))), topic, value)
			}
			for topic, replicas := range topics {
				f.create(f.dial("n1:9092"), topic, replicas...)
				put(topic, "before")
			}
			for _, n := range f.Nodes {
				n.Disconnect() // all at once, so that none reacts to the failure of another
			}
			for _, n := range f.Nodes {
				n.Kill()
			}
			f.Nodes[lost].Disk = vfs.NewMem()
			f.Start(f.Nodes...)
			for topic := range topics {
				put(topic, "after")
				c := f.dial(fmt.Sprintf("n%d:9092", leaderOf(f.Nodes[0], topic)))
				got := do[*kmsg.FetchResponse](c, fetchRequest(topic, [16]byte{}, 0), 12).Topics[0].Partitions[0]
				if v := values(t, got.RecordBatches, 0); !slices.Equal(v, []string{"before", "after"}) {
					t.Errorf("node %d has lost its disk: %s has %q", lost+1, topic, v)
				}
			}
		})
	}
}
