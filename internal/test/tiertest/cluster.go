// Package tiertest runs a cluster with an object store in one process, for the tests of tiered storage,
// backup and undelete. Disks, the network and the store are in memory, so a test should run in a
// testing/synctest bubble, where waiting takes no real time.
package tiertest

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memnet"
)

const (
	// StoreURL is the ottla.tier.url under which nodes find Cluster.Store.
	StoreURL = "s3://tier"
	// DataDir is the log directory of every node.
	DataDir = "/data"

	// timeout bounds every wait, in the test's fake time.
	timeout = 5 * time.Minute
	// maxReplicas is the replication factor of a cluster that has as many nodes.
	maxReplicas = 3
)

// Props are broker properties or topic configs.
type Props = map[string]string

// Cluster is a set of nodes on one network, with one object store.
type Cluster struct {
	T     *testing.T
	Net   *memnet.Network
	Store *objstore.Memory
	// Nodes has the node with ID i at index i-1.
	Nodes []*Node

	props  Props
	voters int // the first nodes are also controllers
}

// Node is a member of a Cluster. The embedded node is nil while it is stopped.
type Node struct {
	*node.Node

	ID    int32
	Disk  *vfs.Mem
	Props Props // overrides the cluster's properties at the next start

	cluster *Cluster
	starts  uint64
	dead    *atomic.Bool // this incarnation was killed, so its dials fail
}

// Start starts a cluster of n nodes with tiered storage enabled and short task intervals.
func Start(t *testing.T, n int, props Props) *Cluster {
	t.Helper()
	c := New(t, n, props)
	c.Start(c.Nodes...)
	return c
}

// New is like Start, but starts no node, so that the test can prepare the disks or replace the store.
func New(t *testing.T, n int, props Props) *Cluster {
	c := &Cluster{T: t, Net: memnet.New(), Store: objstore.NewMemory(), props: props, voters: n}
	for range n {
		c.addNode()
	}
	t.Cleanup(func() { c.Stop(c.Nodes...) })
	return c
}

func (c *Cluster) addNode() *Node {
	n := &Node{ID: int32(len(c.Nodes) + 1), Disk: vfs.NewMem(), cluster: c}
	c.Nodes = append(c.Nodes, n)
	return n
}

// Join starts another broker.
func (c *Cluster) Join() *Node {
	c.T.Helper()
	n := c.addNode()
	c.Start(n)
	return n
}

// Start starts nodes concurrently, because forming a quorum needs all of them.
func (c *Cluster) Start(nodes ...*Node) {
	c.T.Helper()
	var wg sync.WaitGroup
	for _, n := range nodes {
		wg.Go(func() {
			if err := n.Open(); err != nil {
				c.T.Errorf("starting node %d: %v", n.ID, err)
			}
		})
	}
	wg.Wait()
	if c.T.Failed() {
		c.T.FailNow()
	}
}

// Stop shuts nodes down cleanly and concurrently.
func (c *Cluster) Stop(nodes ...*Node) {
	var wg sync.WaitGroup
	for _, n := range nodes {
		if n.Node == nil {
			continue
		}
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), timeout)
			defer cancel()
			if err := n.Close(ctx); err != nil {
				c.T.Errorf("stopping node %d: %v", n.ID, err)
			}
			n.Node = nil
		})
	}
	wg.Wait()
}

// Running returns a node that is running.
func (c *Cluster) Running() *Node {
	return c.Nodes[slices.IndexFunc(c.Nodes, func(n *Node) bool { return n.Node != nil })]
}

// Host returns the node's host name on the cluster's network.
func (n *Node) Host() string { return fmt.Sprintf("n%d", n.ID) }

// Properties returns the contents of the node's properties file.
func (n *Node) Properties() Props {
	c := n.cluster
	var voters []string
	for _, v := range c.Nodes[:c.voters] {
		voters = append(voters, fmt.Sprintf("%d@%s:9093", v.ID, v.Host()))
	}
	replicas := fmt.Sprint(min(c.voters, maxReplicas))
	listener := fmt.Sprintf("PLAINTEXT://%s:9092", n.Host())
	all := config.Default()
	maps.Copy(all, Props{
		"node.id":                   fmt.Sprint(n.ID),
		"log.dirs":                  DataDir,
		"listeners":                 fmt.Sprintf("%s,CONTROLLER://%s:9093", listener, n.Host()),
		"advertised.listeners":      listener,
		"controller.listener.names": "CONTROLLER",
		"controller.quorum.voters":  strings.Join(voters, ","),
		"ottla.http.listener":       "",

		"default.replication.factor":                       replicas,
		"offsets.topic.replication.factor":                 replicas,
		"offsets.topic.num.partitions":                     "3",
		"transaction.state.log.replication.factor":         replicas,
		"transaction.state.log.num.partitions":             "3",
		"share.coordinator.state.topic.replication.factor": replicas,
		"share.coordinator.state.topic.num.partitions":     "3",
		"group.initial.rebalance.delay.ms":                 "0",

		"ottla.tier.url":                      StoreURL,
		"remote.log.storage.system.enable":    "true",
		"remote.log.manager.task.interval.ms": "1000",
		"log.retention.check.interval.ms":     "1000",
		"log.initial.task.delay.ms":           "0",
	})
	if int(n.ID) > c.voters {
		all["process.roles"] = "broker"
		all["listeners"] = listener
	}
	maps.Copy(all, c.props)
	maps.Copy(all, n.Props)
	return all
}

// Open starts the node.
func (n *Node) Open() error {
	c := n.cluster
	settings, _, err := config.Load(n.Properties())
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	n.starts++
	dead := new(atomic.Bool)
	n.dead = dead
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		if dead.Load() {
			return nil, syscall.ENETUNREACH
		}
		return c.Net.Dial(ctx, n.Host(), addr)
	}
	handler := slog.NewTextHandler(c.T.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})
	n.Node, err = node.Open(ctx, node.Config{
		Settings: settings,
		FS:       n.Disk,
		Network:  c.Net,
		Dial:     dial,
		S3:       c.Store.Opener(),
		Log:      slog.New(handler).With("on", n.ID),
		Seed:     100*n.starts + uint64(n.ID),
	})
	return err
}

// Kill stops the node like a power failure: its connections are reset, and its disk keeps only what
// was synced.
func (n *Node) Kill() {
	n.dead.Store(true)
	n.cluster.Net.Kill(n.Host())
	killed := n.Node
	n.Node = nil
	n.Disk = n.Disk.CrashClone(nil)
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = killed.Close(ctx) // it writes to the old disk
}
