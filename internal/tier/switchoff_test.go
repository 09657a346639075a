package tier_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

func switchedOff() tiertest.Props {
	return tiertest.Props{"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}
}

// inSync returns the size of the partition's ISR, as its leader sees it.
func (u uploads) inSync() int {
	topic, _ := u.Leader("t", 0).Image().Topic("t")
	p, _ := topic.Partition(0)
	return len(p.ISR)
}

// hasOffsetZero reports whether a node has the first segment of the partition.
func hasOffsetZero(t *testing.T, n *memcluster.Node) bool {
	paths := localSegments(t, n)
	return len(paths) > 0 && strings.HasSuffix(paths[0], "/00000000000000000000.log")
}

// shortenFollowers replaces the disks of the partition's followers, which then copy only the tail.
func (u uploads) shortenFollowers() (followers []*memcluster.Node) {
	leader := u.Leader("t", 0)
	for _, n := range u.Nodes {
		if n == leader {
			continue
		}
		u.Stop(n)
		n.Disk = vfs.NewMem()
		u.Start(n)
		bubble.Elapse(time.Minute)
		wait.Until(u.T, "the new replica", func() bool { return u.inSync() == len(u.Nodes) })
		if hasOffsetZero(u.T, n) {
			u.T.Fatalf("node %d has copied the whole log", n.ID)
		}
		followers = append(followers, n)
	}
	return followers
}

func TestReplicasWithOnlyTheTailAreRebuiltAfterTheSwitchOff(t *testing.T) {
	configs := tiertest.Props{"local.retention.bytes": "-2", "min.insync.replicas": "2"}
	for name, busy := range map[string]bool{"idle": false, "with writes": true} {
		t.Run(name, func(t *testing.T) {
			withUploads(t, 3, nil, configs, func(t *testing.T, u uploads) {
				end := 100
				u.Produce("t", 0, 0, end)
				awaitUploadsTo(u.Cluster, 80)
				followers := u.shortenFollowers()
				u.configure(switchedOff())
				wait.Until(u.T, "the rebuilt replicas", func() bool {
					if busy {
						u.Produce("t", 0, end, end+1)
						end++
					}
					inSync := u.inSync()
					if inSync < 2 {
						t.Fatal("the ISR has fallen below min.insync.replicas")
					}
					return hasOffsetZero(t, followers[0]) && hasOffsetZero(t, followers[1]) && inSync == 3
				})
				for _, n := range followers {
					moveTo(u.Cluster, n)
					u.Expect("t", 0, 0, end)
				}
			})
		})
	}
}

func TestAReplicaIsNotRebuiltIfWritesNeedIt(t *testing.T) {
	configs := tiertest.Props{"local.retention.bytes": "-2", "min.insync.replicas": "3"}
	withUploads(t, 3, nil, configs, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 100)
		awaitUploadsTo(u.Cluster, 80)
		followers := u.shortenFollowers()
		u.configure(switchedOff())
		bubble.Elapse(time.Minute)
		if u.inSync() != 3 || hasOffsetZero(t, followers[0]) || hasOffsetZero(t, followers[1]) {
			t.Fatal("a replica has left an ISR that needed it")
		}
		u.configure(tiertest.Props{"min.insync.replicas": "2"})
		wait.Until(u.T, "the rebuilt replicas", func() bool {
			return hasOffsetZero(t, followers[0]) && hasOffsetZero(t, followers[1])
		})
	})
}

func TestObjectsAreDeletedAlthoughNoConfigShowsTheSwitchOff(t *testing.T) {
	withUploads(t, 1, nil, nil, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 50)
		u.drained()
		up := u.Store.Down()
		u.configure(switchedOff())
		remove := []kadm.AlterConfig{
			{Op: kadm.DeleteConfig, Name: "remote.log.delete.on.disable"},
			{Op: kadm.DeleteConfig, Name: "remote.storage.enable"},
		}
		resp, err := u.Admin().AlterTopicConfigs(u.Context(), remove, "t")
		if err != nil || resp[0].Err != nil {
			t.Fatal(resp, err)
		}
		u.Stop(u.Nodes[0])
		up()
		u.Start(u.Nodes[0])
		wait.Until(u.T, "the deletion of the objects", func() bool { return len(u.ObjectKeys()) == 0 })
	})
}

// elect makes a replica the leader, and keeps the others.
func (u uploads) elect(leader *memcluster.Node) {
	replicas := []int32{leader.ID}
	for _, n := range u.Nodes {
		if n != leader {
			replicas = append(replicas, n.ID)
		}
	}
	var req kadm.AlterPartitionAssignmentsReq
	req.Assign("t", 0, replicas)
	admin := u.Admin()
	if resp, err := admin.AlterPartitionAssignments(u.Context(), req); err != nil || resp.Error() != nil {
		u.T.Fatal(err, resp.Error())
	}
	wait.Until(u.T, "the election", func() bool {
		_, err := admin.ElectLeaders(u.Context(), kadm.ElectPreferredReplica, kadm.TopicsSet{"t": {0: {}}})
		return err == nil && u.Leader("t", 0) == leader
	})
}

