package compat_test

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
)

// streamsApp is one process that runs java/Streams.java, with its own state store.
type streamsApp struct {
	*process.Node
}

func newStreamsApp(t *testing.T, b *broker, name string, settings ...string) *streamsApp {
	t.Helper()
	a := &streamsApp{process.NewNode(t.TempDir(), "")}
	class := javaPeer{"kafka-streams", serverVersion}.class(t, "Streams")
	args := []string{b.Addr, "counter", "words", "counts", filepath.Join(a.Dir, name)}
	a.Command = slices.Concat(class.process(t), args, settings)
	return a
}

func (a *streamsApp) start(t *testing.T) {
	t.Helper()
	testbed.StartNodes(t, a.Node)
}

// A Kafka Streams application with two processes counts words with exactly_once_v2, using a
// repartition topic and a store with a changelog. Its processes are killed and stopped, and the
// broker is killed. Every count of every word must appear exactly once and in order.
//
// Apache Kafka does not always pass. In two of five runs, kill -9 of the broker left a hanging
// transaction in two partitions (shown by DescribeProducers but not by DescribeTransactions), which
// blocks read_committed consumers forever. In another run, the application failed with
// INVALID_TXN_STATE (KAFKA-20785). If either happens against Kafka, the test reports it and is
// skipped.
func TestStreamsCountsExactlyOnce(t *testing.T) {
	fullOnly(t)
	countThroughFaults(t)
}

// The same application gets its tasks, with standby tasks, from a streams group (KIP-1071).
func TestStreamsGroupCountsExactlyOnce(t *testing.T) {
	fullOnly(t)
	countThroughFaults(t, "group.protocol=streams")
}

// quickStreamsGroups are the properties of a broker whose streams groups rebalance quickly.
func quickStreamsGroups() []string {
	return []string{
		"group.streams.min.session.timeout.ms=6000",
		"group.streams.session.timeout.ms=6000",
		"group.streams.initial.rebalance.delay.ms=0",
		"group.streams.min.heartbeat.interval.ms=500",
		"group.streams.heartbeat.interval.ms=500",
		"group.streams.num.standby.replicas=1",
	}
}

func countThroughFaults(t *testing.T, settings ...string) {
	t.Helper()
	seed := faultSeed(t)
	rng := rand.New(rand.NewPCG(seed, 7))
	b := newBroker(
		t,
		append(
			quickStreamsGroups(),
			"log.retention.ms=-1",
			"transaction.abort.timed.out.transaction.cleanup.interval.ms=500",
		)...,
	)
	b.createTopic(t, "words", 3)
	b.createTopic(t, "counts", 3)
	apps := []*streamsApp{newStreamsApp(t, b, "a", settings...), newStreamsApp(t, b, "b", settings...)}
	for _, a := range apps {
		a.start(t)
	}
	sent := map[string]int{}
	total := 0
	producer := newClient(t, b.Addr)
	defer producer.Close()
	send := func(n int) {
		t.Helper()
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		var rs []*kgo.Record
		for range n {
			word := fmt.Sprintf("word-%02d", rng.IntN(40))
			sent[word]++
			rs = append(rs, &kgo.Record{Topic: "words", Value: []byte(word)})
		}
		if err := producer.ProduceSync(ctx, rs...).FirstErr(); err != nil {
			t.Fatal(err)
		}
		total += n
	}
	counts := newCounts(t, b)
	defer counts.cl.Close()
	send(500)
	counts.await(t, total, apps)
	for _, fault := range []struct {
		what string
		do   func()
	}{
		{"kill -9 of the broker", func() {
			b.Kill()
			b.start(t)
		}},
		{"kill -9 of a process", func() {
			apps[0].Kill()
			apps[0].start(t)
		}},
		{"kill -9 of the broker, again", func() {
			b.Kill()
			b.start(t)
		}},
		{
			"a process stops and comes back",
			func() {
				apps[1].Send(syscall.SIGTERM)
				<-apps[1].Done()
				apps[1].start(t)
			},
		},
		{"kill -9 of everything", func() {
			b.Kill()
			apps[0].Kill()
			apps[1].Kill()
			b.start(t)
			apps[0].start(t)
			apps[1].start(t)
		}},
	} {
		send(500)
		counts.await(t, total-400, apps) // wait until only some of the records have been processed
		began := time.Now()
		fault.do()
		send(200)
		counts.await(t, total, apps)
		t.Logf("%s: all %d counts are there after %v", fault.what, total, time.Since(began).Round(100*time.Millisecond))
	}
	for word, n := range sent {
		if got := counts.of[word]; got != n {
			t.Errorf("%s was counted to %d of %d", word, got, n)
		}
	}
	for _, a := range apps {
		a.Send(syscall.SIGTERM)
		<-a.Done()
	}
	b.stop(t)
	if b.kind == "ottla" {
		dumpAll(t, b.Data)
	}
}

// counts holds the records that a read_committed consumer has read from the output topic, which is
// named "counts".
type counts struct {
	kind string // kind of broker: "ottla" or "kafka"
	cl   *kgo.Client
	of   map[string]int // last count seen for each word
	seen int
}

func newCounts(t *testing.T, b *broker) *counts {
	t.Helper()
	return &counts{
		kind: b.kind,
		cl: newClient(
			t,
			b.Addr,
			kgo.ConsumeTopics("counts"),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
			kgo.FetchIsolationLevel(kgo.ReadCommitted()),
			kgo.FetchMaxWait(100*time.Millisecond),
		),
		of: map[string]int{},
	}
}

