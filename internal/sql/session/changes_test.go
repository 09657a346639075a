package session_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/index"
	"ottla.dev/ottla/ottlatest"
)

// Each writer has its own session, and so shares nothing with the others but the cluster.
func TestConcurrentWritersLoseNoUpdateAndShareNoKey(t *testing.T) {
	t.Parallel()
	const rounds = 6
	cluster := ottlatest.NewCluster(t)
	indexed, u := newUsers(t, cluster, index.Config{})
	u.createTopic("t", 3)
	u.create("CREATE TABLE t (id int PRIMARY KEY, n int)", "INSERT INTO t VALUES (-1, 0), (-2, 0)")
	writers := []*user{indexed, u, newUser(t, cluster.Bootstrap()), newUser(t, cluster.Bootstrap())}
	var inserted atomic.Int64
	var wg sync.WaitGroup
	for _, w := range writers {
		wg.Go(func() {
			for round := range rounds {
				w.expect("Updated 2 rows in t.", "UPDATE t SET n = n + 1 WHERE id < 0")
				got := w.query(fmt.Sprintf("INSERT INTO t VALUES (%d, 0)", round))
				if got == "Inserted 1 row into t." {
					inserted.Add(1)
				} else if !strings.HasPrefix(got, "error 23505") {
					t.Error(got)
				}
			}
		})
	}
	wg.Wait()
	u.expect(fmt.Sprint(2*rounds*len(writers)), "SELECT sum(n) FROM t")
	if inserted.Load() != rounds {
		t.Errorf("%d INSERTs of %d keys have succeeded", inserted.Load(), rounds)
	}
}

func TestChangesKeepTheKeysPartitionsAndFieldsOfAnApplication(t *testing.T) {
	t.Parallel()
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.createTopic("app", 3)
	for _, r := range []*kgo.Record{
		{Partition: 0, Key: []byte("1"), Value: []byte(`{"orderId":1,"N":1}`)},
		{Partition: 2, Key: []byte("1"), Value: []byte(`{"orderId":1,"N":2}`)},
		{Partition: 1, Key: []byte(`{"orderId": 2}`), Value: []byte(`{"orderId":2,"N":"3","other":[1]}`)},
	} {
		r.Topic = "app"
		u.must(nil, u.client.ProduceSync(t.Context(), r).FirstErr())
	}
	u.create("CREATE TABLE t (orderid int PRIMARY KEY, n int) WITH (topic = 'app')",
		"DELETE FROM t WHERE orderid = 1", "UPDATE t SET n = n + 1")
	u.expect("0|1|NULL\n"+`1|{"orderId": 2}|{"orderId":2,"other":[1],"N":4}`+"\n2|1|NULL",
		"SELECT _partition, _key, _value FROM app WHERE _offset > 0")
	u.expect("2|4", "SELECT * FROM t")
	u.expect("error 0A000", "DELETE FROM app")
}

func TestWritersAndQueriesAgreeOnARowInSeveralPartitions(t *testing.T) {
	t.Parallel()
	indexed, u := newUsers(t, ottlatest.NewCluster(t), index.Config{})
	u.createTopic("t", 2)
	u.create("CREATE TABLE t (id int PRIMARY KEY, n int)")
	for id, w := range []*user{indexed, u} {
		// The row is the last record of the partition 0, which has had the highest timestamp. All clocks are ahead.
		for n, r := range []struct{ partition, minutes int32 }{{0, 30}, {1, 20}, {0, 10}} {
			u.must(nil, u.client.ProduceSync(t.Context(), &kgo.Record{
				Topic: "t", Partition: r.partition, Timestamp: time.Now().Add(time.Duration(r.minutes) * time.Minute),
				Key: fmt.Append(nil, id), Value: fmt.Appendf(nil, `{"id":%d,"n":%d}`, id, n),
			}).FirstErr())
		}
		where := fmt.Sprint(" WHERE id = ", id)
		w.create(fmt.Sprintf("INSERT INTO t VALUES (%d, 0) ON CONFLICT (id) DO UPDATE SET n = t.n + 10", id))
		u.expect("12", "SELECT n FROM t"+where)

		tx := w.NewTransaction()
		for _, text := range []string{"DELETE FROM t" + where, fmt.Sprintf("INSERT INTO t VALUES (%d, 7)", id)} {
			u.must(tx.Run(t.Context(), u.parse(text), sql.Options{}, nil))
		}
		u.must(nil, tx.Commit(t.Context(), sql.Options{}))
		tx.Close()
		u.expect("7", "SELECT n FROM t"+where)
	}
}

func TestAnUpdateKeepsHeadersAndMovesTheKafkaKey(t *testing.T) {
	t.Parallel()
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.createTopic("app", 1)
	u.must(nil, u.client.ProduceSync(t.Context(), &kgo.Record{
		Topic: "app", Key: []byte("1"), Value: []byte(`{"id":1,"n":1}`),
		Headers: []kgo.RecordHeader{{Key: "type", Value: []byte("order")}},
	}).FirstErr())
	u.create("CREATE TABLE t (id int PRIMARY KEY, n int, _key text) WITH (topic = 'app')",
		"UPDATE t SET n = 2", "UPDATE t SET id = 5")
	u.expect("1|order\n1|order\n5|order", "SELECT _key, _headers->>'type' FROM app WHERE _value IS NOT NULL")
}