func TestLeaderChangeAfterTieringIsOff(t *testing.T) {
	restartAll := func(u uploads, leader *memcluster.Node) {
		bubble.Elapse(5 * time.Second)
		u.Stop(leader)
		for _, n := range u.Nodes {
			if n != leader {
				n.Kill()
			}
		}
		u.Start(u.Nodes...)
	}
	for name, switchOff := range map[string]func(uploads, *memcluster.Node){
		"clean restart": func(u uploads, leader *memcluster.Node) {
			u.configure(switchedOff())
			u.Stop(leader)
			u.Expect("t", 0, 0, 100)
			u.Start(leader)
		},
		"the leader misses the switch": func(u uploads, leader *memcluster.Node) {
			leader.Kill()
			u.configure(switchedOff())
			bubble.Elapse(time.Minute)
			u.Start(leader)
		},
		"all restart": func(u uploads, leader *memcluster.Node) {
			u.configure(switchedOff())
			restartAll(u, leader)
		},
		"no config shows the switch": func(u uploads, leader *memcluster.Node) {
			u.configure(switchedOff())
			u.configure(tiertest.Props{"remote.log.delete.on.disable": "false"})
			restartAll(u, leader)
		},
	} {
		t.Run(name, func(t *testing.T) {
			configs := tiertest.Props{"local.retention.bytes": "-2", "min.insync.replicas": "3"}
			withUploads(t, 3, nil, configs, func(t *testing.T, u uploads) {
				u.Produce("t", 0, 0, 100)
				awaitUploadsTo(u.Cluster, 80)
				leader := u.Leader("t", 0)
				u.elect(leader)
				followers := u.shortenFollowers()
				switchOff(u, leader)
				bubble.Elapse(30 * time.Second)
				u.elect(followers[0])
				u.Expect("t", 0, 0, 100)

				u.elect(leader)
				u.configure(tiertest.Props{"min.insync.replicas": "2"})
				wait.Until(t, "the end of the switch", func() bool {
					return len(u.objects(".log")) == 0 && u.inSync() == 3
				})
				u.elect(followers[1])
				u.Expect("t", 0, 0, 100)
			})
		})
	}
}

func TestASwitchOffThatWaitsIsReportedAndCanBeUndone(t *testing.T) {
	suite.Bulk(t)
	configs := tiertest.Props{"local.retention.bytes": "-2", "min.insync.replicas": "3"}
	withUploads(t, 3, nil, configs, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 100)
		awaitUploadsTo(u.Cluster, 80)
		followers := u.shortenFollowers()
		u.configure(switchedOff())
		u.elect(followers[0])
		bubble.Elapse(16 * time.Minute)
		if u.gauge("ottla_node_conditions", "uploads_stalled") != 1 {
			t.Error("there is no condition")
		}
		if p := u.backup(); p.TieredBytes == 0 {
			t.Errorf("%+v lacks the records that the leader has only in the store", p)
		}
		u.configure(tiertest.Tiered())
		u.Produce("t", 0, 100, 150)
		u.dropLocalCopies()
		u.Expect("t", 0, 0, 150)
	})
}

func TestDeleteOnDisableAloneChangesNothing(t *testing.T) {
	withUploads(t, 1, nil, nil, func(t *testing.T, u uploads) {
		u.status()
		u.CreateTopic("plain", 1, tiertest.Props{"remote.log.delete.on.disable": "true", "retention.ms": "5000"})
		u.Produce("plain", 0, 0, 10)
		wait.Until(t, "retention", func() bool { return u.Offset("plain", 0, tiertest.Earliest) == 10 })
	})
}

func TestTheStoreStaysWhileItIsNeededButItsEncryptionMayChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := tiertest.New(t, 3, nil)
		delete(c.Defaults, "ottla.tier.url")
		delete(c.Defaults, "remote.log.storage.system.enable")
		c.Start(c.Nodes...)
		u := uploads{c, c.Client()}
		set := func(name, value, wantError string) {
			t.Helper()
			resp, err := c.Admin().AlterBrokerConfigs(c.Context(), []kadm.AlterConfig{{Name: name, Value: &value}})
			if err != nil || (resp[0].Err == nil) != (wantError == "") ||
				!strings.Contains(resp[0].ErrMessage, wantError) {
				t.Fatalf("%s=%s: %+v, %v", name, value, resp, err)
			}
		}
		set("ottla.tier.url", "s3://tier", "")
		c.CreateTopic("t", 1, keptLocally())
		set("ottla.tier.sse.kms.key.id", "key", "aws:kms")
		set("ottla.tier.sse.algorithm", "aws:kms", "")
		u.Produce("t", 0, 0, 100)
		awaitUploadsTo(c, 80)
		u.shortenFollowers()
		u.configure(tiertest.Props{"min.insync.replicas": "3"})
		u.configure(switchedOff())
		set("ottla.tier.url", "", "not all replicas")
		u.deleteRecords(100)
		set("ottla.tier.url", "", "")
	})
}
