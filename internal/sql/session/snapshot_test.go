package session_test

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/index"
	"ottla.dev/ottla/internal/sql/snapshot"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

// begin returns a function that checks a statement of a new transaction. Of the outcome, it checks the start.
func (u *user) begin() func(want, text string) {
	o := sql.Options{Snapshot: new(snapshot.Snapshot)}
	return func(want, text string) {
		u.t.Helper()
		if got := u.queryWith(u.t.Context(), o, text); !strings.HasPrefix(got, want) {
			u.t.Errorf("%s:\ngot  %s\nwant %s", text, got, want)
		}
	}
}

func TestLookupsKeepToASnapshot(t *testing.T) {
	u, _ := newUsers(t, ottlatest.NewCluster(t), index.Config{})
	u.createTopic("t", 1)
	u.expect("Created table t.", `CREATE TABLE t (id int PRIMARY KEY, n int)`)
	u.write("t", "1", `{"id": 1, "n": 10}`)
	const lookup = `SELECT n FROM t WHERE id = 1`
	u.expectLookup("10", lookup)

	expect := u.begin()
	expect("10", lookup)
	expect("10", lookup)
	u.write("t", "1", `{"id": 1, "n": 20}`)
	u.expectLookup("20", lookup)
	expect("10", lookup)
	u.write("t", "1", "")
	expect("10", lookup)

	u.deleteTopic("t")
	u.createTopic("t", 1)
	u.write("t", "1", `{"id": 1, "n": 30}`)
	expect("error 40001", lookup)
}

// Outside a snapshot, such a query reads only the last records.
func TestALimitKeepsToASnapshot(t *testing.T) {
	u, _ := newUsers(t, ottlatest.NewCluster(t), index.Config{})
	u.createTopic("t", 1)
	u.expect("Created table t.", `CREATE TABLE t (id int PRIMARY KEY, n int)`)
	u.write("t", slices.Repeat([]string{"1", `{"id": 1, "n": 10}`}, 10_000)...)
	expect := u.begin()
	expect("10", `SELECT n FROM t LIMIT 1`)
	u.write("t", "1", `{"id": 1, "n": 20}`)
	expect("10", `SELECT n FROM t LIMIT 1`)
}

func TestOnlyCompactionDuringATransactionFailsIt(t *testing.T) {
	skipIfShort(t)
	u, _ := newUsers(t, ottlatest.NewCluster(t, ottlatest.Property("log.cleaner.backoff.ms", "20")), index.Config{})
	u.must(u.admin.CreateTopic(t.Context(), 1, 1, map[string]*string{
		"cleanup.policy":            new("compact"),
		"segment.ms":                new("1"),
		"min.cleanable.dirty.ratio": new("0"),
	}, "raw"))
	u.write("raw", "1", `{"n": 1}`)
	u.expect("Created table t.", `CREATE TABLE t (id int PRIMARY KEY, n int) WITH (topic = 'raw')`)
	// Each filler has its own key, so that only the records of key 1 are removed.
	filler := 1
	replace := func(record string) {
		u.write("raw", "1", record)
		wait.Until(t, "compaction", func() bool {
			filler++
			u.write("raw", strconv.Itoa(filler), `{"n": 0}`)
			return u.query(`SELECT count(*) FROM raw WHERE _key = '1'`) == "1"
		})
	}
	replace(`{"n": 2}`)

	expect := u.begin()
	queries := []string{`SELECT sum(n) FROM t`, `SELECT n FROM t WHERE id = 1`}
	expect("2", queries[0])
	expectOfTopic := u.begin()
	expectOfTopic("2", `SELECT sum(n) FROM raw`)
	u.write("raw", "0", `{"n": 100}`)
	for _, query := range queries {
		expect("2", query)
	}
	expectOfTopic("2", `SELECT sum(n) FROM raw`)

	replace(`{"n": 3}`)
	for _, query := range queries {
		expect("error 40001", query)
	}
	expectOfTopic("error 40001", `SELECT sum(n) FROM raw`)
}
