package sink

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// Some facts must outlast a task, such as a row that could not be written yet although the offsets have passed its
// record. The sink keeps them in a table of its own in the target database. They thus commit atomically with the rows
// that they describe, and all tasks and connectors see them.
//
// The primary key of an entry is its kind, its scope (a digest of the target table's name) and an ID. Most records need
// no state, so the sink also runs if it may not create or write this table.

// stateTable is in users' databases, so its name, its columns, its kinds and their contents must not change.
const stateTable = database.StateTable

// The kinds of entries.
const (
	kindSources = "sources" // the source tables of a target; see sources.go
	kindOwner   = "owner"   // the source of a row in a target that has several; see owners.go
	kindWaiting = "waiting" // a row that conflicts with another row; see waiting.go
	kindMoved   = "moved"   // the values of a row whose key has changed; see moved.go

	kindOffset    = "offset"    // how far a connector has inserted a partition; see once.go
	kindTruncated = "truncated" // the time of the last truncate event that has emptied a target; see truncate.go
)

// stateBatch limits the entries in one statement.
const stateBatch = 1000

// An entry is a row of stateTable.
type entry struct {
	target  string // the qualified name of the target table, or for kindOffset the name of the connector
	id      string // a digest of a row's key or of a key change; empty for kindSources
	content string
}

// stateAccess is what the catalog has shown about stateTable.
type stateAccess struct {
	ready bool
	err   error // why the sink cannot create or use the table

	upsert, remove *database.Statement
	added          map[string]bool // the keys that lockEntries has ensured; a rollback discards the catalog
}

// digest returns a short ID that needs no escapes in SQL, and that no collation takes for another ID.
func digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:16])
}

// among returns the condition that a column has one of some digests.
func among(column string, digests ...string) string {
	return column + " IN ('" + strings.Join(digests, "', '") + "')"
}

// stateID returns the name of stateTable, which is in the connection's default schema or database.
func (s *sink) stateID() database.TableID {
	return database.TableID{Schema: s.warningsID().Schema, Name: stateTable}
}

// stateDDL returns the statement that creates stateTable. pick chooses among PostgreSQL, MySQL and SQLite, in this
// order.
func (s *sink) stateDDL() string {
	return "CREATE TABLE " + s.conn.QuoteTable(s.stateID()) +
		" (kind varchar(16), scope varchar(32), id varchar(32), " +
		"target text, connector text, content " + s.pick("text", "longtext", "text") + ", written bigint, " +
		"PRIMARY KEY (kind, scope, id))" + s.pick("", " CHARACTER SET utf8mb4 COLLATE utf8mb4_bin", "")
}

// stateRemedy returns the advice for a user whose sink cannot use stateTable.
func (s *sink) stateRemedy() string {
	return "let the user read and write the table " + stateTable + ", which this creates: " + s.stateDDL()
}

// openState finds out whether the sink can use stateTable. Only an outage is an error, because most records need no
// state. It must not be called in a transaction.
func (s *sink) openState(ctx context.Context, create bool) error {
	// The result is cached with the descriptions of the tables, so a new grant is noticed when these expire.
	if s.state.ready || s.state.err != nil {
		return nil
	}
	exists, err := s.conn.Exists(ctx, s.stateID())
	if err != nil || (!exists && !create) {
		return err
	}
	var createErr error
	// The error matters only if testState fails too, because another task may have created the table first.
	if !exists {
		createErr = s.conn.Exec(ctx, s.stateDDL())
	}
	err = s.testState(ctx)
	denied := "the user may not write the table " + stateTable + ", so the sink does not know whether other " +
		"connectors write its tables; grant SELECT, INSERT, UPDATE and DELETE on it"
	switch {
	case database.IsTransient(errors.Join(err, ctx.Err())):
		return err
	case err == nil:
		s.state = s.newStateAccess()
		s.endWarning(denied)
	default:
		s.state.err = cmp.Or(createErr, err)
		s.env.Log.Debug("cannot use the sink's own table", "table", stateTable, "error", s.state.err)
		// The table exists, so other connectors may be using it. If it could not be created, the features that need it
		// report that when they are needed.
		if exists && create {
			s.warn(denied)
		}
	}
	return nil
}

// testState returns an error unless the user has all rights to stateTable that the sink needs.
func (s *sink) testState(ctx context.Context) error {
	for _, format := range []string{
		"INSERT INTO %[1]s SELECT * FROM %[1]s", "UPDATE %s SET written = 0", "DELETE FROM %s",
	} {
		// The database checks the privileges even if the statement affects no row.
		if err := s.conn.Exec(ctx, fmt.Sprintf(format, s.conn.QuoteTable(s.stateID()))+" WHERE 1 = 0"); err != nil {
			return err
		}
	}
	return nil
}

