package node_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// diskBed is a dedicated controller and brokers that each have a replica of the topic "t", with the record "before".
type diskBed struct {
	*memcluster.Cluster
	brokers []*memcluster.Node
}

func newDiskBed(t *testing.T, brokers int) diskBed {
	c := diskBed{Cluster: memcluster.New(t, 0, memcluster.Props{
		"default.replication.factor":       fmt.Sprint(brokers),
		"min.insync.replicas":              fmt.Sprint(brokers),
		"offsets.topic.replication.factor": "1",
		"offsets.topic.num.partitions":     "1",
	})}
	for i := range brokers {
		c.brokers = append(c.brokers, c.Add(int32(i+1), memcluster.Broker))
	}
	c.Add(9, memcluster.Controller)
	c.Props["controller.quorum.voters"] = c.Voters()
	c.Start(c.Nodes...)
	c.CreateTopic("t", 1, nil)
	c.put("before")
	return c
}

func (c diskBed) put(value string) {
	c.T.Helper()
	producer := c.Client(kgo.DefaultProduceTopic("t"))
	defer producer.Close()
	must(c.T, producer.ProduceSync(c.Context(), kgo.StringRecord(value)).FirstErr())
}

// restartWith restarts all brokers with other disks, and returns their former ones.
func (c diskBed) restartWith(disks ...*vfs.Mem) (former []*vfs.Mem) {
	c.Stop(c.brokers...)
	for i, n := range c.brokers {
		former = append(former, n.Disk)
		n.Disk = disks[i]
	}
	c.Start(c.brokers...)
	return former
}

func (c diskBed) expectOffline() {
	c.T.Helper()
	time.Sleep(time.Minute)
	if leader := c.brokers[0].LeaderOf("t", 0); leader != model.NoNode {
		c.T.Fatalf("broker %d leads without all records", leader)
	}
}

// expect writes the record "after", and checks all records of the topic.
func (c diskBed) expect(want ...string) {
	c.T.Helper()
	c.put("after")
	consumer := c.Client(kgo.ConsumeTopics("t"))
	defer consumer.Close()
	var got []string
	for !slices.Contains(got, "after") {
		fetches := consumer.PollFetches(c.Context())
		must(c.T, fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
	}
	if !slices.Equal(got, want) {
		c.T.Errorf("the topic has %q, want %q", got, want)
	}
}

func (c diskBed) acceptLoss() {
	c.T.Helper()
	a := admin.New(c.Client(), admin.Options{})
	var plan *admin.Loss
	var err error
	// The broker that responds may not have learned yet that another broker has just started.
	wait.Until(c.T, "a plan that includes all replicas", func() bool {
		plan, err = a.PlanLoss(c.Context(), model.TopicPartition{Topic: "t"})
		return err == nil && len(plan.Unavailable) == 0
	})
	_, err = a.AcceptLoss(c.Context(), plan)
	must(c.T, err)
}

func (c diskBed) diagnosis() string {
	c.T.Helper()
	doctor := admin.New(c.Client(), admin.Options{})
	cluster, err := doctor.InspectCluster(c.Context())
	must(c.T, err)
	problems, _ := health.Diagnose(c.Context(), doctor, cluster, time.Millisecond) // some checks need the offline partitions
	return fmt.Sprint(problems)
}

func TestPartitionsWaitForDisksThatAreNotMounted(t *testing.T) {
	for _, replicas := range []int{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			c := newDiskBed(t, replicas)
			disks := c.restartWith(vfs.NewMem(), vfs.NewMem())
			c.expectOffline()
			c.restartWith(disks...)
			c.expect("before", "after")
		})
	}
}

// newLaggingBed returns three stopped brokers, of which the first lacks the record "missed". The last one led last.
func newLaggingBed(t *testing.T) (c diskBed, older *vfs.Mem) {
	c = newDiskBed(t, 3)
	two := []kadm.AlterConfig{{Name: "min.insync.replicas", Value: new("2")}}
	_, err := c.Admin().AlterTopicConfigs(c.Context(), two, "t")
	must(t, err)

	// The second broker runs without its disk once, which leaves a log under the mount point.
	n := c.brokers[1]
	own := n.Disk
	older = vfs.NewMem()
	c.restartOne(n, older)
	c.restartOne(n, own)

	c.Stop(c.brokers[0])
	c.put("missed")
	c.Stop(c.brokers[1])
	c.Stop(c.brokers[2])
	return c, older
}

// restartOne restarts a broker with a disk, and gives it time to catch up.
func (c diskBed) restartOne(n *memcluster.Node, disk *vfs.Mem) {
	c.Stop(n)
	n.Disk = disk
	c.Start(n)
	time.Sleep(20 * time.Second)
}

