package session_test

import (
	"context"
	"log/slog"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/runner"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

func TestANewTableGetsATopicThatKeepsItsRows(t *testing.T) {
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.expect("Created table bills and its topic.", `CREATE TABLE bills (id int PRIMARY KEY, total numeric)`)
	u.query(`INSERT INTO bills VALUES (1, 2), (2, 3)`)
	u.query(`UPDATE bills SET total = 4.5 WHERE id = 1`)
	u.expect("1|4.5\n2|3", `SELECT * FROM bills`)
	u.must(statetopic.Check(t.Context(), u.client, statetopic.Spec{Name: "bills", AllowUnlimited: true}))

	// These statements describe records that are elsewhere, so an empty topic would only hide a mistake.
	const missing = "error 42P01: "
	u.expect(missing, `CREATE TABLE other (id int) WITH (topic = 'bils')`)
	u.expect(missing, `CREATE TABLE other WITH (format = 'debezium')`)
}

func TestAViewWhoseEntryIsLostRunsUntilTheLossIsAccepted(t *testing.T) {
	bootstrap := ottlatest.NewCluster(t,
		ottlatest.Property("offsets.topic.num.partitions", "1"),
		ottlatest.Property("transaction.state.log.num.partitions", "1")).Bootstrap()
	u := newUser(t, bootstrap)
	u.createTopic("events", 1)
	options := []kgo.Opt{kgo.SeedBrokers(bootstrap...)}
	log := slog.New(slog.DiscardHandler)
	r, err := runner.Start(runner.Config{Client: options, StateDir: t.TempDir(), Memory: 8 << 20, Log: log})
	u.must(nil, err)
	defer r.Close(context.Background())
	writeIDs(t, u.Session, 1, 1)
	awaitResult(t, u.Session, `CREATE MATERIALIZED VIEW copy AS SELECT id FROM events`)
	awaitResult(t, u.Session, `SELECT 'sum', sum(id) FROM copy`, "sum 1 ")

	testbed.Recreate(t, bootstrap[0], catalog.Topic, "compact")
	var gap *statetopic.Gap
	wait.Until(t, "the runner has marked the loss", func() bool {
		gap, _ = statetopic.Read(t.Context(), u.client, catalog.Topic, u.Timeout, func(*kgo.Record) {})
		return gap != nil
	})
	// Once a later query runs, the runner has applied the new catalog.
	awaitResult(t, u.Session, `CREATE MATERIALIZED VIEW later AS SELECT id FROM events`)
	awaitResult(t, u.Session, `SHOW QUERIES`, "later view running")
	writeIDs(t, u.Session, 2, 2)
	u.expect("error 55000: copy may be a lost view or table", `SELECT sum(id) FROM copy`)
	u.allowStale = true
	u.await("3", `SELECT sum(id) FROM copy`)

	testbed.Produce(t, bootstrap[0], gap.Accept())
	wait.Until(t, "the view has stopped", func() bool {
		groups, _ := kadm.NewClient(u.client).ListGroups(t.Context(), "Stable")
		return len(groups) == 1
	})
}
