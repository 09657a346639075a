package disaster

import (
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/history"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
)

// A cluster is one history, from its first start to the loss of its disks.
type cluster struct {
	*tiertest.Cluster
	name      string
	clusterID model.ClusterID
	historyID history.ID
	parent    *cluster // nil if it started empty
	flagged   bool     // restored with --rehearsal
	pinned    *backup  // the point whose remote segments it reads, or nil
	view      *view

	// floor has the highest values that any cluster had assigned when its restore started.
	floor map[counter]int64
	// lostSchemas is set if a restore has named a loss in the topics of the registry.
	lostSchemas bool

	client      *kgo.Client
	admin       *kadm.Client
	transaction *transaction // nil if none is open

	mu sync.Mutex
	// states has what the cluster has acknowledged after each change. The last one is that of a change which is under
	// way, unless it is the settled one.
	states  []*state
	settled int
}

// newCluster returns a cluster with empty disks that is not started. Its hosts have a name and a number.
func (w *world) newCluster(hostName string) *cluster {
	nodes := 1
	if w.oneIn(8) {
		nodes = 3
	}
	c := &cluster{name: fmt.Sprint("h", len(w.histories)+1)}
	c.Cluster = tiertest.New(w.t, nodes, tiertest.Props{
		"ottla.backup.retention.ms":            pick(w, "1", "5000", "30000"),
		"ottla.backup.interval.ms":             pick(w, "0", "0", "0", "4000"),
		"ottla.topic.undelete.ms":              "2000",
		"remote.log.manager.task.interval.ms":  "250", // the first sweep follows within 30 seconds
		"log.cleaner.backoff.ms":               "2000",
		"transaction.state.log.num.partitions": "1",
		"offsets.topic.num.partitions":         "1",
	})
	for _, n := range c.Nodes {
		n.Host = fmt.Sprint(hostName, n.ID)
	}
	c.Props["controller.quorum.voters"] = c.Voters()
	c.Seed = w.seed<<8 + uint64(len(w.histories))
	c.view = w.ledger.newView(c)
	c.OpenStore = func(objstore.Location) (objstore.Store, error) { return c.view, nil }
	w.histories = append(w.histories, c)
	return c
}

// startEmpty starts a cluster with the given ID, or a random one, and gives it the topics that the applications need.
func (w *world) startEmpty(id model.ClusterID) *cluster {
	c := w.newCluster("n")
	c.IgnoreBackups = true // as if the store were configured only after the start
	if id != "" {
		for _, n := range c.Nodes {
			w.format(n, id)
		}
	}
	c.states = []*state{{partitions: map[model.TopicPartition]partition{}}}
	w.start(c)
	w.createTopic(c, "orders", tieredTopic)
	w.createTopic(c, "events", pick(w, plainTopic, tieredTopic, compactedTopic))
	w.write(c)
	w.write(c)
	return c
}

func (w *world) format(n *memcluster.Node, id model.ClusterID) {
	dir, err := storage.OpenLogDir(storage.LogDirConfig{
		FS:        n.Disk,
		Path:      memcluster.DataDir,
		ClusterID: id,
		NodeID:    model.NodeID(n.ID),
		NewID:     func() model.UUID { return model.RandomUUID(w.rng.Uint64) },
		Now:       time.Now,
	})
	w.check(err, "formatting")
	w.check(dir.Close(-1), "formatting")
}

func (w *world) start(c *cluster) {
	c.Start(c.Nodes...)
	c.clusterID = c.Running().ClusterID()
	c.historyID = history.Of(c.Running().Image(), c.clusterID).ID
	c.client = c.newClient()
	c.admin = kadm.NewClient(c.client)
	w.note("%s starts on %d nodes: cluster %s, history %s, %v", c.name, len(c.Nodes), c.clusterID, c.historyID, c.Props)
}

func (c *cluster) newClient(opts ...kgo.Opt) *kgo.Client {
	return c.Client(append(opts, kgo.ProducerBatchMaxBytes(batchBytes), kgo.ProducerLinger(time.Millisecond))...)
}

// destroy cuts the power of all nodes for good.
func (c *cluster) destroy() {
	c.view.dead.Store(true)
	if c.transaction != nil {
		c.transaction.client.Close()
		c.transaction = nil
	}
	if c.client != nil {
		c.client.Close()
	}
	for _, n := range c.Nodes {
		if n.Node != nil {
			n.Kill()
		}
	}
}

// isBusyWhenIdle reports whether minutes of fake time would take long.
func (c *cluster) isBusyWhenIdle() bool {
	runs := c.client != nil && !c.view.dead.Load()
	return runs && (len(c.Nodes) > 1 || c.Props["ottla.backup.interval.ms"] != "0")
}

func (c *cluster) descendsFrom(other *cluster) bool {
	return c.parent != nil && (c.parent == other || c.parent.descendsFrom(other))
}

// state returns what the cluster has acknowledged so far.
func (c *cluster) state() *state {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.states[c.settled]
}

// change runs an operation, which notes its effects in the next state.
func (c *cluster) change(operation func(next *state)) {
	next := c.state().clone()
	c.mu.Lock()
	c.states = append(c.states, next)
	c.mu.Unlock()

	operation(next)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.settled++
}

// progress returns the indexes of the last state that is acknowledged, and of the last that may have taken effect.
func (c *cluster) progress() (settled, started int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.settled, len(c.states) - 1
}
