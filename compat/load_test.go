package compat_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

const (
	skewedTopic      = "orders"
	skewedPartitions = 72
	skewedRate       = 1e6 // bytes per second, to all partitions
)

// Six brokers lead equally many partitions, but broker 1 leads 60% of the traffic. A rebalance by load evens that out,
// and a seventh broker then gets its share without a command. The test takes minutes, because the brokers sample their
// load once a minute. internal/test/placement has more cases, in fake time.
func TestBalancingByLoadLosesNothing(t *testing.T) {
	fullOnly(t)
	if run.target != "ottla" {
		t.Skip("Apache Kafka does not balance by load")
	}
	nodes := newCluster(t, 6, "offsets.topic.num.partitions=6")
	cl := newClient(t, nodes[0].Addr, seeds(nodes))
	defer cl.Close()
	awaitSettled(t, cl, len(nodes))
	stop := writeAndRead(t, nodes, skewedFractions(t, kadm.NewClient(cl), nodes))

	before := ledShares(t, nodes)
	t.Logf("at first, the brokers lead %.2f times the mean", before)
	if part := before[0] / float64(len(nodes)); math.Abs(part-0.6) > 0.05 {
		t.Fatalf("broker 1 leads %.2f of the traffic, want 0.6", part)
	}

	awaitSampled(t, cl)
	began := time.Now()
	said, err := exec.CommandContext(t.Context(), testbed.CoreOttla(t),
		"cluster", "rebalance", "--by-load", "--execute", "-b", nodes[0].Addr).CombinedOutput()
	t.Logf("the command took %v, and the brokers copied %.0f MB:\n%s", since(began), copiedBytes(t, nodes)/1e6, said)
	if err != nil {
		t.Fatal(err)
	}
	after := ledShares(t, nodes)
	t.Logf("after the command, the brokers lead %.2f times the mean", after)
	if slices.ContainsFunc(after, unfair) {
		t.Fatal("a broker is not within 20% of the mean")
	}

	began = time.Now()
	copied := copiedBytes(t, nodes)
	nodes = append(nodes, newGuestOf(t, nodes[0], "ottla", 7))
	awaitSettled(t, cl, len(nodes))
	t.Logf("broker 7 took %v, and the brokers copied %.0f MB", since(began), (copiedBytes(t, nodes)-copied)/1e6)
	after = ledShares(t, nodes)
	t.Logf("with broker 7, the brokers lead %.2f times the mean", after)
	if slices.ContainsFunc(after, unfair) {
		t.Error("with broker 7, a broker is not within 20% of the mean")
	}
	stop()
}

func unfair(share float64) bool { return share < 0.8 || share > 1.2 }

func since(began time.Time) time.Duration { return time.Since(began).Round(time.Second) }

// skewedFractions creates the topic, and returns each partition's fraction of the traffic. The cluster chooses the
// replicas, because a manual assignment would pin them.
func skewedFractions(t *testing.T, admin *kadm.Client, nodes []*broker) []float64 {
	t.Helper()
	if _, err := admin.CreateTopic(t.Context(), skewedPartitions, 3, nil, skewedTopic); err != nil {
		t.Fatal(err)
	}
	inSync(t, nodes, skewedTopic)
	topics, err := admin.ListTopics(t.Context(), skewedTopic)
	if err != nil {
		t.Fatal(err)
	}
	each := skewedPartitions / len(nodes)
	fractions := make([]float64, skewedPartitions)
	leaders := map[int32]int{}
	replicas := map[int32]int{}
	for i, p := range topics[skewedTopic].Partitions {
		fractions[i] = 0.4 / float64(skewedPartitions-each)
		if p.Leader == 1 {
			fractions[i] = 0.6 / float64(each)
		}
		leaders[p.Leader]++
		for _, id := range p.Replicas {
			replicas[id]++
		}
	}
	for _, b := range nodes {
		// The placement of a new topic can give a broker a few replicas more or fewer than the mean.
		if id := int32(b.ID); leaders[id] != each || replicas[id] > 3*each+2 || replicas[id] < 3*each-2 {
			t.Fatalf("the counts are unequal: leaders %v, replicas %v", leaders, replicas)
		}
	}
	return fractions
}

// awaitSettled waits until the cluster has n brokers, and the controller has ended the moves for the new brokers.
func awaitSettled(t *testing.T, cl *kgo.Client, n int) {
	t.Helper()
	seed := cl.SeedBrokers()[0]
	unsettled := func(b balance.Broker) bool { return b.Down || b.Fill || b.Newcomer }
	err := wait.Every(t.Context(), time.Second, 5*time.Minute, func() error {
		view, err := operation.Call[balance.View](t.Context(), seed, balance.DescribeOperation, struct{}{})
		if err == nil && (len(view.Brokers) != n || slices.ContainsFunc(view.Brokers, unsettled)) {
			err = fmt.Errorf("the brokers are %+v", view.Brokers)
		}
		return err
	})
	if err != nil {
		t.Fatalf("waiting for %d brokers without a task: %v", n, err)
	}
}

// awaitSampled waits until the controller's average has a quarter of the clients' traffic. The first sample may have
// been taken before the clients started, and a plan from an idle minute would move nothing.
func awaitSampled(t *testing.T, cl *kgo.Client) {
	t.Helper()
	seed := cl.SeedBrokers()[0]
	err := wait.Every(t.Context(), time.Second, 5*time.Minute, func() error {
		view, err := operation.Call[balance.LoadView](t.Context(), seed, balance.LoadOperation, balance.LoadRequest{})
		var led float64
		for _, b := range view.Brokers {
			led += b.Usage[balance.Led]
		}
		if err == nil && led < 2*skewedRate/4 {
			err = fmt.Errorf("the brokers lead %.0f bytes per second", led)
		}
		return err
	})
	if err != nil {
		t.Fatalf("waiting for a sample of the load: %v", err)
	}
}

