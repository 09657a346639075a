package sqlcmd

import (
	"context"
	"errors"
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file has BEGIN, COMMIT, ROLLBACK and savepoints. Outside a transaction block, each statement of a script commits
// by itself, as in a script of psql.

// transaction is the state that the statements of an invocation share.
type transaction struct {
	writes             *session.Transaction // nil until a statement needs it
	inBlock, hasFailed bool
	savepoints         []savepoint
}

type savepoint struct {
	name string
	rows session.Savepoint
}

func (c *invocation) ownSession() *session.Session {
	cluster := c.session()
	cluster.Owner = c.owner()
	return cluster
}

func (c *invocation) writes() *session.Transaction {
	if c.tx.writes == nil {
		c.tx.writes = c.ownSession().NewTransaction()
	}
	return c.tx.writes
}

// close ends the invocation, and returns its error. A script that lacks its COMMIT must not seem to have succeeded.
func (t *transaction) close(err error) error {
	if t.writes == nil {
		return err
	}
	defer t.writes.Close()
	if t.inBlock && t.writes.Pending() {
		err = errors.Join(err, errors.New("the transaction was not committed, so it has changed no rows"))
	}
	if definitions := t.writes.Definitions(); t.inBlock && definitions > 0 {
		err = errors.Join(err, errors.New(session.DefinitionsStay(definitions)))
	}
	return err
}

func (c *invocation) runCommand(ctx context.Context, command syntax.Command) (err error) {
	ends := []syntax.CommandKind{syntax.CommitCommand, syntax.RollbackCommand, syntax.RollbackToCommand}
	switch {
	case c.tx.hasFailed && !slices.Contains(ends, command.Kind):
		return sqlstate.Errorf(sqlstate.InFailedTransaction, "the transaction has failed; end it with ROLLBACK")
	case command.Kind == syntax.StatementCommand:
		err = c.execute(ctx, command.Statement)
	case command.Kind == syntax.BeginCommand:
		err = c.begin(command.Settings)
	case !c.tx.inBlock:
		err = sqlstate.Errorf(sqlstate.NoActiveTransaction, "there is no transaction in progress")
	case command.Kind == syntax.CommitCommand, command.Kind == syntax.RollbackCommand:
		err = c.finish(ctx, command)
	default:
		err = c.tx.useSavepoint(command)
	}
	c.tx.hasFailed = c.tx.inBlock && (c.tx.hasFailed || err != nil)
	return err
}

// runStatement is session.Session.Execute within the transaction.
func (c *invocation) runStatement(
	ctx context.Context, s syntax.Statement, o sql.Options, open session.Opener,
) (done string, err error) {
	var result session.Result
	switch {
	case c.tx.inBlock:
		result, err = c.writes().Run(ctx, s, o, open)
	case session.ChangesRows(s, o):
		result, err = c.writes().RunAndCommit(ctx, s, o)
	default:
		result, err = c.ownSession().Run(ctx, s, o, open)
	}
	return result.Done, err
}

func (c *invocation) begin(modes []syntax.Setting) error {
	for _, mode := range modes {
		if !slices.Contains([]string{"read committed", "read uncommitted", "off"}, mode.Value) {
			return sqlstate.Errorf(sqlstate.FeatureNotSupported,
				"the transactions of this command are READ COMMITTED and READ WRITE; for other modes, use psql")
		}
	}
	if c.tx.inBlock {
		c.host.Warn("there is already a transaction in progress")
	}
	c.writes()
	c.tx.inBlock = true
	return nil
}

// finish is COMMIT and ROLLBACK. The transaction ends even if it returns an error.
func (c *invocation) finish(ctx context.Context, command syntax.Command) (err error) {
	switch {
	case command.Kind == syntax.RollbackCommand:
		err = c.writes().Rollback()
	case c.tx.hasFailed:
		err = errors.Join(sqlstate.Errorf(sqlstate.InFailedTransaction,
			"the transaction has failed, and was rolled back"), c.writes().Rollback())
	default:
		err = c.withOptions(ctx, c.writes().Commit)
	}
	c.tx = transaction{writes: c.tx.writes, inBlock: command.Chain && err == nil}
	return err
}

func (t *transaction) useSavepoint(command syntax.Command) error {
	if command.Kind == syntax.SavepointCommand {
		t.savepoints = append(t.savepoints, savepoint{command.Name, t.writes.Savepoint()})
		return nil
	}
	for i, s := range slices.Backward(t.savepoints) {
		if s.name != command.Name {
			continue
		}
		if command.Kind == syntax.ReleaseCommand {
			t.savepoints = t.savepoints[:i]
			return nil
		}
		t.savepoints = t.savepoints[:i+1]
		err := t.writes.RollbackTo(s.rows)
		t.hasFailed = err != nil
		return err
	}
	return sqlstate.Errorf(sqlstate.InvalidSavepoint, "savepoint %.64q does not exist", command.Name)
}
