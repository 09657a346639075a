package undelete_test

import (
	"maps"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/trash"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

// cluster is a cluster without an object store.
type cluster struct {
	*tiertest.Cluster

	client *kgo.Client
	admin  *kadm.Client
}

// run runs a test against a new cluster, in fake time.
func run(t *testing.T, nodes int, props tiertest.Props, test func(*testing.T, cluster)) {
	t.Helper()
	all := tiertest.Props{
		"ottla.tier.url":                   "",
		"remote.log.storage.system.enable": "false",
		"auto.create.topics.enable":        "false",
	}
	maps.Copy(all, props)
	synctest.Test(t, func(t *testing.T) {
		c := cluster{Cluster: tiertest.Start(t, nodes, all)}
		c.client = c.Client()
		c.admin = kadm.NewClient(c.client)
		test(t, c)
	})
}

// remove deletes a topic with Kafka's request, and waits until all running nodes have applied that.
func (c cluster) remove(topic string) {
	c.T.Helper()
	if _, err := c.admin.DeleteTopic(c.Context(), topic); err != nil {
		c.T.Fatalf("deleting %s: %v", topic, err)
	}
	for _, n := range c.Nodes {
		wait.Until(c.T, "the deletion", func() bool {
			if n.Node == nil {
				return true
			}
			_, exists := n.Image().Topic(topic)
			return !exists
		})
	}
}

func (c cluster) tryUndelete(req trash.UndeleteRequest) (trash.UndeleteResponse, error) {
	return operation.Call[trash.UndeleteResponse](c.Context(), c.Client(), trash.UndeleteOperation, req)
}

func (c cluster) undelete(req trash.UndeleteRequest) trash.UndeleteResponse {
	c.T.Helper()
	resp, err := c.tryUndelete(req)
	if err != nil {
		c.T.Fatalf("undeleting %+v: %v", req, err)
	}
	return resp
}

// rejects checks that an undeletion fails with a message that contains want.
func (c cluster) rejects(req trash.UndeleteRequest, want string) {
	c.T.Helper()
	if _, err := c.tryUndelete(req); err == nil || !strings.Contains(err.Error(), want) {
		c.T.Fatalf("undeleting %+v: %v, want an error with %q", req, err, want)
	}
}

func (c cluster) deleted() []trash.Deleted {
	c.T.Helper()
	resp, err := operation.Call[trash.ListResponse](c.Context(), c.Client(), trash.ListOperation, trash.ListRequest{})
	if err != nil {
		c.T.Fatal(err)
	}
	return resp.Topics
}

func (c cluster) commit(group, topic string, offset int64) {
	c.T.Helper()
	offsets := kadm.Offsets{}
	offsets.AddOffset(topic, 0, offset, -1)
	wait.Until(c.T, "the commit", func() bool { return c.Admin().CommitAllOffsets(c.Context(), group, offsets) == nil })
}

// committed returns a group's offset in partition 0 of a topic, or -1.
func (c cluster) committed(group, topic string) int64 {
	c.T.Helper()
	var offsets kadm.OffsetResponses
	wait.Until(c.T, "the group's offsets", func() bool {
		var err error
		offsets, err = c.admin.FetchOffsets(c.Context(), group)
		return err == nil
	})
	if o, ok := offsets.Lookup(topic, 0); ok {
		return o.At
	}
	return -1
}

func (c cluster) expectCommitted(group, topic string, want int64) {
	c.T.Helper()
	if got := c.committed(group, topic); got != want {
		c.T.Fatalf("group %s has offset %d in %s, want %d", group, got, topic, want)
	}
}

// dirs returns the paths of a node's directories that belong to a topic name, in any state.
func (c cluster) dirs(n *memcluster.Node, topic string) (paths []string) {
	c.T.Helper()
	names, err := vfs.Names(n.Disk, memcluster.DataDir)
	if err != nil {
		c.T.Fatal(err)
	}
	for _, name := range names {
		if strings.HasPrefix(name, topic+"-") {
			paths = append(paths, filepath.Join(memcluster.DataDir, name))
		}
	}
	return paths
}

// wipe removes a topic's directories from a node's disk, as an operator might.
func (c cluster) wipe(n *memcluster.Node, topic string) {
	c.T.Helper()
	for _, path := range c.dirs(n, topic) {
		if err := n.Disk.RemoveAll(path); err != nil {
			c.T.Fatal(err)
		}
	}
}

func (c cluster) awaitErased(topic string) {
	c.T.Helper()
	for _, n := range c.Nodes {
		wait.Until(c.T, "the erasure of "+topic, func() bool { return len(c.dirs(n, topic)) == 0 })
	}
}

// awaitISR waits until partition 0 of a topic has n replicas in sync.
func (c cluster) awaitISR(topic string, n int) {
	c.T.Helper()
	wait.Until(c.T, "the ISR of "+topic, func() bool {
		t, ok := c.Running().Image().Topic(topic)
		if !ok {
			return false
		}
		p, _ := t.Partition(0)
		return len(p.ISR) == n
	})
}

// tick lets a second of fake time pass.
func (c cluster) tick() { time.Sleep(time.Second) }

// powerFailure kills all nodes and starts them again.
func (c cluster) powerFailure() {
	c.T.Helper()
	for _, n := range c.Nodes {
		n.Kill()
	}
	c.Start(c.Nodes...)
}

// preferLeader makes the preferred replica of partition 0, which is on n, the leader.
func (c cluster) preferLeader(topic string, n *memcluster.Node) {
	c.T.Helper()
	if _, err := c.Admin().ElectLeaders(c.Context(), kadm.ElectPreferredReplica, nil); err != nil {
		c.T.Fatal(err)
	}
	wait.Until(c.T, "the preferred leader", func() bool { return c.Leader(topic, 0) == n })
	// All nodes get time to learn of it. With stale metadata, a consumer would retry without letting fake time pass.
	c.tick()
}
