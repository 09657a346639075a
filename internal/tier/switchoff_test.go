package tier_test

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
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
		elapse(time.Minute)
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
		elapse(time.Minute)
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
		wait.Until(u.T, "the deletion of the objects", func() bool { return len(u.Store.Keys("")) == 0 })
	})
}
