package testbed

import (
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/wait"
)

// Recreate replaces a topic with an empty one that has one partition and a cleanup.policy.
func Recreate(tb testing.TB, bootstrap, topic, policy string) {
	tb.Helper()
	admin := kadm.NewClient(Client(tb, bootstrap))
	_, err := admin.DeleteTopic(tb.Context(), topic)
	check(tb, err)
	_, err = admin.CreateTopic(tb.Context(), 1, 1, map[string]*string{"cleanup.policy": &policy}, topic)
	check(tb, err)
}

// Transact writes records in a transaction, and commits or aborts it.
func Transact(tb testing.TB, bootstrap string, outcome kgo.TransactionEndTry, records ...*kgo.Record) {
	tb.Helper()
	cl := Client(tb, bootstrap, kgo.TransactionalID("testbed"))
	check(tb, cl.BeginTransaction())
	check(tb, cl.ProduceSync(tb.Context(), records...).FirstErr())
	check(tb, clienttest.End(tb.Context(), cl, outcome))
}

// Client returns a client that is closed when the test ends.
func Client(tb testing.TB, bootstrap string, opts ...kgo.Opt) *kgo.Client {
	tb.Helper()
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(bootstrap), kgo.MetadataMinAge(10*time.Millisecond))...)
	check(tb, err)
	tb.Cleanup(cl.Close)
	return cl
}

// EndInGap creates a compacted topic whose offset 0 holds a record, which must have a key, and whose
// offset 1 has been compacted away. The last stable offset is 2, where an open transaction has a
// tombstone. The broker needs a short log.cleaner.backoff.ms.
func EndInGap(tb testing.TB, bootstrap string, record *kgo.Record) {
	tb.Helper()
	const gap = 1
	ctx := tb.Context()
	topic := record.Topic
	cl := Client(tb, bootstrap, kgo.TransactionalID("gap"), kgo.TransactionTimeout(2*Timeout))
	admin := kadm.NewClient(cl)
	configs := map[string]*string{"min.cleanable.dirty.ratio": new("0"), "segment.ms": new("60000")}
	_, err := admin.CreateTopic(ctx, 1, 1, configs, topic)
	check(tb, err)
	Produce(tb, bootstrap, record)
	Produce(tb, bootstrap, &kgo.Record{Topic: topic}) // compaction removes a record without a key
	check(tb, cl.BeginTransaction())
	// Its timestamp starts a new segment. The active one is never compacted.
	open := &kgo.Record{Topic: topic, Key: []byte("open"), Timestamp: time.Now().Add(10 * time.Minute)}
	check(tb, cl.ProduceSync(ctx, open).FirstErr())
	_, err = admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("compact")}}, topic)
	check(tb, err)
	source := fetch.NewTopic(fetch.Via(cl), topic)
	wait.For(tb, "the compaction of "+topic, func() error {
		result := source.Fetch(ctx, 0, fetch.At(gap), fetch.Options{})
		if len(result.Batches) > 0 {
			return errors.New("the record without a key is still there")
		}
		return result.Err
	})
}
