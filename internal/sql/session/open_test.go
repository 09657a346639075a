package session_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql/index"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/ottlatest"
)

// beginWriting writes a row of t with n = id in a transaction, and returns the function that ends the transaction.
func (u *user) beginWriting(id string) func(kgo.TransactionEndTry) {
	producer, err := u.Connect(kgo.TransactionalID("writer-"+id), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	u.must(nil, err)
	u.t.Cleanup(producer.Close)
	u.must(nil, producer.BeginTransaction())
	record := &kgo.Record{Topic: "t", Key: []byte(id), Value: []byte(`{"n":` + id + `}`)}
	u.must(nil, producer.ProduceSync(u.t.Context(), record).FirstErr())
	return func(end kgo.TransactionEndTry) { u.must(nil, clienttest.End(u.t.Context(), producer, end)) }
}

func TestCommittedRecordsCountAfterAnOpenTransaction(t *testing.T) {
	t.Parallel()
	cluster := ottlatest.NewCluster(t, ottlatest.Property("transaction.state.log.num.partitions", "1"))
	indexed, u := newUsers(t, cluster, index.Config{})
	u.createTopic("t", 2)
	u.create("CREATE TABLE rows (id int PRIMARY KEY, n int) WITH (topic = 't')")
	u.write("t", "1", `{"n":1}`, "32", `{"n":0}`)
	endFirst := u.beginWriting("2")
	u.beginWriting("4")(kgo.TryAbort)
	u.beginWriting("8")(kgo.TryCommit)
	endLast := u.beginWriting("16")
	u.write("t", "32", `{"n":32}`)
	cached := newCache(t, roomyPool)
	expectAll := func(sum, ids string) {
		t.Helper()
		u.await(sum, "SELECT sum(n) FROM t")
		u.expect(sum, "SELECT sum(a.n) FROM t a JOIN t b USING (n)")
		u.expectCached(cached, sum, "SELECT sum(n) FROM rows")
		indexed.expectLookup(ids, "SELECT n FROM rows WHERE id IN (2, 4, 8, 32)")
	}
	expectAll("41", "32\n8")
	u.expect("32", "SELECT sum(n) FROM t WHERE _offset > 7")
	inSnapshot := indexed.begin()
	inSnapshot("41", "SELECT sum(n) FROM rows")

	startRunner(t, cluster)
	u.create("CREATE MATERIALIZED VIEW total AS SELECT sum(n) AS n FROM t")
	endFirst(kgo.TryCommit)
	expectAll("43", "2\n32\n8")
	endLast(kgo.TryAbort)
	u.expect("43", "SELECT n FROM total")
	expectAll("43", "2\n32\n8")
	inSnapshot("41", "SELECT sum(n) FROM rows")
	inSnapshot("0", "SELECT count(*) FROM rows WHERE id = 2")
}
