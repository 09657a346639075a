package testbed

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Consume returns the first n committed records of a topic, which need not exist yet.
func Consume(tb testing.TB, bootstrap, topic string, n int) []*kgo.Record {
	tb.Helper()
	cl, err := kgo.NewClient(
		kgo.SeedBrokers(bootstrap),
		kgo.ConsumeTopics(topic),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.MetadataMinAge(50*time.Millisecond),
		kgo.MetadataMaxAge(250*time.Millisecond),
	)
	check(tb, err)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(tb.Context(), Timeout)
	defer cancel()
	var records []*kgo.Record
	for len(records) < n {
		records = append(records, cl.PollRecords(ctx, n-len(records)).Records()...)
		if ctx.Err() != nil {
			tb.Fatalf("timeout: topic %s has %d of %d records", topic, len(records), n)
		}
	}
	return records
}

// Produce writes records and waits for their acknowledgements. The broker creates missing topics.
func Produce(tb testing.TB, bootstrap string, records ...*kgo.Record) {
	tb.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.AllowAutoTopicCreation(),
		kgo.MetadataMinAge(50*time.Millisecond))
	check(tb, err)
	defer cl.Close()
	check(tb, cl.ProduceSync(tb.Context(), records...).FirstErr())
}
