package session_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

// table is an output that keeps all columns, separated by spaces.
type table struct{ strings.Builder }

func (*table) Flush() error { return nil }

func (t *table) Write(rows []sql.Change) error {
	for _, row := range rows {
		for _, v := range row.Value {
			t.WriteString(string(value.AppendText(nil, v)) + " ")
		}
	}
	return nil
}

// awaitResult repeats a statement until its result contains each of the texts.
func awaitResult(t *testing.T, s *session.Session, statement string, texts ...string) {
	t.Helper()
	statements, err := syntax.Parse(statement)
	if err != nil {
		t.Fatal(err)
	}
	wait.For(t, statement, func() error {
		var out table
		open := func([]sql.Column, bool) (sql.Output, error) { return &out, nil }
		if _, err := s.Execute(t.Context(), statements[0], sql.Options{}, open); err != nil {
			return err
		}
		for _, text := range texts {
			if !strings.Contains(out.String(), text) {
				return fmt.Errorf("got %q, want %q", out.String(), text)
			}
		}
		return nil
	})
}

// writeIDs writes the records {"id": first} to {"id": last} to the topic events.
func writeIDs(t *testing.T, s *session.Session, first, last int) {
	t.Helper()
	client, err := s.Connect()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	var records []*kgo.Record
	for id := first; id <= last; id++ {
		records = append(records, &kgo.Record{Topic: "events", Value: fmt.Appendf(nil, `{"id": %d}`, id)})
	}
	if err := client.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

func TestAViewFailsForGoodAfterALogTruncation(t *testing.T) {
	cluster := ottlatest.NewCluster(t, ottlatest.Nodes(testbed.UncleanNodes),
		ottlatest.Property("min.insync.replicas", "1"),
		ottlatest.Property("transaction.state.log.min.isr", "1"),
		ottlatest.Property("offsets.topic.num.partitions", "1"),
		ottlatest.Property("transaction.state.log.num.partitions", "1"),
		ottlatest.Property("group.initial.rebalance.delay.ms", "0"))
	options := []kgo.Opt{kgo.SeedBrokers(cluster.Bootstrap()...)}
	s := session.New(options, time.Minute)
	client, err := s.Connect()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	events := testbed.CreateUncleanTopic(t, cluster, client, "events", "delete")
	writeIDs(t, s, 1, 5)
	awaitResult(t, s, `CREATE MATERIALIZED VIEW copy AS SELECT id FROM events`)
	stop := startRunner(t, cluster)

	events.StopFollower()
	writeIDs(t, s, 6, 10)
	awaitResult(t, s, `SELECT 'all', count(*), sum(id) FROM copy`, "all 10 55 ")
	events.ElectFollower()
	writeIDs(t, s, 101, 110)

	u := newUser(t, cluster.Bootstrap())
	awaitStale := func(want string) {
		wait.Until(t, "the rows of the new leader", func() bool {
			const text = `SELECT count(*), sum(id) FROM copy WHERE id > 100`
			return u.queryWith(t.Context(), sql.Options{AllowStale: true}, text) == want
		})
	}
	awaitStale("10|1055")
	const dataLoss = `topic "events", partition 0: log truncation: the leader does not have offsets 5 to 9 ` +
		`as they were read; continuing at offset 5`
	awaitResult(t, s, `SHOW QUERIES`, "copy view failed 1 0 ", "FROM events "+dataLoss)
	const remedy = "error: drop the view copy, and create it again"
	u.await(remedy, `SELECT * FROM copy`)

	stop()
	startRunner(t, cluster)
	writeIDs(t, s, 111, 111)
	awaitStale("11|1166")
	awaitResult(t, s, `SHOW QUERIES`, "copy view failed 1 0 ", "FROM events "+dataLoss)
	u.await(remedy, `SELECT * FROM copy`)
}
