package memcluster

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/node/forming"
	"ottla.dev/ottla/internal/sys/vfs"
)

// DataDir is the log directory of a node, unless the test sets log.dirs.
const DataDir = "/data"

// Roles is a value of process.roles. It also determines a node's listeners.
type Roles string

// The roles of a node.
const (
	Broker     Roles = "broker"
	Controller Roles = "controller"
	Combined   Roles = "broker,controller"
	// Custom leaves the roles and the listeners to the properties.
	Custom Roles = ""
)

// Node is a machine of a Cluster, with its disk. The embedded node is nil while it is not running. A
// change of a field applies from the next start.
type Node struct {
	*node.Node

	Cluster *Cluster
	ID      int32
	// Host is the machine's name on the network, at first "n" and the ID.
	Host string
	// Props override the cluster's properties.
	Props Props
	// Disk is the machine's disk. A test replaces it to simulate a new or an older one.
	Disk *vfs.Mem
	// FS, if not nil, is used instead of Disk. Faults, Crash and Kill do not apply to it.
	FS vfs.FS
	// WallClock, if not nil, returns the machine's time of day.
	WallClock func() time.Time
	// Membership, if not nil, makes the node a controller as from `ottla init`.
	Membership *forming.Membership

	roles     Roles
	faults    *vfs.Injected
	faultDisk *vfs.Mem     // the disk that faults wraps
	dead      *atomic.Bool // the latest incarnation was disconnected, so its dials fail
	// stopCompanion is nil unless a Cluster.Companion is running.
	stopCompanion func()
}

// Add adds a node with an empty disk, and does not start it.
func (c *Cluster) Add(id int32, roles Roles) *Node {
	n := &Node{Cluster: c, ID: id, Host: fmt.Sprint("n", id), Props: Props{}, Disk: vfs.NewMem(), roles: roles}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Nodes = append(c.Nodes, n)
	return n
}

// BrokerAddr returns the address of the PLAINTEXT listener that the broker role has.
func (n *Node) BrokerAddr() string { return n.Host + ":9092" }

// ControllerAddr returns the address of the CONTROLLER listener that the controller role has.
func (n *Node) ControllerAddr() string { return n.Host + ":9093" }

// IsBroker reports whether the node has the broker role.
func (n *Node) IsBroker() bool { return n.has(Broker) }

// IsController reports whether the node has the controller role.
func (n *Node) IsController() bool { return n.has(Controller) }

func (n *Node) has(role Roles) bool {
	return strings.Contains(n.Properties()["process.roles"], string(role))
}

// Properties returns the contents of the node's properties file: the cluster's Defaults, what follows
// from the node's ID, host and roles, the cluster's Props and the node's Props. The later ones win.
func (n *Node) Properties() Props {
	all := Props{}
	maps.Copy(all, n.Cluster.Defaults)
	all["node.id"] = fmt.Sprint(n.ID)
	all["log.dirs"] = DataDir
	all["controller.listener.names"] = "CONTROLLER"
	all["ottla.http.listener"] = ""

	broker := "PLAINTEXT://" + n.BrokerAddr()
	controller := "CONTROLLER://" + n.ControllerAddr()
	switch n.roles {
	case Broker:
		all["listeners"] = broker
		all["advertised.listeners"] = broker
	case Controller:
		all["listeners"] = controller
	case Combined:
		all["listeners"] = broker + "," + controller
		all["advertised.listeners"] = broker
	}
	if n.roles != Custom {
		all["process.roles"] = string(n.roles)
	}

	maps.Copy(all, n.Cluster.Props)
	maps.Copy(all, n.Props)

	// Only the test reaches this network, so a test of logins need not secure the controllers and the metrics too.
	const open = "ottla.security.open"
	if _, isStated := all[open]; !isStated && all["listener.security.protocol.map"]+all["authorizer.class.name"] != "" {
		all[open] = "controller,metrics"
	}
	return all
}

// Faults returns the node's view of its disk, to which a test adds faults. They last through a restart,
// and end when the disk is replaced, also by a crash.
func (n *Node) Faults() *vfs.Injected {
	if n.faultDisk != n.Disk {
		n.faults = vfs.Inject(n.Disk)
		n.faultDisk = n.Disk
	}
	return n.faults
}

