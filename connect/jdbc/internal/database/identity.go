package database

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"ottla.dev/ottla/connect"
)

// Identity returns a text that is the same for all connections to a database, whichever host name, proxy or link they
// use. It starts with Dialect.IdentityPrefix, needs no privilege, and may change when the server restarts.
func (t *Target) Identity(ctx context.Context, host connect.Host, c *Conn) (string, error) {
	if t.Dialect == SQLite {
		path, _, err := t.File(host) // with its links resolved
		return t.Dialect.IdentityPrefix() + path, err
	}
	query := [...]string{
		// The start time has microseconds, so it tells servers apart.
		Postgres: "SELECT extract(epoch FROM pg_catalog.pg_postmaster_start_time())::text, current_database()::text",
		// MariaDB has no server_uuid. A database of MySQL is the schema of a TableID.
		MySQL: "SELECT @@hostname, @@port, @@datadir, @@server_id",
	}[c.Dialect]
	rows, err := texts(ctx, c, query)
	if err == nil && len(rows) == 0 {
		err = errors.New("the query has no result")
	}
	if err != nil {
		return "", fmt.Errorf("cannot identify the database: %w", err)
	}
	return c.IdentityPrefix() + strings.Join(rows[0], " "), nil
}

// IdentityPrefix is the part of Target.Identity that is known without a connection.
func (d Dialect) IdentityPrefix() string {
	return [...]string{Postgres: "PostgreSQL ", MySQL: "MySQL ", SQLite: "SQLite "}[d]
}

// Qualify adds the schema in which PostgreSQL's search_path finds a table. A table that does not exist gets the schema
// in which it would be created.
func (c *Conn) Qualify(ctx context.Context, id TableID) (TableID, error) {
	if c.Dialect != Postgres || id.Schema != "" {
		return id, nil
	}
	const query = `SELECT coalesce((SELECT n.nspname FROM pg_catalog.pg_class c
		JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = to_regclass($1)), current_schema())::text`
	rows, err := texts(ctx, c, query, c.QuoteTable(id))
	if err != nil {
		return id, fmt.Errorf("cannot find the schema of table %v: %w", id, err)
	}
	id.Schema = rows[0][0]
	return id, nil
}
