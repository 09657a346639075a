package pgwire

import (
	"context"
	"errors"
	"fmt"

	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/text/human"
)

// A JDBC batch is a Bind and an Execute of a one-row INSERT for each row, and then one Sync. A Kafka transaction for each
// would take milliseconds per row, so consecutive INSERT … VALUES share one. The connection holds their responses back
// until that has committed, which it does at Sync, Flush, any other statement, or a full output buffer. Close does not
// commit, because pgJDBC closes its statement and parses it again whenever a NULL changes the type of a parameter.
//
// After an error, the connection drops the rows and the responses. To the client, the first INSERT of the batch has then
// failed, and the later messages were skipped, as the protocol has it after any error.

// batch is the INSERT statements whose rows are not committed yet.
type batch struct {
	inserts int // that have succeeded so far
	// output and writes are len(conn.out) and transaction.writes before the first INSERT.
	output, writes int
	// statements and portals have been created since, so a client that sees the batch fail does not know them.
	statements, portals []string
}

// joinsBatch reports whether a command may run before the rows of earlier commands are committed.
func (c *conn) joinsBatch(command syntax.Command) bool {
	return command.Kind == syntax.StatementCommand && session.InsertsValues(command.Statement) &&
		!c.settings.isOn(ottlaFollow)
}

// insertValues runs a portal for which joinsBatch is true.
func (c *conn) insertValues(ctx context.Context, p *portal) (tag string, err error) {
	if err := c.checkWritable(syntax.Insert); err != nil {
		return "", err
	}
	if c.batch == nil {
		c.batch = &batch{output: len(c.out), writes: c.tx.writes}
		c.withholding = true
	}
	command := &p.statement.command
	o := c.options(command)
	if prepared := p.statement.prepared; prepared != nil {
		o.Params = p.params[:len(prepared.Params)]
		o.ParamTypes = prepared.Params
	}
	result, err := c.writer.Insert(ctx, command.Statement, o)
	if err == nil && p.simple {
		err = c.writer.Commit(ctx)
	}
	if err != nil {
		return "", err
	}
	c.batch.inserts++
	if !c.writer.Pending() {
		c.endBatch()
	}
	c.recordWrite()
	return c.finishWrite(syntax.Insert, result), nil
}

// commitBatch commits the batch, if there is one. The caller must pass an error on to fail.
func (c *conn) commitBatch() error {
	if c.batch == nil {
		return nil
	}
	if err := c.interruptible(false, c.writer.Commit); err != nil {
		c.batch.inserts-- // the error stands for the last INSERT
		return err
	}
	c.endBatch()
	return nil
}

// commitBefore commits the batch unless a command can join it.
func (c *conn) commitBefore(command syntax.Command) error {
	if c.batch == nil || c.joinsBatch(command) {
		return nil
	}
	return c.commitBatch()
}

// endBatch lets the client see the responses.
func (c *conn) endBatch() {
	c.batch = nil
	c.withholding = false
	c.queue(c.out)
}

// abortBatch undoes the batch, if there is one. It returns the cause, with a line on the other statements that it affects.
func (c *conn) abortBatch(cause error) error {
	b := c.batch
	if b == nil {
		return cause
	}
	c.writer.Discard()
	c.out = c.out[:b.output]
	c.tx.writes = b.writes
	for _, name := range b.statements {
		c.closeStatement(name)
	}
	for _, name := range b.portals {
		c.closePortal(name)
	}
	c.endBatch()

	earlier := human.Count(b.inserts, "INSERT", "INSERTs")
	switch {
	case b.inserts == 0:
		return cause
	case errors.Is(cause, session.ErrUnknownOutcome):
		return fmt.Errorf("%w\nThat includes the rows of the %s before it in the pipeline", cause, earlier)
	}
	return fmt.Errorf("%w\nThe error came after %s of the pipeline that had no response yet, "+
		"whose rows were not inserted either", cause, earlier)
}
