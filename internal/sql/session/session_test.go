package session_test

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sql/value"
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
		{statement: `SELECT x FROM t ORDER BY x`, memory: 1, want: "the state of the query exceeds its memory limit of 1 bytes"},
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
		done, err := s.Execute(t.Context(), statements[0], sql.Options{Memory: c.memory}, func([]sql.Column, bool) (sql.Output, error) { return &out, nil })
		if err != nil {
			done = err.Error()
		}
		if got := out.String() + done; got != c.want {
			t.Errorf("%s: got %q, want %q", c.statement, got, c.want)
		}
	}
	if all, err := s.Queries(t.Context()); err != nil || len(all) != 1 || all[0].Name != "v" || all[0].State != "no runner" {
		t.Errorf("got %+v, %v", all, err)
	}
}
