// Package ottlatest runs a Kafka-compatible cluster inside a test's process, much as
// net/http/httptest runs a web server:
//
//	func TestOrders(t *testing.T) {
//		c := ottlatest.NewCluster(t)
//		client, err := kgo.NewClient(kgo.SeedBrokers(c.Bootstrap()...))
//		…
//	}
//
// A cluster listens on free loopback ports, keeps its data in the test's temporary directory, and
// is closed when the test ends. It starts in milliseconds, so every test can have its own, and
// several can run concurrently. With Nodes it has several nodes, which a test can stop and restart.
//
// Package [ottla.dev/ottla/ottlatest/registrytest] starts a cluster that also has a schema registry.
package ottlatest

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"ottla.dev/ottla"
)

// Option configures the cluster that NewCluster starts.
type Option func(*options)

type options struct {
	props map[string]string
	dir   string
	nodes int
}

// Property sets one of Kafka's properties on every node.
func Property(key, value string) Option {
	return func(o *options) { o.props[key] = value }
}

// Dir stores the data in this directory instead of the test's temporary one, so that a later
// cluster can reopen it.
func Dir(path string) Option {
	return func(o *options) { o.dir = path }
}

// Nodes sets the number of nodes, from 1 to 9. Their IDs start at 1, and each is a broker and a
// controller, so a majority must be running to elect leaders and to create topics. Topics have up to
// three replicas by default, and min.insync.replicas is one less.
func Nodes(n int) Option {
	return func(o *options) { o.nodes = n }
}

// Cluster is a running cluster. Its methods are safe for concurrent use.
type Cluster struct {
	tb    testing.TB
	id    string
	nodes []*member
}

// member is a node, which keeps its properties and addresses while it is stopped.
type member struct {
	props map[string]string

	mu   sync.Mutex
	addr string
	node *ottla.Node // nil while it is stopped
}

// The maximum times for a node to stop and to start.
const (
	stopTimeout  = 30 * time.Second
	startTimeout = 2 * time.Minute
)

// lastStopTimeout replaces stopTimeout if no majority remains: a controlled shutdown then waits for a
// controller in vain. The logs are closed cleanly in either case.
const lastStopTimeout = 100 * time.Millisecond

const maxNodes = 9

// NewCluster starts a cluster and closes it when the test ends. For speed, records are acknowledged
// once they are in the page cache, without an fsync. Property("log.flush.interval.messages", "1")
// restores the fsync.
func NewCluster(tb testing.TB, opts ...Option) *Cluster {
	tb.Helper()
	o := options{nodes: 1, props: map[string]string{
		"ottla.http.listener":         "",
		"log.flush.interval.messages": "9223372036854775807",
	}}
	for _, opt := range opts {
		opt(&o)
	}
	if o.dir == "" {
		o.dir = filepath.Join(tempDir(tb), "ottla")
	}
	all, err := o.nodeProperties(tb)
	if err != nil {
		tb.Fatalf("ottlatest: %v", err)
	}
	c := &Cluster{tb: tb}
	for _, props := range all {
		c.nodes = append(c.nodes, &member{props: props})
	}
	tb.Cleanup(c.Close)
	if err := start(c.nodes); err != nil {
		tb.Fatalf("ottlatest: %v", err)
	}
	c.id = c.nodes[0].node.ClusterID()
	return c
}

// start starts nodes concurrently, because each waits for a majority of the controllers.
func start(nodes []*member) error {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	var first error
	var once sync.Once
	var wg sync.WaitGroup
	for _, m := range nodes {
		wg.Go(func() {
			if err := m.start(ctx); err != nil {
				once.Do(func() { first = err })
				cancel()
			}
		})
	}
	wg.Wait()
	return first
}

func (m *member) start(ctx context.Context) (err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.node != nil {
		return nil
	}
	if m.node, err = ottla.Open(ctx, ottla.Config{Properties: m.props}); err == nil {
		m.addr = m.node.Addr("PLAINTEXT")
	}
	return err
}

// stop stops nodes concurrently.
func (c *Cluster) stop(nodes []*member) error {
	remaining := 0
	for _, m := range c.nodes {
		m.mu.Lock()
		if m.node != nil && !slices.Contains(nodes, m) {
			remaining++
		}
		m.mu.Unlock()
	}
	timeout := stopTimeout
	if len(c.nodes) > 1 && remaining <= len(c.nodes)/2 {
		timeout = lastStopTimeout
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, m := range nodes {
		wg.Go(func() {
			m.mu.Lock()
			defer m.mu.Unlock()
			if m.node != nil {
				errs[i] = m.node.Close(ctx)
				m.node = nil
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Bootstrap returns the bootstrap server addresses for clients: those of all nodes, in the order of
// their IDs, including stopped ones.
func (c *Cluster) Bootstrap() (addrs []string) {
	for _, m := range c.nodes {
		m.mu.Lock()
		addrs = append(addrs, m.addr)
		m.mu.Unlock()
	}
	return addrs
}

// ClusterID returns the cluster ID.
func (c *Cluster) ClusterID() string { return c.id }

// Stop shuts the nodes with these IDs down cleanly. They keep their data and addresses for Start.
func (c *Cluster) Stop(ids ...int) {
	c.tb.Helper()
	if err := c.stop(c.members(ids)); err != nil {
		c.tb.Errorf("ottlatest: stopping nodes %v: %v", ids, err)
	}
}

// Start starts stopped nodes, and returns when they serve clients. Together with the running nodes
// they must be a majority.
func (c *Cluster) Start(ids ...int) {
	c.tb.Helper()
	if err := start(c.members(ids)); err != nil {
		c.tb.Fatalf("ottlatest: starting nodes %v: %v", ids, err)
	}
}

// Restart is Stop followed by Start.
func (c *Cluster) Restart(ids ...int) {
	c.tb.Helper()
	c.Stop(ids...)
	c.Start(ids...)
}

func (c *Cluster) members(ids []int) (nodes []*member) {
	c.tb.Helper()
	if len(ids) == 0 {
		c.tb.Fatalf("ottlatest: no node ID is given")
	}
	for _, id := range ids {
		if id < 1 || id > len(c.nodes) {
			c.tb.Fatalf("ottlatest: there is no node %d; the IDs are 1 to %d", id, len(c.nodes))
		}
		nodes = append(nodes, c.nodes[id-1])
	}
	return nodes
}

// Close stops the cluster before the test ends. It is safe to call more than once.
func (c *Cluster) Close() {
	if err := c.stop(c.nodes); err != nil {
		c.tb.Errorf("ottlatest: stopping the cluster: %v", err)
	}
}

// tempDir is like tb.TempDir, but the path has no comma, which would split log.dirs. That of
// tb.TempDir contains the test's name.
func tempDir(tb testing.TB) string {
	tb.Helper()
	if dir := tb.TempDir(); !strings.Contains(dir, ",") {
		return dir
	}
	dir, err := os.MkdirTemp("", "ottlatest")
	if err != nil {
		tb.Fatalf("ottlatest: %v", err)
	}
	tb.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}