// writeAndRead starts a producer that numbers the records of each partition, and a group's consumer. An error of
// either client fails the test. stop ends both, and checks that the consumer has read each record once.
func writeAndRead(t *testing.T, nodes []*broker, fractions []float64) (stop func()) {
	t.Helper()
	const every = 250 * time.Millisecond
	producer := newClient(t, nodes[0].Addr, seeds(nodes), kgo.RequiredAcks(kgo.AllISRAcks()),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	consumer := newClient(t, nodes[0].Addr, seeds(nodes), kgo.ConsumeTopics(skewedTopic), kgo.ConsumerGroup("billing"))
	var clients sync.WaitGroup
	t.Cleanup(func() {
		clients.Wait()
		producer.Close()
		consumer.Close()
	})
	ctx := t.Context()
	writing, stopWriting := context.WithCancel(ctx)
	written := make(chan uint64, 1) // the number of records in each partition
	clients.Go(func() {
		var n uint64
		var slowest time.Duration
		for tick := time.Tick(every); writing.Err() == nil; <-tick {
			var records []*kgo.Record
			for i, fraction := range fractions {
				value := make([]byte, int(fraction*skewedRate*every.Seconds()))
				binary.BigEndian.PutUint64(value, n)
				records = append(records, &kgo.Record{Topic: skewedTopic, Partition: int32(i), Value: value})
			}
			began := time.Now()
			if err := producer.ProduceSync(ctx, records...).FirstErr(); err != nil && ctx.Err() == nil {
				t.Errorf("producing: %v", err)
			}
			slowest = max(slowest, time.Since(began))
			n++
		}
		t.Logf("the producer wrote %d records, and waited at most %v", n*skewedPartitions, slowest)
		written <- n
	})
	var read [skewedPartitions]atomic.Uint64
	clients.Go(func() {
		for fetches := consumer.PollFetches(ctx); ctx.Err() == nil; fetches = consumer.PollFetches(ctx) {
			fetches.EachError(func(_ string, p int32, err error) { t.Errorf("consuming partition %d: %v", p, err) })
			fetches.EachRecord(func(r *kgo.Record) {
				got := binary.BigEndian.Uint64(r.Value)
				if want := read[r.Partition].Swap(got + 1); got != want {
					t.Errorf("partition %d has record %d at offset %d, want %d", r.Partition, got, r.Offset, want)
				}
			})
		}
	})
	awaitRead := func(n uint64) {
		for i := range read {
			wait.Until(t, fmt.Sprintf("%d records of partition %d", n, i), func() bool { return read[i].Load() >= n })
		}
	}
	awaitRead(1)
	return func() {
		stopWriting()
		n := <-written
		awaitRead(n)
		for p, end := range endOffsets(t, nodes[0].Addr, skewedTopic) {
			if uint64(end) != n {
				t.Errorf("partition %d has %d records, want %d", p, end, n)
			}
		}
	}
}

// ledShares returns the bytes that each broker exchanges with the clients, as a multiple of the mean. It measures until
// the clients have written and read ten seconds' worth of records.
func ledShares(t *testing.T, nodes []*broker) []float64 {
	t.Helper()
	const led = "ottla_topic_bytes_(?:in|out)_total"
	start := skewedCounters(t, nodes, led)
	shares := make([]float64, len(nodes))
	var total float64
	err := wait.Every(t.Context(), 2*time.Second, wait.Limit, wait.True(func() bool {
		total = 0
		for i, count := range skewedCounters(t, nodes, led) {
			shares[i] = count - start[i]
			total += shares[i]
		}
		return total >= 2*10*skewedRate
	}))
	if err != nil {
		t.Fatalf("the clients have exchanged only %.0f bytes: %v", total, err)
	}
	for i := range shares {
		shares[i] *= float64(len(nodes)) / total
	}
	return shares
}

// copiedBytes returns the bytes that the leaders have sent to followers, beyond the two usual copies of each record.
func copiedBytes(t *testing.T, nodes []*broker) (copied float64) {
	t.Helper()
	in := skewedCounters(t, nodes, "ottla_topic_bytes_in_total")
	for i, sent := range skewedCounters(t, nodes, "ottla_topic_replicated_bytes_total") {
		copied += sent - 2*in[i]
	}
	return copied
}

// skewedCounters returns each broker's sum of the topic's metrics whose names match a pattern.
func skewedCounters(t *testing.T, nodes []*broker, pattern string) []float64 {
	t.Helper()
	series := regexp.MustCompile(`(?m)^` + pattern + `\{topic="` + skewedTopic + `"\} (\S+)$`)
	sums := make([]float64, len(nodes))
	for i, b := range nodes {
		addr := strings.TrimPrefix(b.Command[len(b.Command)-1], "ottla.http.listener=")
		resp, err := http.Get("http://" + addr + "/metrics")
		if err != nil {
			t.Fatal(err)
		}
		page, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil || resp.StatusCode != http.StatusOK {
			t.Fatalf("the metrics of broker %d: %s, %v", i+1, resp.Status, err)
		}
		for _, match := range series.FindAllSubmatch(page, -1) {
			value, err := strconv.ParseFloat(string(match[1]), 64)
			if err != nil {
				t.Fatal(err)
			}
			sums[i] += value
		}
	}
	return sums
}
