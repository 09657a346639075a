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

// view is a consistent state of the server, with its position in the binary log.
type view struct {
	conn   *conn   // in a transaction
	others []*conn // in transactions that see the same state
	locker *conn   // blocks writes; nil if nothing does
	at     offset
	tables []listedTable // the tracked ones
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
	// Without a lock, this order repeats changes instead of losing them.
	if v.at, err = v.conn.logEnd(t.variables); err != nil {
		return nil, err
	}
	// MariaDB's position and MySQL's GTIDs have only the committed transactions, and a lock waits for the others.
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

// openOtherReaders opens the further sessions of snapshot.max.threads, as far as the server grants them.
func (t *task) openOtherReaders(ctx context.Context, timeout string, tables []listedTable) (conns []*conn) {
	// The task may yet need a session for the binary log, and one for its dictionary. They are opened as readers and
	// closed again, so that the readers leave room for them.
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

// lock blocks all writes, or if the user may not do that, those to the captured tables.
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
			err,
		)
	}
	return nil
}

// snapshot stores the definitions of the tables, and emits them and the rows after a cursor.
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
	t.prepared = nil // the stream may never get their outcomes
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

// snapshotAfterLoss takes a new snapshot because the stream cannot resume. It has no events for the rows that have
// been deleted since the offset, so a repair must follow.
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

// anchor commits the position of a snapshot before its first row. Without an offset, a restart would
// take another snapshot, and miss the deletion of a row that this one has written.
func (r *reader) commitStart(ctx context.Context) error {
	if r.position.cursor != nil {
		return nil
	}
	start := r.position
	start.cursor = &cursor{filters: r.filters}
	r.advance(start)
	return r.worker.Commit(ctx)
}

// resumeSnapshot continues an interrupted snapshot. Its transaction is gone, so it opens a new view,
// streams the changes up to that, and reads the remaining rows from it. No row's events go back in time.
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
	options, err := c.queryMap(
		"SELECT schema_name, CONCAT(' CHARSET ', default_character_set_name, ' COLLATE ', " +
			"default_collation_name) FROM information_schema.schemata",
	)
	if err != nil {
		return nil, err
	}
	if t.onlyTables {
		tables = slices.SortedFunc(slices.Values(tables), func(a, b listedTable) int {
			return t.compareTables(a.id, b.id)
		})
	}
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
		if (isTableError(err) || isMissing(err)) && !t.captures(l.id) { // only the global lock covers it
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

// recoverDefinitions stores the current definitions as those at the offset: all of them, or only those
// of captured tables that the history lacks.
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
