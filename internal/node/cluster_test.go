package node_test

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

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memnet"
	"ottla.dev/ottla/internal/test/wait"
)

// cluster is a set of nodes on one in-memory network, each with its own disk and host name.
type cluster struct {
	t     *testing.T
	net   *memnet.Network
	props map[string]string
	nodes []*host
	first int // number of initial nodes, which are combined-mode voters; later nodes are brokers only
}

type host struct {
	c      *cluster
	id     int
	disk   *vfs.Mem
	starts uint64
	// props are this node's own properties. at overrides its host name, which is otherwise derived
	// from id.
	props map[string]string
	at    string
	dead  *atomic.Bool // this incarnation was killed, so its dials fail
	*node.Node
}

func (m *host) name() string {
	if m.at != "" {
		return m.at
	}
	return fmt.Sprintf("n%d", m.id)
}

// newCluster starts n nodes and waits until all of them serve.
func newCluster(t *testing.T, n int, props map[string]string) *cluster {
	t.Helper()
	return newClusterOf(t, n, props, func(*host) {})
}

// newClusterOf is like newCluster but calls prepare for each node before it starts.
func newClusterOf(t *testing.T, n int, props map[string]string, prepare func(*host)) *cluster {
	t.Helper()
	c := &cluster{t: t, net: memnet.New(), props: props, first: n}
	for i := range n {
		m := &host{c: c, id: i + 1, disk: vfs.NewMem()}
		prepare(m)
		c.nodes = append(c.nodes, m)
	}
	c.start(c.nodes...)
	t.Cleanup(func() { c.stop(c.nodes...) })
	return c
}

// join starts an additional broker with a new disk.
func (c *cluster) join(id int) *host {
	c.t.Helper()
	m := &host{c: c, id: id, disk: vfs.NewMem()}
	c.nodes = append(c.nodes, m)
	c.start(m)
	return m
}

func (c *cluster) voters() string {
	var out []string
	for _, m := range c.nodes[:c.first] {
		out = append(out, fmt.Sprintf("%d@%s:9093", m.id, m.name()))
	}
	return strings.Join(out, ",")
}

// start starts nodes concurrently, because forming a new quorum needs all of them.
func (c *cluster) start(ms ...*host) {
	c.t.Helper()
	var wg sync.WaitGroup
	errs := make([]error, len(ms))
	for i, m := range ms {
		wg.Go(func() {
			if errs[i] = m.open(); errs[i] != nil {
				c.t.Errorf("starting node %d: %v", m.id, errs[i])
			}
		})
	}
	wg.Wait()
	if c.t.Failed() {
		c.t.FailNow()
	}
}

func (m *host) open() error {
	cfg, err := m.config()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	m.Node, err = node.Open(ctx, cfg)
	return err
}

// config returns the configuration of the node's next incarnation.
func (m *host) config() (node.Config, error) {
	c := m.c
	all := config.Default()
	maps.Copy(all, map[string]string{
		"node.id": fmt.Sprint(m.id), "broker.rack": m.name(), "log.dirs": "/data", "ottla.http.listener": "",
		"listeners":                        fmt.Sprintf("PLAINTEXT://%s:9092,CONTROLLER://%s:9093", m.name(), m.name()),
		"advertised.listeners":             fmt.Sprintf("PLAINTEXT://%s:9092", m.name()),
		"controller.listener.names":        "CONTROLLER",
		"controller.quorum.voters":         c.voters(),
		"offsets.topic.replication.factor": "3", "offsets.topic.num.partitions": "3",
	})
	if m.id > c.first && c.first > 0 { // first is 0 for a dynamic quorum
		all["process.roles"] = "broker"
		all["listeners"] = all["advertised.listeners"]
	}
	maps.Copy(all, c.props)
	maps.Copy(all, m.props)
	settings, _, err := config.Load(all)
	if err != nil {
		return node.Config{}, err
	}
	m.starts++
	dead := new(atomic.Bool)
	m.dead = dead
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		if dead.Load() {
			return nil, syscall.ENETUNREACH
		}
		return c.net.Dial(ctx, m.name(), addr)
	}
	log := slog.New(slog.NewTextHandler(c.t.Output(), &slog.HandlerOptions{Level: slog.LevelInfo})).With("on", m.id)
	return node.Config{
		Settings: settings, FS: m.disk, Network: c.net, Dial: dial, Log: log, Seed: 100*m.starts + uint64(m.id),
	}, nil
}

// stop shuts the nodes down cleanly and concurrently.
func (c *cluster) stop(ms ...*host) {
	var wg sync.WaitGroup
	for _, m := range ms {
		if m.Node == nil {
			continue
		}
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			if err := m.Close(ctx); err != nil {
				c.t.Errorf("stopping node %d: %v", m.id, err)
			}
			m.Node = nil
		})
	}
	wg.Wait()
}