func TestALaggingReplicaWaitsForTheDisksOfTheOthers(t *testing.T) {
	for name, end := range map[string]func(c diskBed, disks []*vfs.Mem){
		"the last leader's returns": func(c diskBed, disks []*vfs.Mem) {
			c.restartOne(c.brokers[2], disks[2])
			c.expect("before", "missed", "after")
		},
		"its follower's returns": func(c diskBed, disks []*vfs.Mem) {
			c.restartOne(c.brokers[1], disks[1])
			c.expect("before", "missed", "after")
		},
		"the loss is accepted": func(c diskBed, _ []*vfs.Mem) {
			c.acceptLoss()
			c.expect("before", "after")
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, older := newLaggingBed(t)
				var disks []*vfs.Mem
				for i, other := range []*vfs.Mem{vfs.NewMem(), older, vfs.NewMem()} {
					disks = append(disks, c.brokers[i].Disk)
					c.brokers[i].Disk = other
					c.Start(c.brokers[i])
				}
				c.restartOne(c.brokers[0], disks[0])
				c.expectOffline()
				if got := c.diagnosis(); !strings.Contains(got, "has an eligible leader replica of 1 offline") {
					t.Errorf("the doctor finds %s", got)
				}
				end(c, disks)
			})
		})
	}
}

// Only one of each broker's two disks is missing, and the last leader's never returns.
func TestAReplicaLeadsWhenOneOfItsBrokersDisksReturns(t *testing.T) {
	for _, moved := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := newDiskBed(t, 2)
			follower := c.brokers[0]
			restart := func(logDirs string) {
				c.Stop(follower)
				follower.Props["log.dirs"] = logDirs
				c.Start(follower)
			}
			restart("/data,/second")
			c.put("both")
			c.Stop(follower)
			c.Stop(c.brokers[1])
			c.brokers[1].Disk = vfs.NewMem()
			c.Start(c.brokers[1])

			follower.Props["log.dirs"] = "/empty,/second"
			if moved { // the controller has not learned of a move to the disk that is missing
				must(t, follower.Disk.Rename("/data/t-0", "/second/t-0"))
				must(t, follower.Disk.Remove("/data/.ottla_durable"))
				follower.Props["log.dirs"] = "/data,/empty"
			}
			c.Start(follower)
			c.expectOffline()
			restart("/data,/second")
			if moved { // no directory ID identifies the log, so it takes a decision
				c.acceptLoss()
			}
			c.expect("before", "both", "after")
		})
	}
}

func TestReplicasWithNewDisksStartEmptyOnceTheLossIsAccepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskBed(t, 2)
		c.restartWith(vfs.NewMem(), vfs.NewMem())
		c.expectOffline()
		unclean := []kadm.AlterConfig{{Name: "unclean.leader.election.enable", Value: new("true")}}
		_, err := c.Admin().AlterTopicConfigs(c.Context(), unclean, "t")
		must(t, err)
		c.expect("after")
	})
}

func TestTheOnlyReplicaStartsEmptyOnceTheLossOfItsDiskIsAccepted(t *testing.T) {
	byCommand := func(c diskBed) {
		a := admin.New(c.Client(), admin.Options{})
		parts, err := a.AwaitingDirs(c.Context(), 1)
		must(c.T, err)
		for _, tp := range parts {
			plan, err := a.PlanLoss(c.Context(), tp)
			must(c.T, err)
			_, err = a.AcceptLoss(c.Context(), plan)
			must(c.T, err)
		}
	}
	byConfig := func(c diskBed) {
		unclean := []kadm.AlterConfig{{Name: "unclean.leader.election.enable", Value: new("true")}}
		_, err := c.Admin().AlterBrokerConfigs(c.Context(), unclean)
		must(c.T, err)
	}
	for name, accept := range map[string]func(diskBed){"command": byCommand, "config": byConfig} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newDiskBed(t, 1)
				commit := func() {
					var offsets kadm.Offsets
					offsets.AddOffset("t", 0, 1, -1)
					must(t, c.Admin().CommitAllOffsets(c.Context(), "g", offsets))
				}
				commit()
				c.restartWith(vfs.NewMem())
				c.expectOffline()
				const advice = "`ottla topic accept-loss --broker 1`"
				got := c.diagnosis()
				if !strings.Contains(got, "2 offline partitions") || !strings.Contains(got, advice) {
					t.Errorf("the doctor finds %s", got)
				}

				accept(c)
				c.expect("after")
				commit()
				if got := c.diagnosis(); strings.Contains(got, "accept-loss") {
					t.Errorf("the doctor still finds %s", got)
				}
			})
		})
	}
}

// The disk loses a synced write together with the record of it, so only the other replica can show the loss.
func TestAReplicaTakesOverFromADiskThatDroppedItsLastSyncedWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskBed(t, 2)
		first := c.Leader("t", 0)
		older := first.Disk.CrashClone(nil)
		c.put("dropped")
		for _, n := range c.brokers {
			n.Disconnect()
		}
		for _, n := range c.brokers {
			n.Kill()
		}
		time.Sleep(time.Minute)
		first.Disk = older
		c.Start(first)
		c.Leader("t", 0)
		c.Start(c.brokers[2-first.ID])
		c.expect("before", "dropped", "after")
	})
}
