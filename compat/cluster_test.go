package compat_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// newCluster creates n combined broker and controller nodes. It starts them together, because a new
// quorum waits for all voters on its first start.
func newCluster(t *testing.T, n int, extra ...string) []*broker {
	t.Helper()
	return newClusterIn(t, n, nil, extra...)
}

// newClusterIn is like newCluster, but runs the nodes on the hosts of a network; nil means
// loopback.
func newClusterIn(t *testing.T, n int, in *network, extra ...string) []*broker {
	t.Helper()
	nodes := prepareCluster(t, n, in, extra...)
	launchAll(t, nodes)
	return nodes
}

func launchAll(t *testing.T, nodes []*broker) {
	t.Helper()
	for _, b := range nodes {
		b.launch(t)
	}
	for _, b := range nodes {
		b.AwaitListener(t, b.Addr)
	}
}

// prepareCluster creates and configures the nodes of a cluster without starting them.
func prepareCluster(t *testing.T, n int, in *network, extra ...string) []*broker {
	t.Helper()
	return prepareSecuredCluster(t, n, in, nil, extra...)
}

// prepareSecuredCluster is like prepareCluster, but secures all listeners unless s is nil.
func prepareSecuredCluster(t *testing.T, n int, in *network, s *security, extra ...string) []*broker {
	t.Helper()
	cluster := testbed.NewCluster(t, n)
	nodes := make([]*broker, n)
	for i, node := range cluster {
		nodes[i] = &broker{Node: node, kind: "ottla"}
		node.Listener = s.listener()
		if in != nil {
			h := in.node(i)
			node.Addr = h.ip + ":9092"
			node.Controller = h.ip + ":9093"
			nodes[i].in = []string{"ip", "netns", "exec", h.ns}
		}
	}
	for i, b := range nodes {
		lines := cluster.Membership(
			b.Node,
			"min.insync.replicas=2", "default.replication.factor=3",
			"offsets.topic.replication.factor=3", "offsets.topic.num.partitions=4",
			"transaction.state.log.replication.factor=3", "transaction.state.log.num.partitions=4",
			"group.initial.rebalance.delay.ms=0",
		)
		b.configure(t, slices.Concat(lines, extra, s.properties(i))...)
	}
	return nodes
}

func seeds(nodes []*broker) kgo.Opt {
	var addrs []string
	for _, b := range nodes {
		addrs = append(addrs, b.Addr)
	}
	return kgo.SeedBrokers(addrs...)
}

// replicated creates a topic with replication factor 3 and waits until every node knows it.
func replicated(t *testing.T, nodes []*broker, name string, partitions int32) {
	t.Helper()
	cl := newClient(t, nodes[0].Addr, seeds(nodes))
	defer cl.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	req := kmsg.NewPtrCreateTopicsRequest()
	req.TimeoutMillis = 30000
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic = name
	topic.NumPartitions = partitions
	topic.ReplicationFactor = int16(len(nodes))
	req.Topics = append(req.Topics, topic)
	wait.For(t, "the creation of the topic", func() error { // the brokers register one after the other
		resp, err := req.RequestWith(ctx, cl)
		if err != nil {
			return err
		}
		return kerrOf(resp.Topics[0].ErrorCode)
	})
	inSync(t, nodes, name)
}

// inSync waits until every node reports a full ISR for every partition of the topics.
func inSync(t *testing.T, nodes []*broker, topics ...string) {
	t.Helper()
	cl := newClient(t, nodes[0].Addr, seeds(nodes))
	defer cl.Close()
	wait.For(t, "all replicas in sync", func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		req := kmsg.NewPtrMetadataRequest()
		for _, name := range topics {
			rt := kmsg.NewMetadataRequestTopic()
			rt.Topic = &name
			req.Topics = append(req.Topics, rt)
		}
		for _, b := range cl.SeedBrokers() {
			resp, err := b.Request(ctx, req)
			if err != nil {
				return err
			}
			for _, rt := range resp.(*kmsg.MetadataResponse).Topics {
				if err := kerrOf(rt.ErrorCode); err != nil {
					return fmt.Errorf("%s: %w", *rt.Topic, err)
				}
				for _, p := range rt.Partitions {
					if len(p.ISR) != len(p.Replicas) {
						return fmt.Errorf("%s-%d: in sync are %v of %v", *rt.Topic, p.Partition, p.ISR, p.Replicas)
					}
				}
			}
		}
		return nil
	})
}

// faultSeed returns the seed that decides a test's faults and records, and logs it.
func faultSeed(t *testing.T) uint64 {
	t.Helper()
	t.Logf("to repeat these faults: OTTLA_SEED=%d OTTLA_COMPAT_ROUNDS=%d", seed.One(), run.rounds)
	return seed.One()
}