// Config returns the configuration of another incarnation of the node, or of a tool on its machine.
func (n *Node) Config() (node.Config, error) {
	c := n.Cluster
	settings, _, err := config.Load(n.Properties())
	if err != nil {
		return node.Config{}, err
	}
	fs := n.FS
	if fs == nil {
		fs = n.Faults()
	}
	openStore := c.OpenStore
	if openStore == nil {
		openStore = c.Store.Opener()
	}
	return node.Config{
		Settings:   settings,
		FS:         fs,
		Network:    c.Net,
		Dial:       c.Net.Dialer(n.Host),
		OpenBucket: openStore,
		Log:        n.logger(),
		Seed:       c.nextSeed(n.ID),
		WallClock:  n.WallClock,

		Membership:    n.Membership,
		IgnoreBackups: c.IgnoreBackups,
		AwaitsJobs:    c.AwaitsJobs,
	}, nil
}

// nextSeed returns a new seed for each start of a node ID, because the seed determines the incarnation ID.
// It does not depend on the order in which different nodes start.
func (c *Cluster) nextSeed(id int32) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.starts[id]++
	return c.Seed<<20 + c.starts[id]<<10 + uint64(id)
}

// Open starts the node, and returns when it serves.
func (n *Node) Open() error { return n.OpenWithin(timeout) }

// OpenWithin is like Open, but gives up after limit.
func (n *Node) OpenWithin(limit time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return n.OpenContext(ctx)
}

// OpenContext is like Open, but gives up when ctx ends.
func (n *Node) OpenContext(ctx context.Context) error {
	cfg, err := n.Config()
	if err != nil {
		return err
	}
	dead := new(atomic.Bool)
	n.dead = dead
	dial := cfg.Dial
	cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if dead.Load() {
			return nil, syscall.ENETUNREACH
		}
		return dial(ctx, network, addr)
	}
	n.Node, err = node.Open(ctx, cfg)
	if err == nil && n.Cluster.Companion != nil {
		n.stopCompanion = n.Cluster.Companion(n, cfg)
	}
	return err
}

// Close shuts the node down cleanly, if it is running.
func (n *Node) Close(ctx context.Context) error {
	running := n.Node
	if running == nil {
		return nil
	}
	if n.stopCompanion != nil {
		n.stopCompanion()
		n.stopCompanion = nil
	}
	n.Node = nil
	return running.Close(ctx)
}

// Disconnect resets the connections of the running node, and makes its dials fail until it restarts.
func (n *Node) Disconnect() {
	n.dead.Store(true)
	n.Cluster.Net.Kill(n.Host)
}

// Kill is a Crash after which the disk has only what was synced.
func (n *Node) Kill() { n.Crash(nil) }

// Crash stops the running node like a power failure. If rng is not nil, a random part of the data that
// was not synced survives.
func (n *Node) Crash(rng *rand.Rand) {
	n.Disconnect()
	old := n.Faults()
	n.Disk = n.Disk.CrashClone(rng)
	old.Clear() // a node cannot stop while its disk hangs
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = n.Close(ctx) // it writes to the old disk
}

// LeaderOf returns the leader of a partition according to this node, or model.NoNode.
func (n *Node) LeaderOf(topic string, partition int32) model.NodeID {
	t, ok := n.Image().Topic(topic)
	if !ok {
		return model.NoNode
	}
	p, ok := t.Partition(partition)
	if !ok {
		return model.NoNode
	}
	return p.Leader
}

// ISR returns the sorted ISR of a partition according to this node.
func (n *Node) ISR(topic string, partition int32) []model.NodeID {
	t, ok := n.Image().Topic(topic)
	if !ok {
		return nil
	}
	p, _ := t.Partition(partition)
	return slices.Sorted(slices.Values(p.ISR))
}

// IsReplicaLost reports whether the controller knows that this node's replica of a partition is lost or incomplete.
func (n *Node) IsReplicaLost(topic string, partition int32) bool {
	t, ok := n.Image().Topic(topic)
	if !ok {
		return false
	}
	p, _ := t.Partition(partition)
	at := slices.Index(p.Replicas, model.NodeID(n.ID))
	return at >= 0 && at < len(p.Dirs) && p.Dirs[at] == model.DirLost
}
