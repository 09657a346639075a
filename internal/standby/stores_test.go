package standby_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
)

const (
	changelog       = "counter-totals-changelog"
	restoreConsumer = "counter-1-StreamThread-1-restore-consumer"
	storeIsAhead    = "OFFSET_OUT_OF_RANGE"
)

// restoreStore reads the changelog to its end as Java's consumer does: without the epoch of its last record, and from
// the end of each batch that it gets. It returns the committed values, followed by any error.
func restoreStore(s *standbytest.Site, clientID string, offset int64) string {
	s.T.Helper()
	client := s.Client(kgo.ClientID(clientID))
	defer client.Close()
	topics, err := kadm.NewClient(client).ListTopics(s.Context(), changelog)
	must(s.T, err)
	var values []string
	for range 20 {
		from := kmsg.NewFetchRequestTopicPartition()
		from.FetchOffset = offset
		from.PartitionMaxBytes = 1 << 20
		req := kmsg.NewPtrFetchRequest()
		req.IsolationLevel = 1
		req.Topics = []kmsg.FetchRequestTopic{
			{Topic: changelog, TopicID: topics[changelog].ID, Partitions: []kmsg.FetchRequestTopicPartition{from}},
		}
		resp, err := req.RequestWith(s.Context(), client)
		must(s.T, err)
		got := &resp.Topics[0].Partitions[0]
		if got.ErrorCode != 0 {
			return strings.Join(append(values, kerr.TypedErrorForCode(got.ErrorCode).Message), " ")
		}
		options := kgo.ProcessFetchPartitionOpts{Offset: offset, IsolationLevel: kgo.ReadCommitted()}
		fetched, next := kgo.ProcessFetchPartition(options, got, kgo.DefaultDecompressor(), nil)
		for _, r := range fetched.Records {
			values = append(values, string(r.Value))
		}
		if next == got.HighWatermark {
			return strings.Join(values, " ")
		}
		offset = next
	}
	return fmt.Sprint(values, " and no progress at ", offset)
}

func failOverChangelog(p *standbytest.Pair) {
	p.B.Follow(name, p.A)
	p.B.AwaitCheckpoint(name)
	p.Cut(true)
	promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
}

func TestOnlyAStoreThatIsAheadOfAFailoverIsOutOfRange(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic(changelog, 1, nil)
		produce(p.A, changelog, 0, "a", "b")
		failOverChangelog(p)
		check := func(later string) {
			t.Helper()
			equal(t, "an empty store", restoreStore(p.B, restoreConsumer, 0), strings.TrimSpace("a b "+later))
			equal(t, "a store at the checkpoint", restoreStore(p.B, restoreConsumer, 2), later)
			equal(t, "a store with one lost update", restoreStore(p.B, restoreConsumer, 3), storeIsAhead)
			equal(t, "a global store", restoreStore(p.B, "counter-1-global-consumer", 900), storeIsAhead)
			equal(t, "any other consumer", restoreStore(p.B, "counter-1-StreamThread-1-consumer", 900), later)
		}
		check("")
		produce(p.B, changelog, 0, "c")
		check("c")

		var before kadm.Offsets
		before.AddOffset(changelog, 0, 500, -1)
		deleted, err := p.B.Admin().DeleteRecords(p.B.Context(), before)
		must(t, err)
		must(t, deleted.Error())
		start := deleted[changelog][0].LowWatermark
		equal(t, "an empty store at a start in the gap", restoreStore(p.B, restoreConsumer, start), "c")
		equal(t, "a lost update before that start", restoreStore(p.B, restoreConsumer, 3), storeIsAhead)
	})
}

func TestStoreWithATransactionThatAFailoverAbortsIsOutOfRange(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic(changelog, 1, nil)
		transact(p.A, "a", changelog)
		begin(p.A, "open", "b", changelog) // at offset 2
		failOverChangelog(p)
		produce(p.B, changelog, 0, "c")
		equal(t, "an empty store", restoreStore(p.B, restoreConsumer, 0), "a c")
		equal(t, "a store without the transaction", restoreStore(p.B, restoreConsumer, 1), "c")
		equal(t, "a store with the transaction", restoreStore(p.B, restoreConsumer, 3), storeIsAhead)
	})
}

func TestEmptyStorePassesAGapAfterCompactedRecords(t *testing.T) {
	withPair(t, 1, quickCompaction(), func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic(changelog, 1, memcluster.Props{
			"cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0",
		})
		update := func(s *standbytest.Site, values ...string) {
			client := producer(s, kgo.DisableIdempotentWrite())
			defer client.Close()
			for _, value := range values {
				record := &kgo.Record{Topic: changelog, Key: []byte(value[:1]), Value: []byte(value)}
				must(t, client.ProduceSync(s.Context(), record).FirstErr())
				pass(2 * time.Second)
			}
		}
		update(p.A, "a1", "b1", "c1")
		failOverChangelog(p)
		update(p.B, "b2", "c2", "d1")
		pass(time.Minute)
		equal(t, "an empty store", restoreStore(p.B, restoreConsumer, 0), "a1 b2 c2 d1")
	})
}