// kill simulates kill -9: it resets the node's connections and snapshots its disk, so that later
// writes are discarded.
func (m *host) kill() {
	m.c.t.Helper()
	m.dead.Store(true)
	m.c.net.Kill(m.name())
	dead := m.Node
	m.Node = nil
	m.disk = m.disk.CrashClone(nil)
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = dead.Close(ctx)
}

func (m *host) dial() client {
	m.c.t.Helper()
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		return m.c.net.Dial(ctx, "10.0.0.1", addr)
	}
	c, err := wire.Dial(context.Background(), dial, m.Addr("PLAINTEXT"), wire.ClientConfig{ClientID: "test"})
	if err != nil {
		m.c.t.Fatal(err)
	}
	m.c.t.Cleanup(func() { c.Close() })
	return client{m.c.t, c}
}

// replicated creates a topic with one partition that has a replica on every node.
func (c *cluster) replicated(name string, configs ...string) [16]byte {
	c.t.Helper()
	req := kmsg.NewPtrCreateTopicsRequest()
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic = name
	topic.NumPartitions = 1
	topic.ReplicationFactor = int16(len(c.nodes))
	for i := 0; i < len(configs); i += 2 {
		e := kmsg.NewCreateTopicsRequestTopicConfig()
		e.Name = configs[i]
		e.Value = &configs[i+1]
		topic.Configs = append(topic.Configs, e)
	}
	req.Topics = append(req.Topics, topic)
	req.TimeoutMillis = 10000
	resp := do[*kmsg.CreateTopicsResponse](c.nodes[0].dial(), req, 7)
	if code := resp.Topics[0].ErrorCode; code != 0 {
		c.t.Fatalf("creating %s: error %d %v", name, code, resp.Topics[0].ErrorMessage)
	}
	return resp.Topics[0].TopicID
}

// leader returns the leader of a topic's partition 0 according to any running node, once the
// leader's own metadata agrees.
func (c *cluster) leader(topic string) *host {
	c.t.Helper()
	var found *host
	wait.Until(c.t, "a leader of "+topic, func() bool {
		for _, m := range c.nodes {
			if m.Node == nil {
				continue
			}
			t, ok := m.Image().Topic(topic)
			if !ok {
				continue
			}
			p, _ := t.Partition(0)
			for _, l := range c.nodes {
				if model.NodeID(l.id) == p.Leader && l.Node != nil && leaderOf(l.Node, topic) == p.Leader {
					found = l
					return true
				}
			}
		}
		return false
	})
	return found
}

// isr returns the sorted ISR of a topic's partition 0 according to this node.
func (m *host) isr(topic string) []model.NodeID {
	t, ok := m.Image().Topic(topic)
	if !ok {
		return nil
	}
	p, _ := t.Partition(0)
	return slices.Sorted(slices.Values(p.ISR))
}

// produceAll produces one record with acks=all, retries until it is acknowledged, and returns its
// offset.
func (c *cluster) produceAll(topic, value string) int64 {
	c.t.Helper()
	var offset int64
	wait.Until(c.t, "an ack of "+value, func() bool {
		m := c.leader(topic)
		cl := m.dial()
		defer cl.c.Close()
		resp, err := cl.try(produceRequest(topic, [16]byte{}, -1, build(plain(), value)), 12)
		if err != nil {
			return false
		}
		p := resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
		if p.ErrorCode != 0 {
			c.t.Logf("produce %s at node %d: error %d", value, m.id, p.ErrorCode)
		}
		offset = p.BaseOffset
		return p.ErrorCode == 0
	})
	return offset
}

// readAll reads partition 0 of a topic from its start to the high watermark.
func (m *host) readAll(topic string) []string {
	m.c.t.Helper()
	cl := m.dial()
	defer cl.c.Close()
	var out []string
	for {
		resp := do[*kmsg.FetchResponse](cl, fetchRequest(topic, [16]byte{}, int64(len(out))), 12)
		p := resp.Topics[0].Partitions[0]
		if p.ErrorCode != 0 {
			m.c.t.Fatalf("reading %s at offset %d: error %d", topic, len(out), p.ErrorCode)
		}
		got := values(m.c.t, p.RecordBatches, int64(len(out)))
		if len(got) == 0 {
			return out
		}
		out = append(out, got...)
	}
}