// await consumes until it has seen n word count records. Each count must be one more than the
// previous count of the same word.
func (c *counts) await(t *testing.T, n int, apps []*streamsApp) {
	t.Helper()
	timeout := 2 * time.Minute
	if c.kind == "kafka" {
		timeout *= 2 // this broker takes longer to recover
	}
	for deadline := time.Now().Add(timeout); c.seen < n; {
		c.poll(t)
		for _, a := range apps {
			text, err := os.ReadFile(a.Log)
			if err != nil || !strings.Contains(string(text), "cannot go on") {
				continue
			}
			if c.kind == "kafka" && strings.Contains(string(text), "cannot go on: InvalidTxnState") {
				t.Skipf("an application of Apache Kafka's ended: %s", a.Tail())
			}
			t.Fatalf("an application ended: %s", text)
		}
		if t.Failed() {
			t.FailNow()
		}
		if c.seen < n && time.Now().After(deadline) {
			if hanging := c.explain(t); c.kind == "kafka" && len(hanging) > 0 {
				t.Skipf("Apache Kafka has transactions that nobody will end: %s", strings.Join(hanging, ", "))
			}
			t.Fatalf("%d counts of %d after %v", c.seen, n, timeout)
		}
	}
}

// poll consumes records for a short time.
func (c *counts) poll(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	c.cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
		got, err := strconv.Atoi(string(r.Value))
		word := string(r.Key)
		if err != nil || got != c.of[word]+1 {
			t.Errorf("%s is counted %q after %d", word, r.Value, c.of[word])
		}
		c.of[word] = got
		c.seen++
	})
}

// explain logs the broker state that blocks consumers, and returns the hanging transactions: those
// open in a partition that no coordinator will end.
func (c *counts) explain(t *testing.T) (hanging []string) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	adm := kadm.NewClient(c.cl)
	known := map[int64]bool{} // producers whose transaction a coordinator will end
	described, err := adm.DescribeTransactions(ctx)
	t.Logf("transactions: %v", err)
	for _, tx := range described.Sorted() {
		t.Logf("  %s: %s, producer %d in epoch %d, %v", tx.TxnID, tx.State, tx.ProducerID, tx.ProducerEpoch, tx.Topics)
		known[tx.ProducerID] = known[tx.ProducerID] || tx.State == "Ongoing" || strings.HasPrefix(tx.State, "Prepare")
	}
	topics, err := adm.ListTopics(ctx)
	if err != nil {
		t.Logf("topics: %v", err)
	}
	producers, err := adm.DescribeProducers(ctx, topics.TopicsSet())
	t.Logf("open in partitions: %v", err)
	producers.EachProducer(func(p kadm.DescribedProducer) {
		if p.CurrentTxnStartOffset < 0 {
			return
		}
		text := fmt.Sprintf("%s-%d from offset %d on by producer %d in epoch %d",
			p.Topic, p.Partition, p.CurrentTxnStartOffset, p.ProducerID, p.ProducerEpoch)
		t.Logf("  %s, last record at %v", text, time.UnixMilli(p.LastTimestamp).Format(time.TimeOnly))
		if !known[p.ProducerID] {
			hanging = append(hanging, text)
		}
	})
	lags, err := adm.Lag(ctx, "counter")
	t.Logf("the group: %v", err)
	lags.Each(func(g kadm.DescribedGroupLag) {
		for _, l := range g.Lag.Sorted() {
			t.Logf("  %s with %d members, %s-%d: committed %d of %d",
				g.State, len(g.Members), l.Topic, l.Partition, l.Commit.At, l.End.Offset)
		}
	})
	return hanging
}

// An application that runs in a streams group on Apache Kafka continues, with the same member and
// without a restart, when Ottla takes over the log directory.
func TestStreamsGroupMovesBetweenBrokers(t *testing.T) {
	fullOnly(t)
	b := newBrokerOf(t, "kafka", quickStreamsGroups()...)
	b.createTopic(t, "words", 3)
	b.createTopic(t, "counts", 3)
	apps := []*streamsApp{newStreamsApp(t, b, "a", "group.protocol=streams")}
	apps[0].start(t)
	counts := newCounts(t, b)
	defer counts.cl.Close()
	producer := newClient(t, b.Addr)
	defer producer.Close()
	var first string
	for round, kind := range []string{"kafka", "ottla"} {
		if round > 0 {
			b.stop(t)
			b.kind = kind
			b.start(t)
		}
		for i := range 100 {
			producer.Produce(t.Context(), &kgo.Record{Topic: "words", Value: fmt.Appendf(nil, "word-%d", i%7)}, nil)
		}
		counts.await(t, 100*(round+1), apps)
		resp, err := (&kmsg.StreamsGroupDescribeRequest{Groups: []string{"counter"}}).RequestWith(t.Context(), producer)
		if err != nil || resp.Groups[0].ErrorCode != 0 {
			t.Fatalf("%s: %+v, %v", kind, resp, err)
		}
		g := resp.Groups[0]
		state := fmt.Sprintf("%+v", *g.Topology)
		for _, m := range slices.SortedFunc(
			slices.Values(g.Members),
			func(a, b kmsg.StreamsGroupDescribeResponseGroupMember) int {
				return strings.Compare(a.MemberID, b.MemberID)
			},
		) {
			state += " " + m.MemberID
		}
		if first = cmp.Or(first, state); state != first {
			t.Errorf("Ottla has\n%s\nKafka had\n%s", state, first)
		}
	}
}
