package tier_test

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

const replicaDir = memcluster.DataDir + "/t-0/"

// segmentFiles returns the sorted paths and the total size of a node's segments of t-0.
func segmentFiles(t *testing.T, n *memcluster.Node) (paths []string, size int64) {
	t.Helper()
	names, err := vfs.Names(n.Disk, replicaDir)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		info, err := n.Disk.Stat(replicaDir + name)
		if err == nil && strings.HasSuffix(name, ".log") {
			paths = append(paths, replicaDir+name)
			size += info.Size()
		}
	}
	slices.Sort(paths)
	return paths, size
}

// keptLocally returns the configs of a tiered topic that deletes nothing from the disk.
func keptLocally() tiertest.Props {
	configs := tiertest.Tiered()
	delete(configs, "local.retention.bytes")
	return configs
}

// awaitUploadsTo waits until the records of t-0 are uploaded at least up to an offset, and returns the
// first one that is not.
func awaitUploadsTo(c *tiertest.Cluster, offset int64) int64 {
	wait.Until(c.T, "the uploads", func() bool { return c.Offset("t", 0, tiertest.LatestTiered) >= offset })
	return c.Offset("t", 0, tiertest.LatestTiered) + 1
}

// moveTo makes a node the only replica of t-0.
func moveTo(c *tiertest.Cluster, n *memcluster.Node) { assign(c, n) }

// assign gives t-0 other replicas, of which the first must become the leader.
func assign(c *tiertest.Cluster, n *memcluster.Node, followers ...*memcluster.Node) {
	ids := []int32{n.ID}
	for _, f := range followers {
		ids = append(ids, f.ID)
	}
	var req kadm.AlterPartitionAssignmentsReq
	req.Assign("t", 0, ids)
	resp, err := c.Admin().AlterPartitionAssignments(c.Context(), req)
	if err != nil || resp.Error() != nil {
		c.T.Fatal(err, resp.Error())
	}
	wait.Until(c.T, "the move", func() bool {
		topic, _ := n.Image().Topic("t")
		p, _ := topic.Partition(0)
		return fmt.Sprint(p.Replicas) == fmt.Sprint(ids) && int32(p.Leader) == n.ID
	})
}

func TestANewReplicaCopiesOnlyTheTail(t *testing.T) {
	const records = 400
	for name, configs := range map[string]tiertest.Props{"remote": tiertest.Tiered(), "also local": keptLocally()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := tiertest.Start(t, 1, tiertest.Props{"ottla.rebalance.enable": "false"})
				c.CreateTopic("t", 1, configs)
				c.Produce("t", 0, 0, records)
				awaitUploadsTo(c, records*95/100)
				joined := c.Join()
				plan := []admin.Move{{Topic: "t", From: []int32{1}, To: []int32{joined.ID}}}
				planned, err := admin.New(c.Client(), admin.Options{}).MeasureMoves(c.Context(), plan)
				if err != nil || planned.Remote < 9*planned.Copied {
					t.Errorf("the plan has %+v, %v; want nine tenths to stay in the store", planned, err)
				}
				up := c.Store.Down() // a replica needs only its leader
				moveTo(c, joined)
				_, size := segmentFiles(t, joined)
				t.Logf("copied %d of %d bytes", size, planned.Copied+planned.Remote)
				if size != planned.Copied || size > int64(records*len(tiertest.Value(0))/10) {
					t.Errorf("the new replica has copied %d bytes, want the planned %d and under a tenth of all",
						size, planned.Copied)
				}
				up()
				c.Produce("t", 0, records, 2*records)
				awaitUploadsTo(c, records+1)
				c.Expect("t", 0, 0, 2*records)
			})
		})
	}
}

// The producer's last batch is in the store, so the new leader knows the producer only from its seed.
func TestANewReplicaKnowsTheProducers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := tiertest.Start(t, 1, tiertest.Props{"ottla.rebalance.enable": "false"})
		c.CreateTopic("t", 1, tiertest.Tiered())
		early := c.Client()
		if err := early.ProduceSync(c.Context(), &kgo.Record{Topic: "t"}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		id, _, _ := early.ProducerID(c.Context())
		c.Produce("t", 0, 1, 100)
		awaitUploadsTo(c, 50)
		joined := c.Join()
		moveTo(c, joined)
		joined.Kill()
		c.Start(joined)
		// The client may ask the other node for the leader, and that node can learn of the election last.
		var described kadm.DescribedProducersTopics
		client := c.Admin()
		wait.For(t, "a response of the new leader", func() (err error) {
			described, err = client.DescribeProducers(c.Context(), kadm.TopicsSet{"t": {0: {}}})
			return cmp.Or(err, described["t"].Partitions[0].Err)
		})
		if _, known := described["t"].Partitions[0].ActiveProducers[id]; !known {
			t.Errorf("the new leader does not know producer %d: %+v", id, described)
		}
	})
}

func TestAFollowerThatWasAwaySkipsWhatIsRemote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := tiertest.Start(t, 3, nil)
		c.CreateTopic("t", 1, tiertest.Tiered())
		c.Produce("t", 0, 0, 5)
		away := c.Nodes[c.Leader("t", 0).ID%3]
		c.Stop(away)
		c.Produce("t", 0, 5, 200)
		wait.Until(c.T, "local retention", func() bool { return c.Offset("t", 0, tiertest.EarliestLocal) > 100 })
		c.Start(away)
		moveTo(c, away)
		c.Expect("t", 0, 0, 200)
	})
}

