package database

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"

	"ottla.dev/ottla/connect/internal/inventory"
)

// ManagedMark is the comment of a column that the sink has created, and may therefore alter. It is
// stored in users' databases, so it must not change.
const ManagedMark = inventory.ManagedMark

// Alter runs the DDL that decide returns for the current state of a table, unless that is empty.
// Calls for the same table exclude each other, also across processes, so that none undoes another's
// change. The DDL has no timeout, because it may rewrite the table.
func (c *Conn) Alter(ctx context.Context, id TableID, decide func(*Table) (string, error)) error {
	unlock, err := c.lockTable(ctx, id)
	if err == nil {
		err = c.alterLocked(ctx, id, decide)
	}
	// In PostgreSQL, COMMIT also ends a transaction that has failed.
	return errors.Join(err, c.Exec(ctx, unlock))
}

func (c *Conn) alterLocked(ctx context.Context, id TableID, decide func(*Table) (string, error)) error {
	table, err := c.Describe(ctx, id)
	if err != nil || table == nil {
		return err
	}
	ddl, err := decide(table)
	if err != nil || ddl == "" {
		return err
	}
	c.socket().untimed.Store(true)
	defer c.socket().untimed.Store(false)
	if err := c.Exec(ctx, ddl); err != nil {
		return fmt.Errorf("%.2000s: %w", ddl, err)
	}
	return nil
}

// lockTable returns the statement that releases the lock. It must be run even after an error.
func (c *Conn) lockTable(ctx context.Context, id TableID) (unlock string, err error) {
	if c.Dialect == MySQL { // LOCK TABLES would need another privilege
		const waitSeconds = 60
		name := fmt.Sprintf("'ottla.alter.%08x'", crc32.ChecksumIEEE([]byte(id.String())))
		rows, err := texts(ctx, c, fmt.Sprintf("SELECT GET_LOCK(%s, %d)", name, waitSeconds))
		if err == nil && (len(rows) == 0 || !isTrue(rows[0][0])) {
			err = fmt.Errorf("another task is altering the table: %w", context.DeadlineExceeded)
		}
		return "DO RELEASE_LOCK(" + name + ")", err
	}
	err = c.BeginWrite(ctx)
	if err == nil && c.Dialect == Postgres {
		err = c.Exec(ctx, "LOCK TABLE "+c.QuoteTable(id))
	}
	return "COMMIT", err
}
