package node_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/leak"
)

// The transaction coordinator, the partitions and the group are spread over two brokers, so
// verifications and markers cross the network.
func TestTransactionsOverTwoBrokers(t *testing.T) {
	leak.Check(t)
	f := newFleet(t)
	f.controller(nil, txnProps)
	f.broker(1, nil, txnProps)
	f.broker(2, nil, txnProps)
	c := f.dial("b1:9092")
	c.create("in", 4)
	c.create("out", 4)
	c.c.Close()

	client := func(opts ...kgo.Opt) []kgo.Opt {
		return append([]kgo.Opt{
			kgo.SeedBrokers("b1:9092"),
			kgo.Dialer(func(ctx context.Context, _, addr string) (net.Conn, error) {
				return f.Net.Dial(ctx, "client", addr)
			}),
			kgo.MetadataMinAge(50 * time.Millisecond),
			kgo.RetryBackoffFn(func(int) time.Duration { return 50 * time.Millisecond }),
			kgo.RecordPartitioner(kgo.ManualPartitioner()),
			kgo.UnknownTopicRetries(-1), // broker 2 may learn of the topics later
		}, opts...)
	}
	producer, err := kgo.NewClient(client()...)
	if err != nil {
		t.Fatal(err)
	}
	const records = 40
	fillTopic(t, producer, "in", 4, 0, records)
	producer.Close()

	s, err := kgo.NewGroupTransactSession(client(
		kgo.TransactionalID("tx"),
		kgo.ConsumerGroup("g"),
		kgo.ConsumeTopics("in"),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(100*time.Millisecond),
	)...)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	// Consumed records are produced again, up to three per transaction. Every third transaction is
	// aborted, and its records are reprocessed.
	for done, round := 0, 0; done < records; round++ {
		polled := s.Client().PollRecords(ctx, 3)
		if err := polled.Err(); err != nil {
			t.Fatal(err)
		}
		if polled.Empty() {
			continue
		}
		if err := s.Begin(); err != nil {
			t.Fatal(err)
		}
		var out []*kgo.Record
		polled.EachRecord(func(r *kgo.Record) {
			out = append(out, &kgo.Record{Topic: "out", Partition: (r.Partition + 1) % 4, Value: r.Value})
		})
		// Aborting before any record is sent could overtake the completion of the previous
		// transaction. The producer would then be treated as fenced, as in Kafka.
		if err := s.ProduceSync(ctx, out...).FirstErr(); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		try := kgo.TransactionEndTry(round%3 != 1)
		committed, err := s.End(ctx, try)
		if err != nil || committed != bool(try) {
			t.Fatalf("round %d: committed %v, %v", round, committed, err)
		}
		if committed {
			done += polled.NumRecords()
		}
	}
	s.Close()

	reader, err := kgo.NewClient(
		client(
			kgo.ConsumeTopics("out"),
			kgo.FetchIsolationLevel(kgo.ReadCommitted()),
			kgo.FetchMaxWait(100*time.Millisecond),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		)...,
	)
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	var got, want []string
	for len(got) < records {
		fetches := reader.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("%d records: %v", len(got), err)
		}
		fetches.EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
	}
	for i := range records {
		want = append(want, fmt.Sprint(i))
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("read %q", got)
	}
}
