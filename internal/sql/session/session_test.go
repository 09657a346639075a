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

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/runner"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

// The transcripts of package sqlcmd cover the statements. This covers a caller that sets no options.

type text struct{ strings.Builder }

func (*text) Flush() error { return nil }

func (t *text) Write(rows []sql.Change) error {
	for _, c := range rows {
		t.WriteString(string(value.AppendText(nil, c.Value[0])) + ";")
	}
	return nil
}

func TestSessionFromClientOptions(t *testing.T) {
	s := session.New([]kgo.Opt{kgo.SeedBrokers(ottlatest.NewCluster(t).Bootstrap()...)}, time.Minute)
	client, err := s.Connect()
	if err == nil {
		defer client.Close()
		_, err = kadm.NewClient(client).CreateTopic(t.Context(), 1, 1, nil, "t")
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		statement, want string
		memory          int64
	}{
		{statement: `INSERT INTO t SELECT 2 AS x UNION ALL SELECT 1`, want: "Inserted 2 rows into t."},
		{statement: `SELECT x FROM t ORDER BY x`, want: "1;2;"},
		{
			statement: `SELECT x FROM t ORDER BY x`,
			memory:    1,
			want:      "the state of the query exceeds its memory limit of 1 bytes",
		},
		{statement: `CREATE TABLE t (x text)`, want: "Created table t."},
		{statement: `SELECT length(x) FROM t`, want: "1;1;"},
		{statement: `CREATE MATERIALIZED VIEW v AS SELECT x FROM t`, want: "Created materialized view v."},
		{statement: `DROP TABLE t`, want: "Dropped table t."},
	} {
		statements, err := syntax.Parse(c.statement)
		if err != nil {
			t.Fatal(err)
		}
		var out text
		done, err := s.Execute(
			t.Context(),
			statements[0],
			sql.Options{Memory: c.memory},
			func([]sql.Column, bool) (sql.Output, error) { return &out, nil },
		)
		if err != nil {
			done = err.Error()
		}
		if got := out.String() + done; got != c.want {
			t.Errorf("%s: got %q, want %q", c.statement, got, c.want)
		}
	}
	if all, err := s.Queries(t.Context()); err != nil || len(all) != 1 || all[0].Name != "v" ||
		all[0].State != "no runner" {
		t.Errorf("got %+v, %v", all, err)
	}
}

func TestAViewOwnsOnlyTheTopicThatWasCreatedForIt(t *testing.T) {
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	options := []kgo.Opt{kgo.SeedBrokers(ottlatest.NewCluster(t).Bootstrap()...)}
	s := session.New(options, time.Minute)
	client, err := s.Connect()
	must(nil, err)
	defer client.Close()
	adm := kadm.NewClient(client)
	run := func(statement string) (warnings string) {
		t.Helper()
		statements, err := syntax.Parse(statement)
		must(nil, err)
		must(s.Execute(t.Context(), statements[0], sql.Options{Warn: func(text string) { warnings += text }}, nil))
		return warnings
	}
	await := func(want string, get func() (any, error)) {
		t.Helper()
		wait.For(t, want, func() error {
			if got := fmt.Sprintln(get()); !strings.Contains(got, want) {
				return fmt.Errorf("got %s", got)
			}
			return nil
		})
	}
	topics := func() (any, error) {
		names, err := s.Names(t.Context())
		return strings.Join(names, " ") + ".", err
	}
	must(adm.CreateTopic(t.Context(), 1, 1, nil, "t"))
	await("t.", topics)
	run(`CREATE TABLE t (x text)`) // creates the catalog, so that the next statement does not wait for a runner
	run(`CREATE MATERIALIZED VIEW v AS SELECT _timestamp, x FROM t`)
	await("t v.", topics)
	const windows = `CREATE MATERIALIZED VIEW w AS SELECT count(*) AS n FROM TUMBLE(v, _timestamp, INTERVAL '1 s') GROUP BY window_end`
	if got := run(windows); !strings.Contains(got, "a persistent query writes v") {
		t.Errorf("windows over a view: got the warnings %q", got)
	}
	await("t v w.", topics)
	run(`DROP MATERIALIZED VIEW w`)
	must(adm.DeleteTopic(t.Context(), "v"))
	await("t.", topics)
	must(adm.CreateTopic(t.Context(), 1, 1, nil, "v"))
	await("t v.", topics)

	r, err := runner.Start(runner.Config{
		Client:   options,
		StateDir: t.TempDir(),
		Memory:   8 << 20,
		Log:      slog.New(slog.DiscardHandler),
	})
	must(nil, err)
	defer func() { must(nil, r.Close(context.Background())) }()
	await("topic v is not the one", func() (any, error) { return s.Queries(t.Context()) })
	if got := run(`DROP MATERIALIZED VIEW v`); !strings.Contains(got, "topic v was kept") {
		t.Errorf("DROP: got the warnings %q", got)
	}
	await("t v.", topics)
}

func TestAQueryFailsIfItsTopicIsDeleted(t *testing.T) {
	suite.Slow(t)
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	options := []kgo.Opt{kgo.SeedBrokers(ottlatest.NewCluster(t).Bootstrap()...)}
	s := session.New(options, time.Minute)
	client, err := s.Connect()
	must(nil, err)
	defer client.Close()
	adm := kadm.NewClient(client)
	must(adm.CreateTopics(t.Context(), 1, 1, nil, "a", "b"))
	r, err := runner.Start(runner.Config{
		Client:   options,
		StateDir: t.TempDir(),
		Memory:   8 << 20,
		Log:      slog.New(slog.DiscardHandler),
	})
	must(nil, err)
	defer func() { must(nil, r.Close(context.Background())) }()
	statements, err := syntax.Parse(
		`CREATE MATERIALIZED VIEW v AS SELECT x FROM a; CREATE MATERIALIZED VIEW w AS SELECT x FROM b`)
	must(nil, err)
	for _, statement := range statements {
		must(s.Execute(t.Context(), statement, sql.Options{}, nil))
	}
	await := func(state string, messages ...string) {
		t.Helper()
		wait.For(t, "the state "+state, func() error {
			all, err := s.Queries(t.Context())
			if len(all) == 2 && all[0].State == state && all[1].State == state &&
				strings.Contains(all[0].LastError, messages[0]) && strings.Contains(all[1].LastError, messages[1]) {
				return nil
			}
			return fmt.Errorf("got %+v, %v", all, err)
		})
	}
	await("running", "", "")
	must(adm.DeleteTopics(t.Context(), "a", "w"))
	await("failed", "topic a does not exist", "the topic of the view does not exist")
}