// readFromLeader reads all committed records of partition 0 from its leader. A new leader's
// high watermark may trail the previous leader's, and ListOffsets fails until it has caught
// up (KIP-207), so readFromLeader first waits for ListOffsets to succeed.
func (c *cluster) readFromLeader(topic string) []string {
	c.t.Helper()
	var lead *host
	wait.Until(c.t, "the leader's high watermark to catch up", func() bool {
		lead = c.leader(topic)
		cl := lead.dial()
		defer cl.c.Close()
		return do[*kmsg.ListOffsetsResponse](cl, latest(topic), 7).Topics[0].Partitions[0].ErrorCode == 0
	})
	return lead.readAll(topic)
}

func TestThreeNodesReplicateAndSurviveTheLossOfALeader(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	c.replicated("r", "min.insync.replicas", "2")
	for i := range 10 {
		c.produceAll("r", fmt.Sprint("before-", i))
	}
	lead := c.leader("r")
	wait.Until(c.t, "all in sync", func() bool { return len(lead.isr("r")) == 3 })
	lead.kill()
	died := time.Now()
	c.produceAll("r", "after")
	t.Logf("next ack after %v", time.Since(died))
	next := c.leader("r")
	if got := next.readAll("r"); len(got) < 11 {
		t.Fatalf("%d records: %v", len(got), got)
	}
	c.start(lead)
	wait.Until(c.t, "all in sync again", func() bool { return len(next.isr("r")) == 3 })
}

// Nodes are restarted one at a time, with writes in between. No acknowledged record is lost. The
// test logs how long writes were unavailable.
func TestARollingRestartLosesNothing(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	c.replicated("r", "min.insync.replicas", "2")
	want := 0
	for _, m := range c.nodes {
		lead := c.leader("r")
		c.stop(m)
		started := time.Now()
		c.produceAll("r", fmt.Sprint(want))
		t.Logf("stopped node %d, the leader was %d: ack after %v", m.id, lead.id, time.Since(started))
		want++
		for range 20 {
			c.produceAll("r", fmt.Sprint(want))
			want++
		}
		c.start(m)
		wait.Until(c.t, "all in sync again", func() bool { return len(m.isr("r")) == 3 })
	}
	got := c.readFromLeader("r")
	seen := make(map[string]bool)
	for _, v := range got {
		seen[v] = true
	}
	for i := range want {
		if !seen[fmt.Sprint(i)] {
			t.Errorf("record %d is lost", i)
		}
	}
}

// A leader that is partitioned from the cluster still considers itself the leader, and appends
// records that are never acknowledged with acks=all. It truncates them when it rejoins.
func TestADeposedLeaderTruncatesUnreplicatedRecords(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	c.replicated("r", "min.insync.replicas", "1")
	c.produceAll("r", "kept")
	old := c.leader("r")
	wait.Until(c.t, "all in sync", func() bool { return len(old.isr("r")) == 3 })
	for _, m := range c.nodes {
		if m != old {
			c.net.Cut(old.name(), m.name(), true)
		}
	}
	cl := old.dial()
	for i := range 5 {
		if p := cl.produce("r", 1, build(plain(), fmt.Sprint("lost-", i))); p.ErrorCode != 0 {
			t.Fatalf("acks=1 on the old leader: error %d", p.ErrorCode)
		}
	}
	var next *host
	wait.Until(c.t, "another leader", func() bool {
		for _, m := range c.nodes {
			if m == old {
				continue
			}
			if leader := leaderOf(m.Node, "r"); leader != model.NodeID(old.id) && leader != model.NoNode {
				next = c.nodes[leader-1]
				return true
			}
		}
		return false
	})
	cl = next.dial()
	for i := range 3 {
		wait.Until(c.t, "an ack at the new leader", func() bool {
			return cl.produce("r", -1, build(plain(), fmt.Sprint("new-", i))).ErrorCode == 0
		})
	}
	for _, m := range c.nodes {
		if m != old {
			c.net.Cut(old.name(), m.name(), false)
		}
	}
	wait.Until(c.t, "all in sync again", func() bool { return len(next.isr("r")) == 3 })
	next.kill()
	for _, m := range c.nodes {
		if m.Node == nil {
			continue
		}
		wait.Until(c.t, fmt.Sprintf("node %d to follow", m.id), func() bool {
			topic, ok := m.Image().Topic("r")
			p, _ := topic.Partition(0)
			return ok && p.Leader != model.NodeID(next.id) && p.Leader != model.NoNode
		})
	}
	want := []string{"kept", "new-0", "new-1", "new-2"}
	got := []string(nil)
	// A new leader's high watermark advances only after its followers fetch.
	wait.Until(c.t, "all that was acked", func() bool {
		got = c.readFromLeader("r")
		return len(got) >= len(want)
	})
	if !slices.Equal(got, want) {
		t.Errorf("the log has %v, want %v", got, want)
	}
}
