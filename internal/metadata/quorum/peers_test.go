package quorum

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memnet"
	"ottla.dev/ottla/internal/test/wait"
)

// netNode is a controller on an in-memory network. Like a real node, it starts the PeerHandler
// first and then the quorum.
type netNode struct {
	t     *testing.T
	net   *memnet.Network
	id    int
	dir   model.UUID
	fs    *vfs.Mem
	door  *PeerHandler
	peers *Peers
	wire  *wire.Server
	*testNode
}

func (n *netNode) host() string { return fmt.Sprintf("c%d", n.id) }

// Serve handles the controller listener, which here accepts only requests between voters.
func (n *netNode) Serve(r *wire.Request) {
	if r.Key != Key {
		r.Close(errors.New("not for this test"))
		return
	}
	b, err := n.door.Serve(r.Body, r.Buffer(64))
	if err != nil {
		n.t.Logf("%s: %v", n.host(), err)
		r.Close(err)
		return
	}
	r.Reply(b)
}

// listen starts the PeerHandler. form and run then make the node a voter.
func (n *netNode) listen() {
	n.t.Helper()
	n.door = NewPeerHandler(model.NodeID(n.id), n.dir, "")
	n.peers = NewPeers(n.net.Dialer(n.host()), testConfig(n.fs, n.id, 1).Log, func(v Voter) { n.q.Refused(v) })
	l, err := n.net.Listen(n.host() + ":9093")
	if err != nil {
		n.t.Fatal(err)
	}
	n.wire = wire.NewServer(wire.Config{Listener: l, Name: "CONTROLLER", Handler: n})
	go func() { _ = n.wire.Serve(context.Background()) }()
}

func (n *netNode) run(voters []Voter, cluster model.ClusterID, tune func(*Config)) {
	n.t.Helper()
	cfg := testConfig(n.fs, n.id, uint64(n.id))
	cfg.Voters = voters
	cfg.ClusterID = cluster
	cfg.DirectoryID = n.dir
	cfg.Transport = n.peers
	if tune != nil {
		tune(&cfg)
	}
	n.testNode = startNode(n.t, cfg)
	n.door.Attach(n.q)
}

// kill simulates the death of the process: its connections are reset and its port is closed.
func (n *netNode) kill() {
	n.t.Helper()
	n.net.Kill(n.host())
	n.peers.Close()
	n.testNode.close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = n.wire.Shutdown(ctx)
}

func static(n int) (out []Voter) {
	for i := range n {
		v := voter(i + 1)
		v.DirectoryID = model.ZeroUUID
		out = append(out, v)
	}
	return out
}

// formed forms a quorum of n controllers that know only each other's addresses.
func formed(t *testing.T, n int, tune func(*Config)) []*netNode {
	t.Helper()
	network := memnet.New()
	nodes := make([]*netNode, n)
	type result struct {
		voters  []Voter
		cluster model.ClusterID
		err     error
	}
	results := make([]chan result, n)
	for i := range nodes {
		nodes[i] = &netNode{t: t, net: network, id: i + 1, dir: dirID(i + 1), fs: vfs.NewMem()}
		nodes[i].listen()
		results[i] = make(chan result, 1)
		go func() {
			v, c, err := Form(t.Context(), nodes[i].door, nodes[i].peers, static(n), always)
			results[i] <- result{v, c, err}
		}()
		time.Sleep(time.Second) // fake time: the nodes start one after another
	}
	for i, n := range nodes {
		r := <-results[i]
		if r.err != nil {
			t.Fatal(r.err)
		}
		n.run(r.voters, r.cluster, tune)
	}
	return nodes
}

func activeOf(nodes []*netNode) *netNode {
	for _, n := range nodes {
		if n.testNode != nil && n.q.Status().Active {
			return n
		}
	}
	return nil
}

func awaitActive(t *testing.T, nodes []*netNode) (n *netNode) {
	t.Helper()
	wait.Until(t, "a controller that leads", func() bool {
		n = activeOf(nodes)
		return n != nil
	})
	return n
}

func others(nodes []*netNode, but *netNode) (out []*netNode) {
	for _, n := range nodes {
		if n != but {
			out = append(out, n)
		}
	}
	return out
}