// A fault is a failure injected into a cluster. It calls the callback goesOn while the remaining
// nodes must be making progress, and returns once the failure is repaired.
type fault struct {
	name   string
	strike func(goesOn func())
}

// processFaults returns the faults that affect the nodes' processes.
func processFaults(t *testing.T, nodes []*broker, rng *rand.Rand, topics ...string) []fault {
	t.Helper()
	any := func() *broker { return nodes[rng.IntN(len(nodes))] }
	up := func(bs ...*broker) { launchAll(t, bs) }
	down := func(name string, end func(*broker)) fault {
		return fault{name, func(goesOn func()) {
			b := any()
			end(b)
			goesOn()
			up(b)
		}}
	}
	return []fault{
		down("kill -9", func(b *broker) { b.Kill() }),
		down("a stop", func(b *broker) { b.stop(t) }),
		{"a pause", func(goesOn func()) {
			b := any()
			b.Pause()
			goesOn()
			b.Resume()
		}},
		{"kill -9 of two at once", func(func()) { // with two of three nodes down, the cluster cannot make progress
			order := rng.Perm(len(nodes))
			a := nodes[order[0]]
			b := nodes[order[1]]
			a.Kill()
			b.Kill()
			up(a, b)
		}},
		{"kill -9 of all at once", func(func()) {
			for _, b := range nodes {
				b.Send(syscall.SIGKILL)
			}
			for _, b := range nodes {
				b.Kill()
			}
			up(nodes...)
		}},
		{"kill -9 of the one that leads everything", func(goesOn func()) {
			order := rng.Perm(len(nodes))
			for _, i := range order[1:] { // their partitions move to the remaining node
				nodes[i].stop(t)
				up(nodes[i])
				inSync(t, nodes, topics...)
			}
			b := nodes[order[0]]
			b.Kill()
			goesOn()
			up(b)
		}},
		{"a rolling restart", func(goesOn func()) {
			for _, b := range nodes {
				b.stop(t)
				goesOn()
				up(b)
				inSync(t, nodes, topics...)
			}
		}},
	}
}

// injectFaults injects the faults one at a time, in an order chosen by rng. It waits for a full ISR
// before each, because the guarantees do not cover overlapping faults.
func injectFaults(t *testing.T, nodes []*broker, faults []fault, rng *rand.Rand, topics []string, goesOn func()) {
	t.Helper()
	var order []int
	for round := range run.rounds {
		if round%len(faults) == 0 {
			order = rng.Perm(len(faults))
		}
		f := faults[order[round%len(faults)]]
		inSync(t, nodes, topics...)
		began := time.Now()
		f.strike(func() {
			goesOn()
			t.Logf("%s: it goes on after %v", f.name, time.Since(began).Round(time.Millisecond))
		})
		goesOn()
		t.Logf("%s: mended after %v", f.name, time.Since(began).Round(time.Millisecond))
	}
}

// In a three-node cluster with min.insync.replicas=2 and acks=all, no acknowledged record is lost,
// duplicated or changed by any process failure.
func TestAClusterLosesNothing(t *testing.T) {
	setUp(t)
	t.Parallel()
	loseNothing(t, nil, func(nodes []*broker, rng *rand.Rand, topics []string) []fault {
		return processFaults(t, nodes, rng, topics...)
	})
}

// No acknowledged record is lost when one node is partitioned from the network, with or without its
// clients, in one or both directions.
func TestAClusterWithCutNetworksLosesNothing(t *testing.T) {
	fullOnly(t)
	w := newNetwork(t, 3)
	loseNothing(t, w, func(nodes []*broker, rng *rand.Rand, _ []string) []fault {
		cut := func(name string, from, to func(i int) []*netHost) fault {
			return fault{name, func(goesOn func()) {
				i := rng.IntN(len(nodes))
				each := func(do func(from, to *netHost)) {
					for _, h := range from(i) {
						do(h, w.node(i))
					}
					for _, h := range to(i) {
						do(w.node(i), h)
					}
				}
				each(w.cut)
				goesOn()
				each(w.heal)
			}}
		}
		none := func(int) []*netHost { return nil }
		return []fault{
			cut("a node is cut off from the others", w.others, w.others),
			cut("a node is cut off from everybody", w.everybody, w.everybody),
			cut("the others do not hear a node", none, w.others),
			cut("a node does not hear the others", w.others, none),
			cut("nobody hears a node", none, w.everybody),
		}
	})
}

