package pgwire

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/sql/snapshot"
	"ottla.dev/ottla/internal/sql/syntax"
)

// A transaction scopes rows, cursors and settings as in PostgreSQL; session.Transaction keeps the rows until the commit.
// But a change to a table or a view takes effect at once. Three things keep a client from believing otherwise: a warning
// at the first such change of a transaction block, an error instead of a rollback that would have to undo one, and a
// detail on the error that aborts an implicit transaction.

// The states of a transaction, as ReadyForQuery has them.
const (
	idle    = 'I'
	inBlock = 'T'
	failed  = 'E'
)

type transaction struct {
	status byte
	// failure is the message of the error that has made the status failed.
	failure string
	// implicitBlock means that a Query message has several commands.
	implicitBlock bool
	// endsNext means that the running command is the last of an implicit transaction.
	endsNext   bool
	savepoints []savepoint

	start    time.Time          // of its first command
	hasRead  bool               // a query has run, or a snapshot was imported
	snapshot *snapshot.Snapshot // nil at READ COMMITTED
}

type savepoint struct {
	name     string
	rows     session.Savepoint
	settings settingValues
}

// warnOfDefinition follows a statement of the transaction, before which it had changed no table or view.
func (c *conn) warnOfDefinition() {
	if c.tx.status == inBlock && c.writes.Definitions() > 0 {
		c.warn(sqlstate.Warning, "the change is already committed: ROLLBACK will undo only rows")
	}
}

// commitRows commits the rows of the transaction.
func (c *conn) commitRows() error {
	if !c.writes.Pending() {
		return c.writes.Commit(c.ctx, sql.Options{}) // it sends no request
	}
	return c.interruptible(false, func(ctx context.Context) error {
		return c.writes.Commit(ctx, c.options(new(syntax.Command)))
	})
}

// commitImplicit commits the rows that were written outside a transaction block.
func (c *conn) commitImplicit() error {
	if c.tx.status != idle {
		return nil
	}
	return c.commitRows()
}

// isLastOfImplicit reports whether the client is known to end an implicit transaction after a portal.
func (c *conn) isLastOfImplicit(p *portal) bool {
	if c.tx.status != idle || p.simple {
		return c.tx.status == idle && p.isLast
	}
	next, _ := c.in.Peek(min(c.in.Buffered(), 1)) // it is buffered
	return len(next) == 1 && next[0] == syncMessage
}

// checkReplacement plans the second command first if two commands drop a materialized view and create it again. dbt
// replaces a view like that, and relies on a rollback: without this check, a typo in a model would cost the working view
// and all views that read it.
func (c *conn) checkReplacement(commands []syntax.Command) error {
	if len(commands) < 2 || c.tx.status == failed {
		return nil
	}
	drop := commands[0].Statement
	create := commands[1].Statement
	if drop.Kind != syntax.DropView || create.Kind != syntax.CreateView || drop.Name.Text != create.Name.Text {
		return nil
	}
	return c.interruptible(false, func(ctx context.Context) error {
		_, err := c.session.Describe(ctx, create, c.options(&commands[1]))
		return err
	})
}

// checkNotFailed lets only the commands that end a failed transaction through.
func (c *conn) checkNotFailed(command syntax.Command) error {
	switch command.Kind {
	case syntax.EmptyCommand, syntax.CommitCommand, syntax.RollbackCommand, syntax.RollbackToCommand:
		return nil
	}
	if c.tx.status == failed {
		return sqlstate.Errorf(sqlstate.InFailedTransaction,
			"current transaction is aborted, commands ignored until end of transaction block")
	}
	return nil
}

func (c *conn) endTransaction(commit bool) {
	c.closePortals(func(p *portal) bool { return !p.hold })
	c.releaseSavepoints(0)
	c.settings.endTransaction(commit)
	c.exported.Store(nil)
	c.tx = transaction{status: idle}
}

func (c *conn) releaseSavepoints(from int) {
	for _, s := range c.tx.savepoints[from:] {
		c.drop(len(s.name), 0)
	}
	c.tx.savepoints = c.tx.savepoints[:from]
}

