package host

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/stale"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/kafka"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/test/wait"
)

type discardedRows struct{}

func (discardedRows) Write([]sql.Change) error { return nil }
func (discardedRows) Flush() error             { return nil }

func TestSQLUserWithReadOnTheTopicsAlone(t *testing.T) {
	n := startServingNode(t, "PLAIN")
	n.offer(nil)
	n.produce(rowIn("stock"), rowIn("plain"), rowIn("secret"))
	admin := n.sqlUser("service", "s")
	for _, table := range []string{"stock", "secret"} {
		_, err := admin.conn.Exec(t.Context(), "CREATE TABLE "+table+" (x int PRIMARY KEY)")
		noError(t, err)
	}
	admin.countInto("total", "secret")
	read := kadm.NewACLs().Topics("stock", "plain", "total").Operations(kadm.OpRead).Allow("User:reader")
	_, err := kadm.NewClient(n.root).CreateACLs(t.Context(), read.ResourcePatternType(kadm.ACLPatternLiteral))
	noError(t, err)

	options, err := clientOptions(merged(n.client, Properties{
		"bootstrap.servers": n.Addr("L0"),
		"sasl.jaas.config":  plainModule + `username="reader" password="r";`,
	}))
	noError(t, err)
	reader := session.New(options, time.Minute)
	await := func(input string, o sql.Options, want string) {
		t.Helper()
		statements, err := syntax.Parse("SELECT count(*) FROM " + input)
		noError(t, err)
		open := func([]sql.Column, bool) (sql.Output, error) { return discardedRows{}, nil }
		wait.For(t, want, func() error {
			var warnings []string
			o.Warn = func(text string) { warnings = append(warnings, text) }
			_, err := reader.Run(t.Context(), statements[0], o, open)
			if got := fmt.Sprint(err, warnings); !strings.HasPrefix(got, want) {
				return errors.New(got)
			}
			return nil
		})
	}
	const hidden = "stock is a table with a key, and its definition needs Read on the topic _ottla_sql"
	await("stock", sql.Options{}, hidden)
	await("stock", sql.Options{AllowStale: true}, "<nil> ["+hidden)
	await("plain", sql.Options{}, "<nil> []")
	await("total", sql.Options{}, "<nil> []")
	_, err = n.sqlUser("reader", "r").conn.Exec(t.Context(), "SELECT count(*) FROM stock")
	if !strings.Contains(fmt.Sprint(err), hidden) {
		t.Errorf("the PostgreSQL listener returned %v", err)
	}

	// The mark of an ended topic is only a warning, which does not name a topic that the user may not read.
	ended := stale.Marks{"secret": {Connector: "shop", Cause: stale.Deleted}}
	_, err = operation.Call[struct{}](t.Context(), n.root, stale.ChangeOperation, ended)
	noError(t, err)
	await("total", sql.Options{}, "<nil> [materialized view total is out of date: one of its tables is not updated;")

	mark := stale.Mark{Connector: "shop", Cause: stale.Suspended}
	both := stale.Marks{"stock": mark, "secret": mark}
	_, err = operation.Call[struct{}](t.Context(), n.root, stale.ChangeOperation, both)
	noError(t, err)
	await("total", sql.Options{}, "materialized view total has failed, so its rows may be wrong or missing; SHOW")

	// The user learns nothing of other topics, and cannot remove a mark.
	client, err := reader.Connect()
	noError(t, err)
	defer client.Close()
	if marks, err := kafka.StaleTopics(t.Context(), client); len(marks) != 1 || marks["stock"] != mark {
		t.Errorf("the marks are %v, %v", marks, err)
	}
	states, err := operation.Call[map[string]any](t.Context(), client, session.StatesOperation, struct{}{})
	if len(states) != 2 || strings.Contains(fmt.Sprint(states), "secret") {
		t.Errorf("the states are %v, %v", states, err)
	}
	_, err = operation.Call[struct{}](t.Context(), client, stale.ChangeOperation, stale.Marks{"stock": {}})
	if !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Errorf("removing a mark returned %v", err)
	}
}