// loseNothing runs clients while faults are injected, and verifies the acknowledged and consumed
// records.
func loseNothing(t *testing.T, in *network, faults func(nodes []*broker, rng *rand.Rand, topics []string) []fault) {
	t.Helper()
	if run.target != "ottla" {
		t.Skip("three JVMs are not what is tested here")
	}
	seed := faultSeed(t)
	nodes := newClusterIn(t, 3, in, "log.segment.bytes=4194304",
		"log.retention.ms=-1", "broker.session.timeout.ms=3000", "broker.heartbeat.interval.ms=500")
	loseNothingOn(t, nodes, seed, faults)
}

func loseNothingOn(
	t *testing.T, nodes []*broker, seed uint64, faults func(nodes []*broker, rng *rand.Rand, topics []string) []fault,
) {
	t.Helper()
	ledgers := []*ledger{newLedger("once", true), newLedger("atleastonce", false)}
	topics := []string{"once", "atleastonce", "rdkafka"}
	for _, topic := range topics {
		replicated(t, nodes, topic, killPartitions)
	}
	stop := work(t, seed, ledgers, kgo.AllISRAcks(), nodes[0].Addr, seeds(nodes))
	stopOther := rdkafka(t, nodes, "rdkafka")
	rng := rand.New(rand.NewPCG(seed, 99))
	awaitAcks(t, ledgers, 200)
	injectFaults(t, nodes, faults(nodes, rng, topics), rng, topics, func() { awaitAcks(t, ledgers, 10+rng.IntN(1000)) })
	awaitAcks(t, ledgers, 200)
	stop()
	other := stopOther()
	inSync(t, nodes, topics...)
	check := func(when, addr string) {
		t.Helper()
		check(t, when, addr, ledgers)
		checkLines(t, when, addr, "rdkafka", other)
	}
	check("after the last fault", nodes[0].Addr)
	for _, l := range ledgers {
		t.Logf("%s: %v sent, %d acknowledged", l.topic, l.sent, l.ackedTotal())
	}
	for i, b := range nodes { // stop each node in turn, so that the other replicas become leaders and their data is checked too
		b.stop(t)
		check("without "+b.Addr, nodes[(i+1)%len(nodes)].Addr)
		b.launch(t)
		b.AwaitListener(t, b.Addr)
		inSync(t, nodes, topics...)
	}
}

// rdkafka writes numbered lines to partition 0 with librdkafka's idempotent producer. The returned
// function stops it and returns the number of lines.
func rdkafka(t *testing.T, nodes []*broker, topic string) (stop func() int) {
	t.Helper()
	if !testbed.Installed("kcat") {
		t.Run("librdkafka", func(t *testing.T) { testbed.Program(t, "kcat") }) // report the missing kcat as a skipped subtest
		return func() int { return 0 }
	}
	var addrs []string
	for _, b := range nodes {
		addrs = append(addrs, b.Addr)
	}
	args := []string{
		"-P", "-E", "-b", strings.Join(addrs, ","), "-t", topic, "-p", "0",
		"-X", "enable.idempotence=true", "-X", "message.timeout.ms=120000", "-X", "queue.buffering.max.messages=100",
		"-X", "linger.ms=2",
	}
	cmd := exec.Command(testbed.Program(t, "kcat"), append(args, run.authFor(addrs[0]).kcat...)...)
	process.DieWithParent(cmd)
	lines, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	var said bytes.Buffer
	cmd.Stderr = &said
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	written := make(chan int, 1)
	go func() {
		n := 0
		for tick := time.NewTicker(2 * time.Millisecond); ctx.Err() == nil; <-tick.C {
			if _, err := fmt.Fprintln(lines, n); err != nil {
				break
			}
			n++
		}
		lines.Close()
		written <- n
	}()
	stop = sync.OnceValue(func() int {
		cancel()
		n := <-written
		if err := cmd.Wait(); err != nil {
			t.Errorf("librdkafka did not deliver everything: %v\n%s", err, said.String())
		}
		return n
	})
	t.Cleanup(func() { stop() })
	return stop
}

// checkLines checks that partition 0 has the lines 0 … n-1, each once and in order.
func checkLines(t *testing.T, when, addr, topic string, n int) {
	t.Helper()
	next := 0
	readTopic(t, addr, topic, func(r *kgo.Record) {
		if got := string(r.Value); got != fmt.Sprint(next) {
			t.Errorf("%s, %s: line %s at offset %d, want %d", when, topic, got, r.Offset, next)
		}
		next++
	})
	if next != n {
		t.Errorf("%s, %s has %d lines, want %d", when, topic, next, n)
	}
}
