package process

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"ottla.dev/ottla/internal/test/wait"
)

// pollInterval bounds the error of a start-up time that ends with Node.Poll.
const pollInterval = 5 * time.Millisecond

// Node is a server that keeps its addresses and files when it is restarted.
type Node struct {
	*Process // the latest one; nil before the first Start

	// Command is the command line that Start runs. It may change between two runs, as in an upgrade.
	Command []string

	ID         int    // node.id, in a Cluster
	Controller string // the address of the controller listener, in a Cluster
	Listener   string // the name of the client listener
	Addr       string // the address of the client listener

	Dir        string // holds the files below
	Data       string // the log directory
	Properties string // the file that Configure writes
	Log        string // the output of all runs
}

// NewNode returns a node that has its files in dir, and its client listener at addr.
func NewNode(dir, addr string) *Node {
	return &Node{
		Listener:   "PLAINTEXT",
		Addr:       addr,
		Dir:        dir,
		Data:       filepath.Join(dir, "data"),
		Properties: filepath.Join(dir, "server.properties"),
		Log:        filepath.Join(dir, "output"),
	}
}

// Configure writes the node's properties, each of the form name=value. The last value of a name counts.
func (n *Node) Configure(properties ...string) error {
	if err := os.MkdirAll(n.Dir, 0o755); err != nil {
		return err
	}
	return os.WriteFile(n.Properties, []byte(strings.Join(properties, "\n")+"\n"), 0o644)
}

// Start runs Command, without waiting for the node to be ready. The process is killed when ctx is done.
func (n *Node) Start(ctx context.Context) error {
	p, err := Start(exec.CommandContext(ctx, n.Command[0], n.Command[1:]...), n.Log)
	if err != nil {
		return err
	}
	n.Process = p
	return nil
}

// Accepts returns nil if the client listener accepts a connection.
func (n *Node) Accepts() error { return Accepts(n.Addr) }

// Poll calls try at a short, fixed interval until it succeeds, the node has exited or ctx is done.
func (n *Node) Poll(ctx context.Context, try func() error) error {
	return wait.Every(ctx, pollInterval, wait.Forever, n.WhileRunning(try))
}

// Cluster is a static quorum of nodes, each of which is both a broker and a controller.
type Cluster []*Node

// NewCluster returns a cluster with one node for each directory, on free loopback ports. The IDs start at 1.
func NewCluster(dirs ...string) (Cluster, error) {
	var c Cluster
	for i, dir := range dirs {
		addr, err := FreeAddr()
		if err != nil {
			return nil, err
		}
		n := NewNode(dir, addr)
		n.ID = i + 1
		if n.Controller, err = FreeAddr(); err != nil {
			return nil, err
		}
		c = append(c, n)
	}
	return c, nil
}

// Addrs returns the addresses of the client listeners.
func (c Cluster) Addrs() (addrs []string) {
	for _, n := range c {
		addrs = append(addrs, n.Addr)
	}
	return addrs
}

// Membership returns the properties that make n a node of the cluster, followed by more. Ottla and
// Apache Kafka accept the same ones.
func (c Cluster) Membership(n *Node, more ...string) []string {
	var voters []string
	for _, voter := range c {
		voters = append(voters, fmt.Sprintf("%d@%s", voter.ID, voter.Controller))
	}
	return append([]string{
		"process.roles=broker,controller",
		fmt.Sprint("node.id=", n.ID),
		"controller.quorum.voters=" + strings.Join(voters, ","),
		"listeners=" + n.Listener + "://" + n.Addr + ",CONTROLLER://" + n.Controller,
		"controller.listener.names=CONTROLLER",
		"log.dirs=" + n.Data,
	}, more...)
}

// Configure writes the properties of each node: its Membership, and those that all nodes share.
func (c Cluster) Configure(shared ...string) error {
	for _, n := range c {
		if err := n.Configure(c.Membership(n, shared...)...); err != nil {
			return err
		}
	}
	return nil
}

// Start starts all nodes and waits until they accept connections. It starts them together, because a new
// quorum waits for all voters. After an error, no node is running.
func (c Cluster) Start(ctx context.Context) (err error) {
	defer func() {
		if err != nil {
			c.Kill()
		}
	}()
	for _, n := range c {
		if err := n.Start(ctx); err != nil {
			return err
		}
	}
	for _, n := range c {
		if err := n.Poll(ctx, n.Accepts); err != nil {
			return err
		}
	}
	return nil
}

// Kill kills all nodes at once, so that none can react to the end of another.
func (c Cluster) Kill() {
	for _, n := range c {
		if n.Process != nil {
			n.Send(os.Kill)
		}
	}
	for _, n := range c {
		if n.Process != nil {
			<-n.Done()
		}
	}
}
