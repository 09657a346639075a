package mysql

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
	"ottla.dev/ottla/internal/sys/retry"
)

// This file sets up the initial snapshot; snapshot_rows.go emits its rows.
//
// The stream must start exactly where the snapshot's state ends. If a transaction committed after the snapshot's
// transaction began but before the log position was read, neither the snapshot nor the stream would contain it. So the
// task blocks writes for a moment, reads the position, starts a REPEATABLE READ transaction and reads the table
// definitions. It then releases the lock, and reads the rows in that transaction while the application continues.

// view is a consistent state of the server, with its position in the binary log.
type view struct {
	conn   *conn   // in a transaction
	others []*conn // in transactions that see the same state
	locker *conn   // blocks writes; nil if nothing does
	at     offset
	tables []listedTable // the tables whose definitions the history stores
}

func (v *view) unlock() {
	v.locker.close()
	v.locker = nil
}

func (v *view) close() {
	v.unlock()
	v.conn.close()
	for _, c := range v.others {
		c.close()
	}
}

// openView starts a transaction. Unless snapshot.locking.mode is none, writes are blocked until unlock.
func (t *task) openView(ctx context.Context) (_ *view, err error) {
	v := &view{}
	defer func() {
		if err != nil {
			v.close()
		}
	}()
	timeout := fmt.Sprintf("SET SESSION lock_wait_timeout = %d", max(1, t.cfg.Int("snapshot.lock.timeout.ms")/1000))
	if v.conn, err = t.openReader(ctx, timeout); err != nil {
		return nil, err
	}
	// This also fills the server's cache of statistics, so that the lock is held for less time.
	before, err := v.conn.listTables(t.captures)
	if err != nil {
		return nil, err
	}
	if t.cfg.String("snapshot.locking.mode") != "none" {
		t.report(connect.Progress{Activity: "waiting for the snapshot's read lock"})
		if v.locker, err = open(ctx, t.env); err != nil {
			return nil, err
		}
		// Only transactions that start under the lock are sure to see the same state.
		v.others = t.openOtherReaders(ctx, timeout, before)
		if err := t.lock(v.locker, timeout, before); err != nil {
			return nil, err
		}
	}
	// Read the position before the transaction starts. Without a lock, a change in between is then emitted twice
	// instead of being lost.
	if v.at, err = v.conn.logEnd(t.variables); err != nil {
		return nil, err
	}
	// MySQL's file position can include transactions that are logged but not yet committed, which the snapshot would
	// not see. A lock waits for them, and MariaDB's position and MySQL's GTIDs include only committed transactions.
	if v.locker == nil && !t.mariaDB && !t.usesGTIDs() {
		if err := t.awaitCommits(ctx, v.conn); err != nil {
			return nil, err
		}
	}
	v.at.seconds = time.Now().Unix()
	v.at.snapshot = true
	v.at.stale = v.at.gtids != "" && !t.usesGTIDs()
	for _, c := range v.conns() {
		if err := c.exec("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY"); err != nil {
			return nil, err
		}
	}
	if v.tables, err = v.conn.listTables(t.tracks); err != nil {
		return nil, err
	}
	// Table locks cover only the tables that were listed before.
	captured := slices.DeleteFunc(slices.Clone(v.tables), func(l listedTable) bool { return !t.captures(l.id) })
	if !slices.EqualFunc(before, captured, func(a, b listedTable) bool { return a.id == b.id }) {
		return nil, errors.New("a captured table was created or dropped while the snapshot started; it starts again when the task restarts")
	}
	return v, nil
}

func (v *view) conns() []*conn { return append([]*conn{v.conn}, v.others...) }

