package pgwire

import (
	"crypto/rand"
	"time"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql/snapshot"
	"ottla.dev/ottla/internal/sql/syntax"
)

// At the levels REPEATABLE READ and SERIALIZABLE, the statements of a transaction share a snapshot. They may only
// read, because a commit checks only the rows that it writes, and not those that were read.

// The isolation levels.
const (
	readUncommitted = "read uncommitted"
	readCommitted   = "read committed"
	repeatableRead  = "repeatable read"
	serializable    = "serializable"
)

// export is a snapshot that other connections of the same user may import until its transaction ends.
type export struct {
	id       string
	user     string
	snapshot *snapshot.Snapshot
}

func usesSnapshot(level string) bool { return level == repeatableRead || level == serializable }

// enterTransaction is called before a command runs. The first query fixes the isolation level.
func (c *conn) enterTransaction(s *statement) {
	if c.tx.start.IsZero() {
		c.tx.start = time.Now()
	}
	if s.query() != nil || s.command.Kind == syntax.FetchCommand || s.command.Kind == syntax.MoveCommand {
		c.fixIsolation()
	}
}

func (c *conn) fixIsolation() {
	if c.tx.hasRead {
		return
	}
	c.tx.hasRead = true
	if usesSnapshot(c.settings.fixIsolation()) {
		c.tx.snapshot = new(snapshot.Snapshot)
	}
}

// checkWritable returns an error unless the transaction may run a statement that writes.
func (c *conn) checkWritable(kind syntax.StatementKind) error {
	if c.settings.isOn(transactionReadOnly) {
		return sqlstate.Errorf(sqlstate.ReadOnlyTransaction,
			"cannot execute %s in a read-only transaction", writeName(kind))
	}
	if c.tx.snapshot != nil {
		return sqlstate.Errorf(sqlstate.ReadOnlyTransaction,
			"cannot execute %s: REPEATABLE READ and SERIALIZABLE transactions are read-only; use READ COMMITTED",
			writeName(kind))
	}
	return nil
}

// exporter returns the function pg_export_snapshot of the current transaction. A stream may call it.
func (c *conn) exporter() func() string {
	shared := c.tx.snapshot
	return func() string {
		e := c.exported.Load()
		if e == nil {
			e = &export{id: rand.Text(), user: c.who.user, snapshot: shared}
			if shared == nil { // at READ COMMITTED, only the importers share it
				e.snapshot = new(snapshot.Snapshot)
			}
			c.exported.CompareAndSwap(nil, e)
		}
		return e.id
	}
}

// importSnapshot is the command SET TRANSACTION SNAPSHOT.
func (c *conn) importSnapshot(id string) error {
	if c.tx.hasRead {
		return sqlstate.Errorf(sqlstate.ActiveTransaction, "SET TRANSACTION SNAPSHOT must be called before any query")
	}
	if level, _ := c.settings.get(transactionIsolation); !usesSnapshot(level) {
		return sqlstate.Errorf(sqlstate.FeatureNotSupported,
			"a snapshot-importing transaction must have isolation level SERIALIZABLE or REPEATABLE READ")
	}
	imported := c.server.exportedSnapshot(id, c.who.user)
	if imported == nil {
		return sqlstate.Errorf(sqlstate.InvalidParameterValue, "invalid snapshot identifier: %.64q", id)
	}
	c.fixIsolation()
	c.tx.snapshot = imported
	return nil
}

// exportedSnapshot returns nil if there is none.
func (s *Server) exportedSnapshot(id, user string) *snapshot.Snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.conns {
		if e := c.exported.Load(); e != nil && e.id == id && e.user == user {
			return e.snapshot
		}
	}
	return nil
}