func TestControllersThatKnowOnlyAddressesBecomeAQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := formed(t, 3, nil)
		lead := awaitActive(t, nodes)
		joinBroker(lead.testNode, 7, 1)
		do[*kmsg.CreateTopicsResponse](lead.testNode, createTopics("one"))
		for _, n := range nodes {
			wait.Until(t, n.host()+" to have the topic", func() bool {
				return len(topicNames(n.q.Metadata().Image())) == 1
			})
			if n.q.cfg.ClusterID != lead.q.cfg.ClusterID || n.q.cfg.ClusterID == "" {
				t.Errorf("%s is in cluster %s, the leader in %s", n.host(), n.q.cfg.ClusterID, lead.q.cfg.ClusterID)
			}
		}
		// The leader's process dies. Its port refuses connections, so the others need not wait for
		// a timeout.
		died := time.Now()
		lead.kill()
		rest := others(nodes, lead)
		next := awaitActive(t, rest)
		if took := time.Since(died); took > 500*time.Millisecond {
			t.Errorf("the next leader came after %v", took)
		}
		do[*kmsg.CreateTopicsResponse](next.testNode, createTopics("two"))
		// The old leader restarts with its disk and catches up.
		lead.listen()
		lead.run(nil, lead.q.cfg.ClusterID, nil)
		wait.Until(t, "the old leader to catch up", func() bool {
			return len(topicNames(lead.q.Metadata().Image())) == 2
		})
		for _, n := range nodes {
			n.kill()
		}
	})
}

func TestAVoterThatMissedEverythingGetsASnapshotOverTheNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tune := func(c *Config) {
			c.SnapshotBytes = 2000
			c.KeepEntries = 5
			c.SegmentBytes = 4096
		}
		nodes := formed(t, 3, tune)
		lead := awaitActive(t, nodes)
		joinBroker(lead.testNode, 7, 1)
		late := others(nodes, lead)[0]
		late.kill()
		lateEnd, _ := late.q.rlog.LastIndex()
		for i := range 60 {
			do[*kmsg.CreateTopicsResponse](lead.testNode, createTopics(fmt.Sprintf("t%d", i)))
		}
		wait.Until(t, "a snapshot", func() bool {
			id, ok := lead.q.Metadata().LatestSnapshot()
			return ok && id.End > 100
		})
		synctest.Wait()
		if first, _ := lead.q.rlog.FirstIndex(); first <= lateEnd+1 {
			t.Fatalf("the leader's log starts at %d, so a voter that ends at %d needs no snapshot", first, lateEnd)
		}
		late.listen()
		late.run(lead.q.Status().Voters, lead.q.cfg.ClusterID, tune)
		wait.Until(t, "the late one to catch up", func() bool {
			return len(topicNames(late.q.Metadata().Image())) == 60
		})
		if dump(late.q.Metadata().Image()) != dump(lead.q.Metadata().Image()) {
			t.Error("its image is another")
		}
		for _, n := range nodes {
			n.kill()
		}
	})
}

func TestAControllerWithANewDiskIsNotTakenForAnEmptyOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := formed(t, 3, nil)
		awaitActive(t, nodes)
		lost := nodes[2]
		lost.kill()
		lost.dir = model.UUID{9, 9}
		lost.fs = vfs.NewMem()
		lost.listen()
		_, cluster, err := Form(t.Context(), lost.door, lost.peers, static(3), always)
		if !errors.Is(err, ErrNotVoter) {
			t.Fatalf("got %v, want ErrNotVoter", err)
		}
		if cluster != nodes[0].q.cfg.ClusterID {
			t.Errorf("learned cluster %s, want %s", cluster, nodes[0].q.cfg.ClusterID)
		}
		lost.peers.Close()
		lost.net.Kill(lost.host())
		for _, n := range nodes[:2] {
			n.kill()
		}
	})
}

