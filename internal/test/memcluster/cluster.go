// Package memcluster runs a cluster of nodes in one process, for tests. The network, the disks and the
// object store are in memory and can be made to fail, so a test can run in a testing/synctest bubble,
// where waiting takes no real time:
//
//	c := memcluster.Start(t, 3, nil)
//	c.CreateTopic("orders", 1, nil)
//	leader := c.Leader("orders", 0)
//	leader.Kill()
//	c.Start(leader)
//
// The nodes are stopped when the test ends, and their log is printed if it has failed. Different
// nodes may be started and stopped concurrently; a Node itself is not safe for concurrent use.
//
// Package testbed runs a cluster of processes instead.
package memcluster

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/test/memnet"
	"ottla.dev/ottla/internal/test/memstore"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/tier"
)

// timeout limits a start, a stop and a Context. It only ends a test that hangs.
const timeout = 5 * time.Minute

// Props are broker properties or topic configs.
type Props = map[string]string

// Cluster is a set of nodes on one network. A change of a field applies to the nodes that start later.
type Cluster struct {
	T   *testing.T
	Net *memnet.Network
	// Store is the object store that every s3:// URL names.
	Store *memstore.Memory
	// OpenStore, if not nil, opens s3:// URLs instead, so that a test can watch the calls of one cluster.
	OpenStore objstore.Opener
	// Nodes has the nodes in the order in which they were added, whether they run or not.
	Nodes []*Node

	// Defaults are the properties of lowest precedence, at first those of config.Default and a single replica for the
	// coordinators' topics. Without them, a node has the defaults of a properties file.
	Defaults Props
	// Props are the properties of all nodes. See Node.Properties.
	Props Props
	// Seed determines the nodes' IDs and random choices. Clusters with equal seeds have equal cluster IDs.
	Seed uint64
	// IgnoreBackups lets the cluster form although the Store has backups of its predecessor.
	IgnoreBackups bool
	// AwaitsJobs makes retention wait until the test has given a started broker its source of sinks and views.
	AwaitsJobs bool
	// Log, if not nil, receives the nodes' log, which the cluster then does not keep.
	Log slog.Handler
	// IsExpected, if not nil, accepts errors of stopping a node, such as those of an injected fault.
	IsExpected func(error) bool
	// Companion, if not nil, starts what runs in the process of a node, such as a service, once the node serves. cfg
	// has the node's disk, dialer and log. The returned function is called before the node stops, also in a crash.
	Companion func(n *Node, cfg node.Config) (stop func())

	mu     sync.Mutex
	starts map[int32]uint64 // by node ID
	lines  []logLine
}

// Start starts a cluster of n nodes that are brokers and controllers, and waits until all of them serve.
func Start(t *testing.T, n int, props Props) *Cluster {
	t.Helper()
	c := New(t, n, props)
	c.Start(c.Nodes...)
	return c
}

// New is like Start, but starts no node, so that the test can prepare them. The nodes have the IDs 1 to
// n, and are the voters of a static quorum. If n is 0, the test adds the nodes and configures the quorum.
func New(t *testing.T, n int, props Props) *Cluster {
	c := &Cluster{
		T:        t,
		Net:      memnet.New(),
		Store:    memstore.New(),
		Defaults: smallDefaults(),
		Props:    Props{},
		starts:   map[int32]uint64{},
	}
	for i := range n {
		c.Add(int32(i+1), Combined)
	}
	if n > 0 {
		c.Props["controller.quorum.voters"] = c.Voters()
	}
	maps.Copy(c.Props, props)
	t.Cleanup(c.close)
	return c
}

// smallDefaults gives the coordinators' topics one replica, because their 150 partitions would slow down every test.
func smallDefaults() Props {
	props := Props{
		"offsets.topic.replication.factor":                 "1",
		"transaction.state.log.replication.factor":         "1",
		"share.coordinator.state.topic.replication.factor": "1",
	}
	config.AddDefaults(props, false)
	return props
}

// ObjectKeys returns the keys in Store, without the marker that identifies it.
func (c *Cluster) ObjectKeys() []string {
	isMarker := func(key string) bool { return strings.Contains(key, tier.MarkerPrefix) }
	return slices.DeleteFunc(c.Store.Keys(""), isMarker)
}

// Voters returns the value of controller.quorum.voters that lists all controllers.
func (c *Cluster) Voters() string {
	var voters []string
	for _, n := range c.Nodes {
		if n.IsController() {
			voters = append(voters, fmt.Sprintf("%d@%s", n.ID, n.ControllerAddr()))
		}
	}
	return strings.Join(voters, ",")
}

// Join starts another broker, with the next ID. It waits until all running nodes know the broker, because a client
// may ask any of them for the broker's address.
func (c *Cluster) Join() *Node {
	c.T.Helper()
	n := c.Add(int32(len(c.Nodes)+1), Broker)
	c.Start(n)
	joined := n.Image().Offset()
	isBehind := func(other *Node) bool { return other.Node != nil && other.Image().Offset() < joined }
	wait.Until(c.T, "the metadata of the new broker", func() bool { return !slices.ContainsFunc(c.Nodes, isBehind) })
	return n
}

// Node returns the node that was added last with an ID, or nil.
func (c *Cluster) Node(id int32) *Node {
	for _, n := range slices.Backward(c.Nodes) {
		if n.ID == id {
			return n
		}
	}
	return nil
}

// Running returns the first node that is running.
func (c *Cluster) Running() *Node {
	return c.Nodes[slices.IndexFunc(c.Nodes, func(n *Node) bool { return n.Node != nil })]
}

// Start starts nodes concurrently, because forming a quorum needs all of them.
func (c *Cluster) Start(nodes ...*Node) {
	c.T.Helper()
	errs := make([]error, len(nodes))
	var starting sync.WaitGroup
	for i, n := range nodes {
		starting.Go(func() { errs[i] = n.Open() })
	}
	starting.Wait()
	for i, err := range errs {
		if err != nil {
			c.T.Fatalf("starting node %d: %v", nodes[i].ID, err)
		}
	}
}

// Stop shuts nodes down cleanly and concurrently. It skips those that are not running.
func (c *Cluster) Stop(nodes ...*Node) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var stopping sync.WaitGroup
	for _, n := range nodes {
		stopping.Go(func() {
			err := n.Close(ctx)
			if err == nil || (c.IsExpected != nil && c.IsExpected(err)) {
				return
			}
			c.T.Errorf("stopping node %d: %v", n.ID, err)
		})
	}
	stopping.Wait()
}

// close ends the cluster with its test.
func (c *Cluster) close() {
	var brokers []*Node
	for _, n := range c.Nodes {
		n.Faults().Clear() // a node cannot stop while its disk hangs
		if !n.IsController() {
			brokers = append(brokers, n)
		}
	}
	// Brokers first: without a controller, their controlled shutdown would wait for its timeout.
	c.Stop(brokers...)
	c.Stop(c.Nodes...)
	if c.T.Failed() {
		c.printLog()
	}
}