func TestARowIsRemovedOnlyIfCompactionCannotBringItBack(t *testing.T) {
	t.Parallel()
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	for _, policy := range []string{"compact", "delete"} {
		u.createTopic(policy, 1)
		u.setConfig(policy, "cleanup.policy", policy)
		u.write(policy, "order-1", `{"id":1,"n":1}`, "2", `{"id":2,"n":2}`)
	}
	u.create("CREATE TABLE plain (id int PRIMARY KEY, n int) WITH (topic = 'delete')", "DELETE FROM plain")
	u.expect("0", "SELECT count(*) FROM plain")

	u.create("CREATE TABLE t (id int PRIMARY KEY, n int) WITH (topic = 'compact')")
	const refusal = "error 0A000: cannot remove the row (id)=(1)"
	u.expect(refusal, "DELETE FROM t")
	u.expect(refusal, "UPDATE t SET id = 5 WHERE id = 1")
	u.create("UPDATE t SET n = 7", "DELETE FROM t WHERE id = 2")
	u.expect("1|7", "SELECT * FROM t")

	u.create("CREATE TABLE keyed (_key text PRIMARY KEY, id int) WITH (topic = 'compact')", "DELETE FROM keyed")
	u.expect("2\norder-1", "SELECT _key FROM compact WHERE _value IS NULL")
}

func TestInsertCopiesTombstonesAndValuesThatAreNoObjects(t *testing.T) {
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	u := newUser(t, cluster.Bootstrap())
	startRunner(t, cluster)
	u.createTopic("source", 1)
	for _, r := range []*kgo.Record{
		{Key: []byte("1"), Value: []byte(`{"id":1}`)},
		{Key: []byte("2")},
		{Key: []byte("3"), Value: []byte("plain text")},
		{Key: []byte("\xff"), Value: []byte("\xfe\x01")},
	} {
		r.Topic = "source"
		u.must(nil, u.client.ProduceSync(t.Context(), r).FirstErr())
	}
	const records = "SELECT _key, _value, length(_value) FROM "
	for i, columns := range []string{"*", "_value", "*", "_value"} {
		topic := fmt.Sprint("copy", i)
		u.createTopic(topic, 1)
		insert := "INSERT INTO " + topic + " SELECT _key, " + columns + " FROM source"
		u.queryWith(t.Context(), sql.Options{Follow: i >= 2}, insert)
		u.await(u.query(records+"source"), records+topic)
	}

	u.create("CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (2)")
	u.expect("error 22P02", "INSERT INTO t SELECT _key, * FROM source")
	u.expect("Inserted 2 rows into t.", "INSERT INTO t SELECT _key, * FROM source WHERE _offset < 2")
	u.expect("1", "SELECT * FROM t")
}

func TestInsertSelectNeverBypassesATable(t *testing.T) {
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	u := newUser(t, cluster.Bootstrap())
	startRunner(t, cluster)
	u.createTopic("source", 1)
	u.write("source", "k", `{"id":"1","price":2.555}`, "k", `{"id":"1","price":3.555}`)
	u.create("CREATE TABLE t (id int PRIMARY KEY, price numeric(10,2))")
	for _, rest := range []string{
		"SELECT * FROM source", "SELECT _key, id FROM source", "SELECT _timestamp, id FROM source",
		"(id) SELECT id FROM source", "SELECT price, id FROM source", "SELECT id, price, 1 AS extra FROM source",
	} {
		u.expect("error 23505", "INSERT INTO t "+rest)
	}
	u.queryWith(t.Context(), sql.Options{Follow: true}, "INSERT INTO t SELECT * FROM source")
	u.await(`1|{"id":1,"price":3.56}`, "SELECT _key, _value FROM t")
}

func TestATableThatIsOnlyRedeclaredKeepsItsRows(t *testing.T) {
	t.Parallel()
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.Redeclares = true
	u.createTopic("t", 1)
	u.write("t", "k", `{"n":1}`)
	u.create("CREATE TABLE t (n int)", "DROP TABLE t", "CREATE TABLE t (n bigint)")
	u.expect("1", "SELECT * FROM t")
}

func TestAnUpsertRepairsABrokenRow(t *testing.T) {
	t.Parallel()
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.create("CREATE TABLE t (id int PRIMARY KEY, n int)")
	u.write("t", "1", `{"id":1,"n":"x"}`)
	const upsert = "INSERT INTO t VALUES (1, 5) ON CONFLICT (id) DO UPDATE SET n = "
	u.expect("error 23505", "INSERT INTO t VALUES (1, 5)")
	u.expect("error 22000", upsert+"t.n + 1")
	u.create(upsert + "excluded.n")
	u.expect("1|5", "SELECT * FROM t")
}

func TestATransactionSpillsAndRollsBackToASavepoint(t *testing.T) {
	t.Parallel()
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.create("CREATE TABLE t (id int PRIMARY KEY, note text)", "CREATE TABLE log (n int)")
	o := sql.Options{Memory: 4 << 20}
	tx := u.NewTransaction()
	defer tx.Close()
	run := func(text string) { u.must(tx.Run(t.Context(), u.parse(text), o, nil)) }
	run("INSERT INTO t SELECT i, repeat('x', 200) FROM generate_series(1, 5000) i")
	run("INSERT INTO log SELECT generate_series(1, 30000)")
	savepoint := tx.Savepoint()
	run("INSERT INTO log SELECT n FROM log")
	run("DELETE FROM t WHERE id > 10")
	u.must(nil, tx.RollbackTo(savepoint))
	run("INSERT INTO log SELECT count(*) FROM log")
	run("UPDATE t SET note = 'y' WHERE id > 4000")
	u.expect("0", "SELECT count(*) FROM t")
	u.must(nil, tx.Commit(t.Context(), o))
	u.expect("5000|801000", "SELECT count(*), sum(length(note)) FROM t")
	u.expect("30001|450045000", "SELECT count(*), sum(n) FROM log")
}
