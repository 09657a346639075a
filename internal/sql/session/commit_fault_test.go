package session_test

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/ottlatest"
)

// beforeRequest makes a client call f before each request of a kind. An error of f fails the request.
func beforeRequest(key kmsg.Key, f func() error) kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return watchedConn{conn, key, f}, nil
	})
}

type watchedConn struct {
	net.Conn
	key    kmsg.Key
	before func() error
}

func (c watchedConn) Write(request []byte) (int, error) {
	if kmsg.Key(binary.BigEndian.Uint16(request[4:])) == c.key { // the key follows the size
		if err := c.before(); err != nil {
			return 0, err
		}
	}
	return c.Conn.Write(request)
}

// pending returns a transaction that has run a statement.
func (u *user) pending(text string) *session.Transaction {
	u.t.Helper()
	tx := u.NewTransaction()
	u.t.Cleanup(tx.Close)
	u.must(tx.Run(u.t.Context(), u.parse(text), sql.Options{}, nil))
	return tx
}

func TestAFailedTruncateOrDropKeepsPendingRows(t *testing.T) {
	t.Parallel()
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.create("CREATE TABLE t (id int PRIMARY KEY)")
	u.setConfig(catalog.Topic, "max.message.bytes", "1")
	tx := u.pending("INSERT INTO t VALUES (1)")
	for _, text := range []string{"TRUNCATE t", "DROP TABLE t"} {
		if _, err := tx.Run(t.Context(), u.parse(text), sql.Options{}, nil); err == nil || !tx.Pending() {
			t.Fatalf("%s: got %v, and rows are pending: %t", text, err, tx.Pending())
		}
	}
	u.must(nil, tx.Commit(t.Context(), sql.Options{}))
	u.expect("1", "SELECT * FROM t")
}

func TestACommitWithoutAnAnswerHasAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	newUser(t, cluster.Bootstrap()).create("CREATE TABLE t (n int)")
	u := newUser(t, cluster.Bootstrap(), kgo.RequestRetries(0),
		beforeRequest(kmsg.EndTxn, func() error { return errors.New("the connection is cut") }))
	err := u.pending("INSERT INTO t VALUES (1)").Commit(t.Context(), sql.Options{})
	if sqlstate.Of(err) != "08007" || strings.Contains(err.Error(), "No rows") {
		t.Errorf("got %q: %v", sqlstate.Of(err), err)
	}
}

func TestACommitNoticesATruncateWhileItWaits(t *testing.T) {
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	other := newUser(t, cluster.Bootstrap())
	other.create("CREATE TABLE t (id int PRIMARY KEY, n int)", "INSERT INTO t VALUES (1, 1)")
	var commits atomic.Bool
	// The wait begins with the requests for a producer and for the claim of the table.
	u := newUser(t, cluster.Bootstrap(), beforeRequest(kmsg.InitProducerID, func() error {
		if commits.Swap(false) {
			other.expect("Emptied table t; its topic keeps the records.", "TRUNCATE t")
		}
		return nil
	}))
	tx := u.pending("UPDATE t SET n = 2")
	commits.Store(true)
	if err := tx.Commit(t.Context(), sql.Options{}); sqlstate.Of(err) != sqlstate.SerializationFailure {
		t.Errorf("got %v", err)
	}
	other.expect("0", "SELECT count(*) FROM t")
}
