package session_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/sql/index"
	"ottla.dev/ottla/internal/sql/runner"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

// writeEvents writes an envelope for each ID to the topic c. The last has the headers.
func (u *user) writeEvents(op change.Code, ids []int, headers ...kgo.RecordHeader) {
	u.t.Helper()
	const event = `{"before":null,"after":{"id":%d},"op":%q,` +
		`"source":{"connector":"postgresql","name":"shop","schema":"public","table":"c"}}`
	var records []*kgo.Record
	for _, id := range ids {
		r := &kgo.Record{Topic: "c", Key: fmt.Appendf(nil, `{"id":%d}`, id), Value: fmt.Appendf(nil, event, id, op)}
		if op == change.Truncated {
			r.Key = nil
		}
		records = append(records, r)
	}
	records[len(records)-1].Headers = headers
	u.must(nil, u.client.ProduceSync(u.t.Context(), records...).FirstErr())
}

func (u *user) deleteBefore(topic string, offset int64) {
	u.t.Helper()
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, -1)
	deleted, err := u.admin.DeleteRecords(u.t.Context(), offsets)
	u.must(nil, err)
	u.must(nil, deleted.Error())
}

// startRunner returns a function that stops the runner before the test ends.
func startRunner(t *testing.T, cluster *ottlatest.Cluster, options ...kgo.Opt) (stop func()) {
	t.Helper()
	r, err := runner.Start(runner.Config{
		Client:         append(options, kgo.SeedBrokers(cluster.Bootstrap()...)),
		StateDir:       t.TempDir(),
		Memory:         32 << 20,
		CommitInterval: 10 * time.Millisecond,
		Log:            slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	stop = func() {
		if err := r.Close(context.WithoutCancel(t.Context())); err != nil {
			t.Error(err)
		}
	}
	t.Cleanup(stop)
	return stop
}

// await repeats a statement until its outcome is want or, for an error, contains what follows "error: ".
func (u *user) await(want, text string) {
	u.t.Helper()
	part, isError := strings.CutPrefix(want, "error: ")
	wait.For(u.t, text, func() error {
		got := u.query(text)
		if got == want || (isError && strings.HasPrefix(got, "error") && strings.Contains(got, part)) {
			return nil
		}
		return fmt.Errorf("got %.300q, want %q", got, want)
	})
}

const incomplete = "error 55000: topic c is incomplete: partition 0 starts at offset"

func TestQueriesOfAnIncompleteChangeTopic(t *testing.T) {
	t.Parallel()
	indexed, u := newUsers(t, ottlatest.NewCluster(t), index.Config{})
	expect := func(count, second string) {
		t.Helper()
		u.expect(count, "SELECT count(*) FROM c")
		indexed.expect(second, "SELECT id FROM c WHERE id = 2")
	}
	u.createTopic("c", 1)
	u.writeEvents(change.Snapshotted, []int{1, 2, 3})
	u.expect("Created table c.", "CREATE TABLE c (id int PRIMARY KEY) WITH (format = 'debezium')")
	expect("3", "2")

	u.deleteBefore("c", 2)
	expect(incomplete, incomplete)
	u.expect(incomplete, "CREATE MATERIALIZED VIEW v AS SELECT count(*) AS n FROM c")
	u.await("error: `ottla connect snapshot shop public.c`", "SELECT * FROM c")
	u.expect("Created table p.",
		"CREATE TABLE p (id int PRIMARY KEY) WITH (topic = 'c', format = 'debezium', partial = 'true')")
	u.expect("3", "SELECT id FROM p")

	// Only the end of a reading completes the topic, and only while the reading's start is there.
	u.writeEvents(change.Snapshotted, []int{1})
	expect(incomplete, incomplete)
	mark := kgo.RecordHeader{Key: change.CompleteHeader, Value: change.FormatStarts(map[int32]int64{0: 3})}
	u.writeEvents(change.Snapshotted, []int{2, 3}, mark)
	expect("3", "2")
	indexed.expectLookup("2", "SELECT id FROM c WHERE id = 2")
	u.deleteBefore("c", 4)
	expect(incomplete, incomplete)

	u.writeEvents(change.Truncated, []int{0})
	u.writeEvents(change.Created, []int{2})
	expect("1", "2")
}

func TestOnlyAViewThatHasReadTheDeletedEventsRuns(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	u := newUser(t, cluster.Bootstrap())
	u.createTopic("c", 1)
	u.writeEvents(change.Snapshotted, []int{1, 2, 3})
	u.expect("Created table c.", "CREATE TABLE c (id int PRIMARY KEY) WITH (format = 'debezium')")
	stop := startRunner(t, cluster)
	u.expect("Created materialized view early.", "CREATE MATERIALIZED VIEW early AS SELECT count(*) AS n FROM c")
	u.await("3", "SELECT n FROM early")
	stop()

	u.expect("Created materialized view tardy.", "CREATE MATERIALIZED VIEW tardy AS SELECT count(*) AS n FROM c")
	u.deleteBefore("c", 2)
	u.writeEvents(change.Created, []int{4})
	startRunner(t, cluster)
	u.await("4", "SELECT n FROM early")
	awaitResult(t, u.Session, "SHOW QUERIES", "tardy view failed", "topic c is incomplete")
}

func TestTableOfDocuments(t *testing.T) {
	t.Parallel()
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.createTopic("d", 1)
	event := func(op, after string) string {
		return `{"before":null,"after":` + after + `,"op":"` + op + `","source":{"connector":"mongodb"}}`
	}
	u.write("d",
		`{"id":"1"}`, event("r", `"{\"_id\": 1,\"total\": 2}"`),
		`{"id":"2"}`, event("r", `"{\"_id\": 2,\"total\": 3}"`),
		`{"id":"1"}`, event("u", `"{\"_id\": 1,\"total\": 5}"`),
		`{"id":"2"}`, event("u", "null"),
		`{"id":"2"}`, event("d", "null"))
	u.expect("Created table d.", "CREATE TABLE d (id text PRIMARY KEY, document jsonb) WITH (format = 'debezium')")
	u.expect("1|5", "SELECT id, document->>'total' FROM d")
	u.expect("Created table inferred.", "CREATE TABLE inferred WITH (topic = 'd', format = 'debezium')")
	u.expect("1|5", "SELECT id, document->>'total' FROM inferred")
	u.write("d", `{"id":"1"}`, event("u", `"{\"_id\": 1,\"total\": NaN}"`))
	u.expect("1|NaN", "SELECT id, document->'total'->>'$numberDouble' FROM d")
}