func TestFormStopsWithItsContextAndListsMissingControllers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &netNode{t: t, net: memnet.New(), id: 1, dir: dirID(1), fs: vfs.NewMem()}
		n.listen()
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		_, _, err := Form(ctx, n.door, n.peers, static(2), always)
		if err == nil || !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v", err)
		}
		t.Log(err)
		n.peers.Close()
		n.net.Kill(n.host())
	})
}

func FuzzPeerHandler(f *testing.F) {
	h := hello{
		node:    3,
		dir:     dirID(3),
		cluster: testCluster,
		voters:  []Voter{voter(1), voter(2)},
		seen:    []model.UUID{dirID(1)},
	}
	f.Add(h.encode([]byte{opHello}))
	f.Add([]byte{opFrames, 0, 0, 0, 1, 1})
	f.Add([]byte{opSnapshot})
	f.Fuzz(func(t *testing.T, b []byte) {
		d := NewPeerHandler(1, dirID(1), testCluster)
		_, _ = d.Serve(b, nil)
		if got, err := parseHello(b); err == nil {
			if again, err := parseHello(got.encode(nil)); err != nil || fmt.Sprint(again) != fmt.Sprint(got) {
				t.Fatalf("%v became %v: %v", got, again, err)
			}
		}
	})
}

// A voter that lost its disk and is configured with no other controllers forms a new cluster. The
// old cluster keeps sending frames to the voter, which must log the cluster mismatch only once.
func TestFramesFromAnotherClusterAreLoggedOnce(t *testing.T) {
	var logged bytes.Buffer
	cfg := testConfig(vfs.NewMem(), 1, 1)
	cfg.Log = slog.New(slog.NewTextHandler(&logged, &slog.HandlerOptions{Level: slog.LevelError}))
	if err := cfg.FS.MkdirAll(cfg.Dir, 0o755); err != nil {
		t.Fatal(err)
	}
	cfg.Controller = testController(1)
	q, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	theirs := model.UUID{7}
	before := dirID(8)
	peer := dirID(2)
	frame := slices.Concat([]byte{frameVersion}, theirs[:], peer[:], before[:])
	for range 3 {
		if err := q.Receive(frame); err == nil {
			t.Error("a frame of another cluster is taken")
		}
	}
	if got := logged.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "theirs="+theirs.String()) {
		t.Errorf("it says %q", got)
	}
	if err := q.Close(); err != nil {
		t.Error(err)
	}
}

// Kafka accepts any string as a cluster ID. A controller without a cluster learns the exact string
// from the others.
func TestAHelloNamesAnyCluster(t *testing.T) {
	for _, id := range []model.ClusterID{
		"", model.ClusterID(model.UUID{1}.String()), model.ClusterID(model.ZeroUUID.String()), "my-cluster-01",
		"abcdefghijklmnopqrstuv", // decodes to 16 bytes, but these encode to a different string that ends in g
	} {
		h := hello{node: 3, dir: dirID(3), cluster: id, voters: []Voter{voter(1)}, seen: []model.UUID{dirID(1)}}
		if got, err := parseHello(h.encode(nil)); err != nil || got.cluster != id {
			t.Errorf("cluster %q became %q: %v", id, got.cluster, err)
		}
	}
}

func TestFollowersWaitForTheFetchTimeoutButElectionsDoNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		nodes := formed(t, 3, func(c *Config) {
			c.ElectionTimeout = time.Second
			c.FetchTimeout = time.Minute
		})
		lead := awaitActive(t, nodes)
		if took := time.Since(began); took > 20*time.Second {
			t.Errorf("the first election took %v", took)
		}
		time.Sleep(time.Minute)
		rest := others(nodes, lead)
		for _, n := range rest {
			lead.net.Cut(lead.host(), n.host(), true)
		}
		time.Sleep(45 * time.Second)
		if activeOf(rest) != nil || activeOf(nodes) != lead {
			t.Error("the leader changed before the fetch timeout")
		}
		time.Sleep(3 * time.Minute)
		if activeOf(rest) == nil {
			t.Error("there is no new leader after the fetch timeout")
		}
		for _, n := range nodes {
			n.kill()
		}
	})
}

// always is the Permit of a controller that has no objection to a new quorum.
func always(context.Context, model.ClusterID, bool) (bool, error) { return true, nil }
