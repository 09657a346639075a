package pgwire_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql/pgwire"
	"ottla.dev/ottla/ottlatest"
)

const oneInserted = "BindComplete INSERT_0_1 "

// newBatchClient returns a client that has prepared the statement "insert" for the table t.
func newBatchClient(t *testing.T) (fixture, *client) {
	f := newFixture(t, pgwire.Config{})
	f.topic("t")
	must(connect(t, urlOf(f.server)).Exec(t.Context(), "CREATE TABLE t (id int NOT NULL, name text)"))
	c := logIn(t, urlOf(f.server))
	c.send(&pgproto3.Parse{Name: "insert", Query: "INSERT INTO t VALUES (nullif($1::int, 0))"}, &pgproto3.Sync{})
	c.expect("ParseComplete ready:I")
	return f, c
}

// insert queues an execution for each ID. The ID 0 violates NOT NULL.
func (c *client) insert(ids ...string) {
	for _, id := range ids {
		c.Send(&pgproto3.Bind{PreparedStatement: "insert", Parameters: [][]byte{[]byte(id)}})
		c.Send(&pgproto3.Execute{})
	}
}

func (c *client) pipeline(text string) {
	c.send(&pgproto3.Parse{Query: text}, &pgproto3.Bind{}, &pgproto3.Execute{})
}

// countRows reads the table t through another connection.
func (f fixture) countRows() (rows int) {
	if err := connect(f.T, urlOf(f.server)).QueryRow(f.Context(), "SELECT count(*) FROM t").Scan(&rows); err != nil {
		f.Fatal(err)
	}
	return rows
}

func (f fixture) expectRows(want int) {
	f.Helper()
	if got := f.countRows(); got != want {
		f.Fatalf("the table has %d rows, want %d", got, want)
	}
}

func TestBatchCommitsOnceAtSync(t *testing.T) {
	f, c := newBatchClient(t)
	c.insert("1")
	c.send(&pgproto3.Close{ObjectType: 'S', Name: "old"}, &pgproto3.Parse{Query: "INSERT INTO t VALUES ($1)"})
	c.insert("2", "3")
	c.send(&pgproto3.Flush{})
	c.expect(oneInserted + "CloseComplete ParseComplete " + oneInserted + oneInserted)
	f.expectRows(0)
	c.insert("4", "5")
	c.pipeline("SELECT count(*) FROM t")
	c.insert("6", "7")
	c.send(&pgproto3.Sync{})
	c.expect(oneInserted + oneInserted + "ParseComplete BindComplete (5) SELECT_1")
	c.expect(oneInserted + oneInserted + "ready:I")

	admin := kadm.NewClient(f.kafka)
	const rows = 7
	const markers = 1
	if end, _ := must(admin.ListEndOffsets(t.Context(), "t")).Lookup("t", 0); end.Offset != rows+markers {
		t.Errorf("the topic ends at %d", end.Offset)
	}
	if ids := must(admin.ListTransactions(t.Context(), nil, nil)).TransactionalIDs(); len(ids) != 1 {
		t.Errorf("got the transactional IDs %v", ids)
	}
}

func TestBatchErrorLeavesNoRow(t *testing.T) {
	f, c := newBatchClient(t)
	// These are errors of Execute and of Bind.
	for id, failure := range map[string]string{"0": "BindComplete ERROR:23502", "x": "ERROR:22P02"} {
		c.insert("1", "2", id, "3")
		c.send(&pgproto3.Sync{})
		c.expect(oneInserted + oneInserted + failure + " ready:I")
	}

	// The broker rejects this record, so only the commit fails.
	limit := []kadm.AlterConfig{{Name: "max.message.bytes", Value: new("1000")}}
	must(kadm.NewClient(f.kafka).AlterTopicConfigs(t.Context(), limit, "t"))
	for _, length := range []int{900_000, 2_000_000} { // the producer itself rejects the longer record
		c.insert("1")
		c.pipeline(fmt.Sprintf("INSERT INTO t VALUES (2, repeat('x', %d))", length))
		c.send(&pgproto3.Sync{})
		c.expect(oneInserted + "ParseComplete " + oneInserted)
		if word, detail := c.next(); !strings.Contains(detail, "No rows were changed") {
			t.Fatalf("got %s %s", word, detail)
		}
		c.expect("ready:I")
	}
	c.query("INSERT INTO t VALUES (1)", "INSERT_0_1 ready:I")

	c.query("BEGIN; INSERT INTO t VALUES (2)", "BEGIN INSERT_0_1 ready:T")
	c.send(&pgproto3.Terminate{})
	c.expect("closed")
	f.expectRows(1)
}

func TestBatchFollowsATopicThatIsCreatedAgain(t *testing.T) {
	f := newFixture(t, pgwire.Config{})
	c := logIn(t, urlOf(f.server))
	for range 2 {
		f.topic("t")
		c.query("INSERT INTO t (id) VALUES (1)", "INSERT_0_1 ready:I")
		f.expectRows(1)
		must(kadm.NewClient(f.kafka).DeleteTopic(t.Context(), "t"))
	}
}

func BenchmarkBatchOfInserts(b *testing.B) {
	const rows = 1000
	options := []kgo.Opt{kgo.SeedBrokers(ottlatest.NewCluster(b).Bootstrap()...)}
	conn := must(pgx.Connect(b.Context(), urlOf(serve(b, pgwire.Config{Cluster: pgwire.Cluster{Options: options}}))))
	defer conn.Close(b.Context())
	must(conn.Exec(b.Context(), "CREATE TABLE t (id bigint, name text, amount double precision)"))
	for b.Loop() {
		var batch pgx.Batch
		for id := range rows {
			batch.Queue("INSERT INTO t VALUES ($1, $2, $3)", id, "a name", 1.5)
		}
		if err := conn.SendBatch(b.Context(), &batch).Close(); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(rows*b.N)/b.Elapsed().Seconds(), "rows/s")
}
