package session_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/test/wait"
)

// user is a session with a client for the set-up.
type user struct {
	*session.Session
	t      *testing.T
	client *kgo.Client
	admin  *kadm.Client

	nullOnError, allowStale bool // for all statements
}

func newUser(t *testing.T, bootstrap []string, options ...kgo.Opt) *user {
	t.Helper()
	options = append(options, kgo.SeedBrokers(bootstrap...))
	u := &user{Session: session.New(options, 20*time.Second), t: t}
	u.KeepClient = true
	t.Cleanup(u.Close)
	var err error
	u.client, err = u.Connect(
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0),
		kgo.MetadataMinAge(10*time.Millisecond), // kadm uses cached metadata
	)
	u.must(nil, err)
	t.Cleanup(u.client.Close)
	u.admin = kadm.NewClient(u.client)
	return u
}

func (u *user) must(_ any, err error) {
	u.t.Helper()
	if err != nil {
		u.t.Fatal(err)
	}
}

func (u *user) createTopic(name string, partitions int32) {
	u.t.Helper()
	u.must(u.admin.CreateTopic(u.t.Context(), partitions, -1, nil, name))
	wait.Until(u.t, "topic "+name, func() bool {
		return !strings.HasPrefix(u.query("SELECT 1 FROM "+name+" LIMIT 0"), "error")
	})
}

func (u *user) setConfig(topic, name, setting string) {
	u.t.Helper()
	altered, err := u.admin.AlterTopicConfigs(u.t.Context(), []kadm.AlterConfig{{Name: name, Value: &setting}}, topic)
	u.must(nil, err)
	u.must(nil, altered[0].Err)
}

func (u *user) parse(text string) syntax.Statement {
	u.t.Helper()
	statements, err := syntax.Parse(text)
	u.must(nil, err)
	return statements[0]
}

// rowTexts collects a result.
type rowTexts []string

func (*rowTexts) Flush() error { return nil }

func (r *rowTexts) Write(rows []sql.Change) error {
	for _, c := range rows {
		var cells []string
		for _, v := range c.Value {
			if v.IsNull() {
				v = value.String("NULL")
			}
			cells = append(cells, string(value.AppendText(nil, v)))
		}
		*r = append(*r, strings.Join(cells, "|"))
	}
	return nil
}

// outcome returns the sorted rows of a statement, or what it did, or its error.
func outcome(run func(session.Opener) (session.Result, error)) string {
	var rows rowTexts
	result, err := run(func([]sql.Column, bool) (sql.Output, error) { return &rows, nil })
	if err != nil {
		return "error " + string(sqlstate.Of(err)) + ": " + err.Error()
	}
	slices.Sort(rows)
	return strings.Join(rows, "\n") + result.Done
}

// query returns the outcome of a statement. One with parameters is prepared first.
func (u *user) query(text string, params ...value.Value) string {
	u.t.Helper()
	return u.queryWith(u.t.Context(), sql.Options{}, text, params...)
}

func (u *user) queryWith(ctx context.Context, o sql.Options, text string, params ...value.Value) string {
	u.t.Helper()
	statement := u.parse(text)
	o.NullOnError = u.nullOnError
	o.AllowStale = o.AllowStale || u.allowStale
	return outcome(func(open session.Opener) (session.Result, error) {
		if len(params) == 0 {
			return u.Run(ctx, statement, o, open)
		}
		prepared, err := u.Prepare(ctx, statement, o)
		if err != nil {
			return session.Result{}, err
		}
		return prepared.Run(ctx, params, o, open)
	})
}

// expect checks the outcome of a statement. Of an error, it checks the start.
func (u *user) expect(want, text string, params ...value.Value) {
	u.t.Helper()
	got := u.query(text, params...)
	if got != want && (!strings.HasPrefix(want, "error") || !strings.HasPrefix(got, want)) {
		u.t.Errorf("%s %v:\ngot  %s\nwant %s", text, params, got, want)
	}
}