func (s *sink) newStateAccess() stateAccess {
	const keys = 3
	var columns []database.Binding
	for _, name := range []string{"kind", "scope", "id", "target", "connector", "content"} {
		columns = append(columns, database.Binding{Column: name, Expr: "?"})
	}
	columns = append(columns, database.Binding{Column: "written", Expr: s.pick("?::bigint", "?", "?")})
	return stateAccess{
		ready:  true,
		added:  map[string]bool{},
		upsert: &database.Statement{Op: database.Upsert, Table: s.stateID(), Columns: columns, Keys: keys},
		remove: &database.Statement{Op: database.Delete, Table: s.stateID(), Columns: columns[:keys], Keys: keys},
	}
}

// queryState calls each with two columns of the entries of a kind. rest is a condition with any clauses after it.
func (s *sink) queryState(ctx context.Context, columns, kind, rest string, each func(a, b string)) error {
	query := fmt.Sprintf("SELECT %s FROM %s WHERE kind = '%s' AND %s",
		columns, s.conn.QuoteTable(s.stateID()), kind, rest)
	return stateError(s.conn.Query(ctx, query, nil, func(row []any) error {
		each(database.Text(row[0]), database.Text(row[1]))
		return nil
	}))
}

func (s *sink) forUpdate() string { return s.pick(" FOR UPDATE", " FOR UPDATE", "") }

// readEntries returns the contents of a table's entries by their IDs. lock is empty or forUpdate.
func (s *sink) readEntries(ctx context.Context, kind, target, lock string, ids ...string) (map[string]string, error) {
	contents := map[string]string{}
	for part := range slices.Chunk(ids, stateBatch) {
		rest := among("scope", digest(target)) + " AND " + among("id", part...) + lock
		err := s.queryState(ctx, "id, content", kind, rest, func(id, content string) { contents[id] = content })
		if err != nil {
			return nil, err
		}
	}
	return contents, nil
}

// lockEntries is readEntries with exclusive locks. It first adds the missing entries without a content, because only a
// row that exists can be locked.
func (s *sink) lockEntries(ctx context.Context, kind, target string, ids ...string) (map[string]string, error) {
	slices.Sort(ids) // so that all tasks lock them in the same order
	var rows []string
	for _, id := range ids {
		if row := entryKey(kind, digest(target), id); !s.state.added[row] {
			rows = append(rows, row)
		}
	}
	if err := s.ensureEntries(ctx, rows); err != nil {
		return nil, err
	}
	for _, row := range rows {
		s.state.added[row] = true
	}
	return s.readEntries(ctx, kind, target, s.forUpdate(), ids...)
}

// entryKey returns the primary key of an entry as a row of VALUES.
func entryKey(kind, scope, id string) string {
	return fmt.Sprintf("('%s', '%s', '%s')", kind, scope, id)
}

// ensureEntries adds the entries with some results of entryKey, unless they exist.
func (s *sink) ensureEntries(ctx context.Context, keys []string) error {
	if len(keys) == 0 {
		return nil
	}
	return stateError(s.conn.Exec(ctx, fmt.Sprintf("INSERT INTO %s (kind, scope, id) VALUES %s %s",
		s.conn.QuoteTable(s.stateID()), strings.Join(keys, ", "), s.unlessDuplicate())))
}

// writeEntries adds or replaces entries, and deletes each entry without content.
func (s *sink) writeEntries(ctx context.Context, kind string, entries ...entry) error {
	batches := []database.Batch{{Statement: s.state.upsert}, {Statement: s.state.remove}}
	now := time.Now().Unix()
	for _, e := range entries {
		b := &batches[0]
		if e.content == "" {
			b = &batches[1]
		}
		row := []any{kind, digest(e.target), e.id, e.target, s.env.Connector, e.content, now}
		// The delete statement binds only the three key columns.
		b.Rows = append(b.Rows, row[:len(b.Columns)])
	}
	batches = slices.DeleteFunc(batches, func(b database.Batch) bool { return len(b.Rows) == 0 })
	if len(batches) == 0 {
		return nil
	}
	_, err := s.conn.Write(ctx, batches)
	return stateError(err)
}

func (s *sink) deleteEntries(ctx context.Context, kind, condition string) error {
	sql := fmt.Sprintf("DELETE FROM %s WHERE kind = '%s' AND %s", s.conn.QuoteTable(s.stateID()), kind, condition)
	return stateError(s.conn.Exec(ctx, sql))
}

func stateError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("table %s: %w", stateTable, err)
}