// With one replica and a new disk, the leader's log is empty. The uploaded records must not be replaced.
func TestALeaderWithANewDiskContinuesAfterTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := tiertest.Start(t, 1, tiertest.Props{"ottla.rebalance.enable": "false"})
		configs := tiertest.Tiered()
		configs["unclean.leader.election.enable"] = "true"
		c.CreateTopic("t", 1, configs)
		c.Produce("t", 0, 0, 100)
		awaitUploadsTo(c, 50)
		only := c.Join()
		moveTo(c, only)
		uploaded := int(awaitUploadsTo(c, 85))
		only.Kill()
		only.Disk = vfs.NewMem()
		c.Start(only)
		c.Produce("t", 0, uploaded, uploaded+50)
		c.Expect("t", 0, 0, uploaded+50)
	})
}

// The store lacks the newest records, so it does not make an empty replica complete.
func TestATieredPartitionWaitsForDisksThatAreNotMounted(t *testing.T) {
	for _, mounted := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			c := tiertest.Start(t, 1, tiertest.Props{"ottla.rebalance.enable": "false"})
			c.CreateTopic("t", 1, tiertest.Tiered())
			replicas := []*memcluster.Node{c.Join(), c.Join()}
			move := kadm.AlterPartitionAssignmentsReq{"t": {0: {replicas[0].ID, replicas[1].ID}}}
			if _, err := c.Admin().AlterPartitionAssignments(c.Context(), move); err != nil {
				t.Fatal(err)
			}
			bubble.Elapse(time.Minute)
			c.Produce("t", 0, 0, 100)
			bubble.Elapse(time.Minute)
			end := int(awaitUploadsTo(c, 80))
			c.Stop(replicas[0])
			c.Stop(replicas[1])
			own := replicas[1].Disk
			for _, n := range replicas {
				n.Disk = vfs.NewMem()
			}
			c.Start(replicas...)
			bubble.Elapse(time.Minute)

			if mounted {
				c.Stop(replicas[1])
				replicas[1].Disk = own
				c.Start(replicas[1])
				end = 100
			} else {
				a := admin.New(c.Client(), admin.Options{})
				plan, err := a.PlanLoss(c.Context(), model.TopicPartition{Topic: "t"})
				if err == nil {
					_, err = a.AcceptLoss(c.Context(), plan)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			c.Produce("t", 0, end, end+10)
			c.Expect("t", 0, 0, end+10)
		})
	}
}

func TestACorruptSegmentIsRepairedFromTheStore(t *testing.T) {
	damages := map[string]func(disk *vfs.Mem, path string) error{
		"changed bytes": overwrite,
		"deleted file":  func(disk *vfs.Mem, path string) error { return disk.Remove(path) },
	}
	for name, damage := range damages {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testRepair(t, damage) })
		})
	}
}

func testRepair(t *testing.T, damage func(disk *vfs.Mem, path string) error) {
	c := tiertest.Start(t, 1, nil)
	configs := keptLocally()
	configs["unclean.leader.election.enable"] = "true" // would accept the loss at once
	c.CreateTopic("t", 1, configs)
	c.Produce("t", 0, 0, 100)
	awaitUploadsTo(c, 80)
	n := c.Nodes[0]
	c.Stop(n)
	paths, _ := segmentFiles(t, n)
	intact := contents(n, paths[1])
	if err := damage(n.Disk, paths[1]); err != nil {
		t.Fatal(err)
	}
	c.Start(n)
	c.Expect("t", 0, 0, 100)
	wait.Until(c.T, "the repair", func() bool { return contents(n, paths[1]) == intact })
	defer c.Store.Down()()
	c.Expect("t", 0, 0, 100)
}

func TestASegmentThatIsCorruptedInUseIsServedFromTheStore(t *testing.T) {
	withUploads(t, 1, nil, tiertest.Props{"local.retention.bytes": "-2"}, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 100)
		awaitUploadsTo(u.Cluster, 80)
		n := u.Nodes[0]
		u.Stop(n) // only records that this process has not written are checked when they are read
		u.Start(n)
		u.Expect("t", 0, 0, 100)
		path := localSegments(t, n)[1]
		intact := contents(n, path)
		if err := overwrite(n.Disk, path); err != nil {
			t.Fatal(err)
		}
		gets := u.Store.Counts().Gets
		u.Expect("t", 0, 0, 100)
		if u.Store.Counts().Gets == gets {
			t.Error("the consumer's records did not come from the store")
		}
		wait.Until(u.T, "the repair", func() bool { return contents(n, path) == intact })
	})
}

// overwrite corrupts a few bytes in the second batch of a segment.
func overwrite(disk *vfs.Mem, path string) error {
	f, err := disk.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.WriteAt([]byte("corrupt"), 5000)
	return err
}

// contents returns the bytes of a file, or the error of reading it, as text.
func contents(n *memcluster.Node, path string) string {
	data, err := vfs.ReadFile(n.Disk, path, 1<<20)
	return fmt.Sprint(data, err)
}