// openReader opens a session for the transaction of a view.
func (t *task) openReader(ctx context.Context, timeout string) (*conn, error) {
	c, err := open(ctx, t.env)
	if err != nil {
		return nil, err
	}
	if err = t.checkServer(c); err == nil {
		err = c.exec(timeout, "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ")
	}
	if err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

// openOtherReaders opens the additional sessions for snapshot.max.threads, or as many as the server allows.
func (t *task) openOtherReaders(ctx context.Context, timeout string, tables []listedTable) (conns []*conn) {
	// The task may later need a session for the binary log and another for its dictionary. Open two extra sessions and
	// close them again, so that the readers do not use up the user's connection limit.
	const spare = 2
	wanted := t.SnapshotThreads(len(tables)) - 1
	if wanted == 0 || !t.readsRows() {
		return nil
	}
	for range wanted + spare {
		c, err := t.openReader(ctx, timeout)
		if err != nil {
			t.env.Log.Warn("the snapshot reads fewer tables at a time than snapshot.max.threads allows",
				"threads", 1+max(0, len(conns)-spare), "error", err)
			break
		}
		conns = append(conns, c)
	}
	kept := max(0, len(conns)-spare)
	for _, c := range conns[kept:] {
		c.close()
	}
	return conns[:kept]
}

// lock blocks all writes with the global read lock. If the user may not take that lock, as on Amazon RDS, it locks only
// the captured tables.
func (t *task) lock(c *conn, timeout string, tables []listedTable) error {
	if err := t.checkServer(c); err != nil {
		return err
	}
	err := c.exec(timeout, "FLUSH TABLES WITH READ LOCK")
	if isDenied(err) && !strings.HasSuffix(t.cfg.String("snapshot.locking.mode"), "no_table_locks") {
		var locks []string
		for _, l := range tables {
			locks = append(locks, ddl.QuoteTable(l.id)+" READ")
		}
		err = nil
		if len(locks) > 0 {
			err = c.exec("LOCK TABLES " + strings.Join(locks, ", "))
		}
	}
	switch {
	case isDenied(err):
		return fmt.Errorf("cannot lock the tables for the snapshot: %w; %s", err, lockRemedy(c.account()))
	case err != nil:
		return fmt.Errorf(
			"cannot lock the tables for the snapshot: %w; end long-running statements, or raise snapshot.lock.timeout.ms",
			err)
	}
	return nil
}

// snapshot takes a snapshot at the current end of the log: it stores the table definitions in the history, and emits
// them and the rows. If from is not nil, it emits only the rows after that cursor.
func (t *task) snapshot(ctx context.Context, from *cursor) error {
	if err := retry.Sleep(ctx, t.cfg.Millis("snapshot.delay.ms")); err != nil {
		return err
	}
	v, err := t.openView(ctx)
	if err != nil {
		return err
	}
	defer v.close()
	statements, err := t.readDefinitions(v.conn, v.tables)
	if err != nil {
		return err
	}
	// From here on, the transaction keeps the rows of InnoDB tables consistent without the lock.
	if t.cfg.String("snapshot.locking.mode") != "extended" {
		v.unlock()
	}
	t.resetCatalog()
	changes, err := t.define(ctx, v.at, statements)
	if err == nil && t.filters() != (storedFilters{}) {
		err = t.storeFilters(ctx)
	}
	if err != nil {
		return err
	}
	t.position = v.at
	t.noGTIDsYet = t.usesGTIDs() && v.at.gtids == ""
	t.position.cursor = from
	// Forget the prepared XA transactions of an earlier offset. They may have ended before the new position.
	t.prepared = nil
	t.tookSnapshot = true
	r := t.newReader(v)
	for _, c := range changes {
		if from == nil && t.publishes(c) && t.cfg.Bool("include.schema.changes") {
			if err := r.addDefinition(ctx, c); err != nil {
				return err
			}
		}
	}
	return r.finish(ctx)
}

// snapshotAfterLoss takes a new snapshot because the stream cannot resume, for the reason in lost. A snapshot has no
// events for the rows that were deleted since the offset, so it also adds warnings, which make repairs remove them.
func (t *task) snapshotAfterLoss(ctx context.Context, lost string) error {
	t.warn("took a new snapshot, which does not report rows that were deleted since the offset, because " + lost)
	ids, err := t.capturedTables(ctx)
	if err != nil {
		return err
	}
	for _, id := range ids {
		if t.snapshots(id) && t.emitter.Repairs.Automatic() {
			message := fmt.Sprintf("the topic of %s keeps the rows that were deleted before its new snapshot", id)
			t.emitter.Warnings.Add(cdc.Warning{Fault: cdc.StaleRows, Table: id, Message: message})
		}
	}
	return t.snapshot(ctx, nil)
}

// commitStart commits the position of a snapshot before its first row is emitted. Without a stored offset, a restart
// would take a new snapshot at a later position, and miss the deletion of a row that this snapshot has emitted.
func (r *reader) commitStart(ctx context.Context) error {
	if r.position.cursor != nil {
		return nil
	}
	start := r.position
	start.cursor = &cursor{filters: r.filters}
	r.advance(start)
	return r.worker.Commit(ctx)
}

// resumeSnapshot continues an interrupted snapshot. The original transaction has ended, so it opens a new view, streams
// the changes up to the view's position, and then reads the remaining rows from the view. In the opposite order, a
// row's snapshot record could be followed by older changes.
func (t *task) resumeSnapshot(ctx context.Context) error {
	v, err := t.openView(ctx)
	if err != nil {
		return err
	}
	defer v.close()
	if t.cfg.String("snapshot.locking.mode") != "extended" {
		v.unlock()
	}
	if err := t.follow(ctx, &v.at); err != nil {
		return err
	}
	v.at.cursor = t.position.cursor
	t.position = v.at
	return t.newReader(v).finish(ctx)
}

// readDefinitions returns the statements that create tables and their databases from scratch.
func (t *task) readDefinitions(c *conn, tables []listedTable) ([]ddl.Statement, error) {
	t.report(connect.Progress{Activity: "reading table definitions", Total: int64(len(tables)), Unit: "tables"})
	options, err := c.queryMap("SELECT schema_name, CONCAT(' CHARSET ', default_character_set_name, ' COLLATE ', " +
		"default_collation_name) FROM information_schema.schemata")
	if err != nil {
		return nil, err
	}
	if t.onlyTables {
		tables = slices.SortedFunc(slices.Values(tables), func(a, b listedTable) int {
			return t.compareTables(a.id, b.id)
		})
	}

	// The sequence is Debezium's: set the server's character set, drop all tables, and then create each database with
	// its tables. The restorer recognizes the start of a snapshot by this SET statement.
	statements := []ddl.Statement{
		{
			SQL: fmt.Sprintf("SET character_set_server=%s, collation_server=%s",
				t.variables["character_set_server"], t.variables["collation_server"]),
		},
	}
	var databases []string
	creations := map[string][]ddl.Statement{}
	for _, l := range tables {
		create, err := c.showCreate(l.id)
		// A table that is not captured may be unreadable, or have been dropped since only the global lock covers it.
		if (isTableError(err) || isMissing(err)) && !t.captures(l.id) {
			continue
		} else if err != nil {
			if err := t.suspend(l.id, err); err != nil {
				return nil, err
			}
			continue
		}
		create.Printed = true
		db := l.id.Namespace
		if creations[db] == nil {
			databases = append(databases, db)
		}
		creations[db] = append(creations[db], create)
		statements = append(statements, ddl.Statement{
			SQL:      "DROP TABLE IF EXISTS " + ddl.QuoteTable(l.id),
			Database: db,
		})
	}
	for _, db := range databases {
		name := ddl.Quote(db)
		for _, sql := range []string{
			"DROP DATABASE IF EXISTS " + name, "CREATE DATABASE " + name + options[db], "USE " + name,
		} {
			statements = append(statements, ddl.Statement{SQL: sql, Database: db})
		}
		statements = append(statements, creations[db]...)
	}
	// Debezium leaves out databases without tables, but their future tables inherit the character set.
	for _, db := range slices.Sorted(maps.Keys(options)) {
		if creations[db] == nil && !t.isBuiltin(db) && t.databases.Match(db) &&
			!strings.HasPrefix(options[db], " CHARSET "+t.variables["character_set_server"]+" ") {
			statements = append(statements, ddl.Statement{
				SQL:      "ALTER DATABASE " + ddl.Quote(db) + options[db],
				Database: db,
			})
		}
	}
	return statements, nil
}

// define applies the statements of a snapshot and stores them in the history.
func (t *task) define(ctx context.Context, at offset, statements []ddl.Statement) (all []ddl.Change, err error) {
	for _, statement := range statements {
		changes, err := t.apply(ctx, statement)
		if failure, ok := errors.AsType[*ddl.Error](err); ok && !t.failsAtStatement() {
			changes = t.forget(statement, failure)
			cause := fmt.Errorf("cannot read its definition: %w", failure)
			err = t.suspend(changes[0].Altered, cdc.TableError{Err: cause})
		}
		if err != nil {
			return nil, err
		}
		for _, c := range changes {
			if statement.Printed && c.Table != nil && t.captures(c.ID) {
				t.resolveLabels(c.Table)
			}
		}
		all = append(all, changes...)
	}
	at.snapshot = true
	at.progress = progress{}
	err = t.record(ctx, at, all, annotation{})
	return slices.DeleteFunc(all, func(c ddl.Change) bool { return c.Kind == ddl.Unknown }), err
}

// recoverDefinitions implements snapshot.mode=recovery. It stores the server's current definitions as if they had been
// valid at the offset. Unless all is set, it stores only the captured tables that the history lacks.
func (t *task) recoverDefinitions(ctx context.Context, all bool) error {
	if all {
		t.resetCatalog()
	}
	tables, err := t.conn.listTables(func(id cdc.TableID) bool {
		return all && t.tracks(id) || t.captures(id) && t.catalog.Table(id) == nil
	})
	if err != nil {
		return err
	}
	statements, err := t.readDefinitions(t.conn, tables)
	if err != nil {
		return err
	}
	// The DROP DATABASE statements would remove the definitions that the history still has.
	if !all {
		statements = slices.DeleteFunc(statements, func(s ddl.Statement) bool {
			return !strings.HasPrefix(s.SQL, "CREATE TABLE ")
		})
	}
	_, err = t.define(ctx, t.position, statements)
	return err
}

// filterHash identifies the properties that decide which tables a snapshot reads, and in what order.
func (s *settings) filterHash() string {
	h := sha256.New()
	for _, name := range []string{
		"database.include.list", "database.exclude.list", "table.include.list", "table.exclude.list",
		"table.ignore.builtin", "snapshot.include.collection.list",
	} {
		fmt.Fprintf(h, "%q", s.cfg.String(name))
	}
	return fmt.Sprintf("%.8x", h.Sum(nil))
}