func (c *conn) controlTransaction(command syntax.Command) (tag string, err error) {
	switch command.Kind {
	case syntax.BeginCommand:
		return "BEGIN", c.begin(command.Settings)
	case syntax.CommitCommand, syntax.RollbackCommand:
		return c.finish(command)
	}
	if c.tx.status == idle {
		return "", sqlstate.Errorf(sqlstate.NoActiveTransaction, "savepoints can only be used in transaction blocks")
	}
	if command.Kind == syntax.SavepointCommand {
		return "SAVEPOINT", c.addSavepoint(command.Name)
	}
	at, err := c.findSavepoint(command.Name)
	if err != nil {
		return "", err
	}
	if command.Kind == syntax.ReleaseCommand {
		c.releaseSavepoints(at)
		return "RELEASE", nil
	}
	return "ROLLBACK", c.rollbackTo(at)
}

func (c *conn) begin(modes []syntax.Setting) error {
	if c.tx.status == inBlock {
		c.warn(sqlstate.ActiveTransaction, "there is already a transaction in progress")
	}
	// A later change of the default applies to the next transaction.
	level, _ := c.settings.get(transactionIsolation)
	modes = append([]syntax.Setting{{Name: transactionIsolation, Value: level}}, modes...)
	if err := c.set(syntax.Command{Settings: modes, Local: true}); err != nil {
		return err
	}
	c.tx.status = inBlock
	return nil
}

// finish is the commands COMMIT and ROLLBACK. The transaction ends even if it returns an error.
func (c *conn) finish(command syntax.Command) (tag string, err error) {
	if c.tx.status == idle && command.Chain {
		return "", sqlstate.Errorf(sqlstate.NoActiveTransaction, "AND CHAIN can only be used in transaction blocks")
	}
	if c.tx.status == idle {
		c.warn(sqlstate.NoActiveTransaction, "there is no transaction in progress")
	}
	commit := command.Kind == syntax.CommitCommand && c.tx.status != failed
	readOnly, _ := c.settings.get(transactionReadOnly)
	level, _ := c.settings.get(transactionIsolation)
	// A cursor may still be reading the transaction's rows.
	c.closePortals(func(p *portal) bool { return !p.hold })
	if commit {
		err = c.commitRows()
	} else {
		err = c.withFailure(c.writes.Rollback())
	}
	c.endTransaction(commit && err == nil)
	if err != nil {
		return "", err
	}
	if command.Chain {
		c.tx.start = time.Now()
		err = c.begin([]syntax.Setting{
			{Name: transactionReadOnly, Value: readOnly},
			{Name: transactionIsolation, Value: level},
		})
	}
	if commit {
		return "COMMIT", err
	}
	return "ROLLBACK", err
}

// withFailure adds the error that has failed the transaction to the error of its rollback, if there are both. A driver
// rolls back after an error, and then shows only the second one.
func (c *conn) withFailure(ofRollback error) error {
	if ofRollback == nil || c.tx.status != failed {
		return ofRollback
	}
	return fmt.Errorf("%s; the rollback after that error is incomplete: %w", c.tx.failure, ofRollback)
}

func (c *conn) addSavepoint(name string) error {
	if err := c.hold(len(name), 0); err != nil {
		return err
	}
	c.tx.savepoints = append(c.tx.savepoints, savepoint{
		name:     strings.Clone(name), // it would keep the whole query
		rows:     c.writes.Savepoint(),
		settings: c.settings.snapshot(),
	})
	return nil
}

func (c *conn) findSavepoint(name string) (int, error) {
	for i, s := range slices.Backward(c.tx.savepoints) {
		if s.name == name {
			return i, nil
		}
	}
	return 0, sqlstate.Errorf(sqlstate.InvalidSavepoint, "savepoint %.64q does not exist", name)
}

func (c *conn) rollbackTo(at int) error {
	s := c.tx.savepoints[at]
	if err := c.writes.RollbackTo(s.rows); err != nil {
		return c.withFailure(err)
	}
	c.releaseSavepoints(at + 1)
	c.settings.restore(s.settings)
	c.tx.status = inBlock
	return nil
}

// discard is the command DISCARD. Only ALL has anything to discard.
func (c *conn) discard(what string) (tag string, err error) {
	tag = "DISCARD " + strings.ToUpper(what)
	if what != "all" {
		return tag, nil
	}
	if c.tx.status != idle {
		return "", sqlstate.Errorf(sqlstate.ActiveTransaction, "DISCARD ALL cannot run inside a transaction block")
	}
	c.closePortals(func(*portal) bool { return true })
	c.closeNamedStatements()
	return tag, c.settings.reset("", false)
}
