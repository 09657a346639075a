package host

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// sqlUser is a user of a node's PostgreSQL listener.
type sqlUser struct {
	t    *testing.T
	conn *pgx.Conn
}

func (n *servingNode) sqlUser(name, password string) sqlUser {
	conn, err := logInSQL(n.t, n.find("sql").postgres.server.Addr().String(), name, password, "require")
	noError(n.t, err)
	return sqlUser{n.t, conn}
}

func (u sqlUser) countInto(view, topic string) {
	u.t.Helper()
	_, err := u.conn.Exec(u.t.Context(), "CREATE MATERIALIZED VIEW "+view+" AS SELECT count(*) AS n FROM "+topic)
	noError(u.t, err)
}

// awaitRow waits until a statement returns a row with a first column, and with a text in any column.
func (u sqlUser) awaitRow(statement, first, text string) {
	u.t.Helper()
	wait.For(u.t, statement, func() error {
		results, err := u.conn.PgConn().Exec(u.t.Context(), statement).ReadAll()
		if err != nil {
			return err
		}
		for _, row := range results[0].Rows {
			if string(row[0]) == first && bytes.Contains(bytes.Join(row, nil), []byte(text)) {
				return nil
			}
		}
		return fmt.Errorf("no row %s with %q among %q", first, text, results[0].Rows)
	})
}

func rowIn(topic string) *kgo.Record { return &kgo.Record{Topic: topic, Value: []byte(`{"x":1}`)} }

func (n *servingNode) restartServices(more Properties) {
	noError(n.t, n.embedded.Close(n.t.Context()))
	n.offer(more)
}

func TestViewHasTheRightsOfItsOwner(t *testing.T) {
	n := startServingNode(t, "PLAIN")
	n.offer(nil)
	n.produce(rowIn("open"))
	internal := kadm.NewACLs().Topics(catalog.Topic).Groups(catalog.Topic).TransactionalIDs(catalog.Topic)
	acls := kadm.NewClient(n.root)
	_, err := acls.CreateACLs(t.Context(), readersACLs(internal).ResourcePatternType(kadm.ACLPatternPrefixed))
	noError(t, err)
	n.grant(kadm.NewACLs().Topics("open"), kadm.NewACLs().Topics("mine"))

	admin := n.sqlUser("service", "s")
	n.sqlUser("reader", "r").countInto("mine", "open")
	admin.countInto("theirs", "open")
	admin.awaitRow("SELECT n FROM mine", "1", "")

	admin.awaitRow("SHOW QUERIES", "mine", "User:reader at 127.0.0.1")

	before := len(slices.Collect(n.Image().ACLs()))
	_, err = acls.DeleteACLs(t.Context(), readersACLs(kadm.NewACLs().Topics("open")))
	noError(t, err)
	wait.Until(t, "the removal of the ACL", func() bool { return len(slices.Collect(n.Image().ACLs())) < before })
	admin.awaitRow("SHOW QUERIES", "mine", "TOPIC_AUTHORIZATION_FAILED")
	n.produce(rowIn("open"))
	admin.awaitRow("SELECT n FROM theirs", "2", "")
	_, err = admin.conn.Exec(t.Context(), "SET ottla.allow_stale = on") // the view has failed, or is about to
	noError(t, err)
	admin.awaitRow("SELECT n FROM mine", "1", "")

	n.grant(kadm.NewACLs().Topics("open"))
	n.restartServices(nil)
	reader := n.sqlUser("reader", "r")
	reader.awaitRow("SELECT n FROM mine", "2", "")
	_, err = reader.conn.Exec(t.Context(), "DROP MATERIALIZED VIEW mine")
	noError(t, err)
}

func TestViewWithoutAValidOwnerDoesNotRun(t *testing.T) {
	n := startServingNode(t, "PLAIN")
	withFile := Properties{"ottla.sql.config": testbed.WriteProperties(t, n.client)}
	n.offer(withFile)
	n.produce(rowIn("open"), rowIn("shut"))
	n.sqlUser("service", "s").countInto("old", "open")
	if users := slices.Collect(n.Image().ScramUsers()); len(users) > 0 {
		t.Errorf("a runner with credentials has created the user %s", users[0].Name)
	}

	n.restartServices(nil)
	n.sqlUser("service", "s").countInto("changed", "open")
	changed := &kgo.Record{Topic: catalog.Topic}
	_, err := statetopic.Read(t.Context(), n.root, catalog.Topic, wait.Limit, func(r *kgo.Record) {
		for _, h := range r.Headers {
			changed.Key = bytes.Clone(r.Key)
			changed.Value = bytes.ReplaceAll(r.Value, []byte("open"), []byte("shut"))
			changed.Headers = []kgo.RecordHeader{{Key: strings.Clone(h.Key), Value: bytes.Clone(h.Value)}}
		}
	})
	noError(t, err)
	n.produce(changed)

	n.restartServices(nil)
	admin := n.sqlUser("service", "s")
	admin.awaitRow("SHOW QUERIES", "old", "has no valid owner: it was created by")
	admin.awaitRow("SHOW QUERIES", "changed", "has no valid owner: the signature does not match")

	n.produce(rowIn("open"))
	n.restartServices(withFile)
	n.sqlUser("service", "s").awaitRow("SELECT n FROM old", "2", "")
}

type fakeCaller struct{ mayWrite, byToken bool }

func (c fakeCaller) May(acl.Operation, acl.ResourceType, string) bool    { return c.mayWrite }
func (c fakeCaller) MaySee(acl.Operation, acl.ResourceType, string) bool { return c.mayWrite }

func (c fakeCaller) Identity() operation.Identity {
	ann := model.Principal{Type: model.UserPrincipal, Name: "ann"}
	return operation.Identity{Principal: ann, Address: netip.MustParseAddr("192.0.2.1"), ByToken: c.byToken}
}

func TestWhichQueriesABrokerSigns(t *testing.T) {
	owners := &nodeOwners{node: startServingNode(t, "PLAIN").host}
	writer := fakeCaller{mayWrite: true}
	token := fakeCaller{mayWrite: true, byToken: true}
	for _, step := range []struct {
		name        string
		runsQueries bool
		caller      fakeCaller
		signs       bool
		err         error
	}{
		{name: "a reader", runsQueries: true, err: kerr.TopicAuthorizationFailed},
		{name: "a token", runsQueries: true, caller: token, err: kerr.DelegationTokenRequestNotAllowed},
		{name: "another node, without a key", caller: writer},
		{name: "a writer", runsQueries: true, caller: writer, signs: true},
		{name: "another node, with a key", caller: writer, signs: true},
		{name: "a token on another node", caller: token},
	} {
		owners.runsQueries.Store(step.runsQueries)
		signature, err := owners.signQuery(t.Context(), step.caller, catalog.Digest{})
		if !errors.Is(err, step.err) || strings.HasSuffix(signature, " 192.0.2.1 User:ann") != step.signs {
			t.Errorf("%s: got %q, %v", step.name, signature, err)
		}
	}
}
