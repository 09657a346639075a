package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
	"ottla.dev/ottla/internal/text/java"
)

// This file handles the SQL statements in the binary log, most of which are DDL.
//
// After ALTER TABLE orders ADD note text, the row events of orders have one more column. The stream applies the
// statement to the catalog, its own copy of the table definitions, and checks whether the statement has changed
// existing rows (unlogged_rows.go). It then writes to two topics. The schema history is the connector's own, and
// restores the catalog after a restart. The optional schema change topic tells consumers about the statement, in
// Debezium's format.

// statement handles a query event that neither begins nor ends a transaction.
func (s *stream) statement(ctx context.Context, e event, q query) error {
	if !s.inTransaction {
		s.open(e)
	}
	statement, err := s.decodeStatement(q)
	if err != nil {
		return err
	}
	var changes []ddl.Change
	var truncated []cdc.TableID
	// A statement that matches ddl.filter is ignored, except for TRUNCATE, which removes rows.
	switch class := statement.Class(); {
	case s.ddlFilter.Match(strings.ReplaceAll(statement.SQL, "\n", " ")) &&
		!strings.HasPrefix(strings.ToUpper(statement.SQL), "TRUNCATE"):
	case class == ddl.Data && !writesRDSTable(statement) && !s.writesOnlyBuiltin(statement):
		err = s.dataStatement(ctx, statement)
	case class == ddl.Definition && s.resumesIn(e.end):
		// Debezium's offset after a statement lacks the statement's GTID, so the server sends it again. An error is
		// ignored, because after snapshot.mode=recovery the catalog already reflects the statement.
		changes, _ = s.apply(ctx, statement)
		s.noteChanges(changes)
	case class == ddl.Definition:
		if changes, err = s.definitionStatement(ctx, statement); err == nil {
			truncated, err = s.handleDivergences(changes)
		}
	}
	if err != nil {
		return err
	}
	var note annotation
	if s.gtid.number != 0 {
		note.GTID = s.gtid.String()
	}
	// Write the history before the position moves on. A task that resumed after an unrecorded statement would decode
	// rows with the old definition.
	at := s.boundary(e)
	at.snapshot = false
	// A restart reads a transaction from its start, so a statement within it is located by that start and an event
	// count.
	if s.inTransaction {
		at.pos = s.start.pos
		at.event = s.start.event
	}
	if err := s.record(ctx, at, changes, note); err != nil {
		return err
	}
	for _, change := range changes {
		s.rewind(change)
	}
	for _, id := range truncated {
		changes = append(changes, ddl.Change{Kind: ddl.Truncate, ID: id})
	}
	return s.publish(ctx, e, changes)
}

// dataStatement handles an INSERT, UPDATE or similar change that was logged as SQL, without row events. It marks all
// tables in the databases that the statement writes to as stale, so that they are read again.
func (s *stream) dataStatement(ctx context.Context, statement ddl.Statement) error {
	if s.excluded {
		return nil
	}
	if err := s.loadCascades(ctx); err != nil {
		return err
	}
	s.warn(statementWarning)
	// Through a view or a trigger, a statement can change tables that it does not name, and the connector's documented
	// privileges do not show triggers. Other databases are exempt, or the heartbeat statements of a monitoring tool
	// would cause endless repairs.
	written := map[string]bool{}
	for _, name := range s.catalog.WrittenNames(statement) {
		written[s.catalog.Key(name).Namespace] = true
	}
	var reached []cdc.TableID
	for table := range s.catalog.Tables() {
		if written[s.catalog.Key(table.ID).Namespace] {
			reached = append(reached, table.ID)
		}
	}
	for _, id := range reached {
		s.catalog.MarkWritten(id)
		s.markStaleWithDescendants(id, "a session with binlog_format=STATEMENT or MIXED")
	}
	return nil
}

// definitionStatement applies a DDL statement to the catalog, and to the state that the stream derives from it.
func (s *stream) definitionStatement(ctx context.Context, statement ddl.Statement) ([]ddl.Change, error) {
	changes, err := s.apply(ctx, statement)
	// If the statement cannot be applied, the definitions of its tables are read from the server (table_reload.go).
	if failure, ok := errors.AsType[*ddl.Error](err); ok && !s.failsAtStatement() {
		changes = s.forget(statement, failure)
		err = s.skipAfterFailure(ctx, failure)
	}
	if err != nil {
		return nil, err
	}
	s.noteChanges(changes)
	return changes, s.reviewDefinitions(ctx, changes)
}

// noteChanges discards what the stream has derived from the earlier definitions.
func (s *stream) noteChanges(changes []ddl.Change) {
	clear(s.mappings)
	for _, c := range changes {
		if held := s.chunks.held; held != nil && c.Concerns(held.id) {
			s.chunks.invalidate()
		}
		s.noteForeignKeys(c)
		s.unskipDropped(c)
		if c.Previous.Name != "" && s.captures(c.Previous) {
			s.emitter.Repairs.NoteRename(c.Previous, c.ID, 0)
		}
	}
}

func (s *stream) skipAfterFailure(ctx context.Context, failure *ddl.Error) error {
	for _, id := range failure.Tables {
		if !s.captures(id) {
			continue
		}
		cause := fmt.Sprintf("a DDL statement could not be applied (%v)", failure)
		if err := s.skipUntilDefined(ctx, id, cause); err != nil {
			return err
		}
	}
	return nil
}

// failsAtStatement reports whether the configuration asks the task to fail at a statement that it cannot apply.
func (s *settings) failsAtStatement() bool {
	return s.setsFail(unparseableProperty) || s.FailsAt(cdc.StaleRows)
}

// writesOnlyBuiltin reports whether a statement writes only to the server's own databases, as the heartbeat that
// Cloud SQL keeps in mysql.heartbeat does. No table there is captured.
func (s *stream) writesOnlyBuiltin(statement ddl.Statement) bool {
	names := s.catalog.WrittenNames(statement)
	isUsers := func(id cdc.TableID) bool { return !s.isBuiltin(id.Namespace) }
	return len(names) > 0 && !slices.ContainsFunc(names, isUsers)
}

// writesRDSTable reports whether a statement changes one of the tables mysql.rds_*. Amazon RDS logs its own heartbeats
// as statements.
func writesRDSTable(s ddl.Statement) bool {
	start := strings.ToLower(strings.ReplaceAll(s.SQL[:min(len(s.SQL), 100)], "`", ""))
	return strings.Contains(start, " mysql.rds_") || s.Database == "mysql" && strings.Contains(start, " rds_")
}

// rewind moves the cursor of an interrupted snapshot back if a change invalidates it.
func (s *stream) rewind(change ddl.Change) {
	c := s.position.cursor
	switch {
	case c == nil || change.Kind != ddl.Alter || !s.captures(change.ID):
	case change.Previous.Name != "": // after a rename, an unread table can sort before the cursor
		s.position.cursor = &cursor{filters: c.filters}
	default:
		// The statement may have changed the order of the table's keys.
		s.position.cursor = c.restarting(change.ID)
	}
}

// apply applies a statement to the catalog, and returns its changes as Debezium would report them. A statement that
// cannot be applied is an error only if it concerns a captured table, and skip.unparseable.ddl is off.
func (t *task) apply(ctx context.Context, statement ddl.Statement) ([]ddl.Change, error) {
	changes, failure := t.catalog.Apply(statement)
	if slices.ContainsFunc(changes, func(c ddl.Change) bool { return c.ID.Name != "" && t.captures(c.ID) }) {
		t.emitter.Redefined()
	}
	switch {
	case failure == nil:
		t.skipChanged(changes)
		if c := changes[0]; c.Like.Name != "" && t.captures(c.ID) && t.cfg.Bool("resolve.create.table.like.schema") {
			return t.resolveLike(ctx, c)
		} else if strings.HasPrefix(strings.ToUpper(c.SQL), "UNIQUE") && !t.captures(c.ID) {
			// This is CREATE UNIQUE INDEX, whose first word package ddl omits as Debezium does. Debezium does not
			// follow the indexes of tables that are not captured, and reports only the statement.
			changes[0] = ddl.Change{ID: cdc.TableID{Namespace: statement.Database}, SQL: statement.SQL}
		} else if strings.HasPrefix(strings.ToUpper(c.SQL), "UNIQUE") && t.mariaDB {
			// Debezium's MariaDB connector keeps the word CREATE.
			changes[0].SQL = statement.SQL
		}
		return changes, nil
	case !slices.ContainsFunc(failure.Tables, t.captures):
		return t.forget(statement, failure), nil
	case !t.cfg.Bool(unparseableProperty):
		return nil, fmt.Errorf("cannot apply the DDL statement %.300q: %w. To read the definition from the server "+
			"instead, remove %s, and set %s=correct", statement.SQL, failure, unparseableProperty, divergenceProperty)
	}
	t.warn(fmt.Sprintf("skipped the DDL statement %.100q: %v", statement.SQL, failure.Cause))
	return nil, nil
}

// forget removes the tables of a statement that cannot be applied from the catalog. It returns a change that puts the
// statement into the history, so that a restarted task forgets the tables too.
func (t *task) forget(statement ddl.Statement, failure *ddl.Error) []ddl.Change {
	t.env.Log.Warn("cannot apply a DDL statement", "tables", failure.Tables, "error", failure.Cause)
	t.catalog.Remove(failure.Tables...)
	change := ddl.Change{ID: cdc.TableID{Namespace: statement.Database}, SQL: statement.SQL}
	for _, id := range failure.Tables {
		if change.Altered.Name == "" || t.captures(id) {
			change.Altered = id
		}
	}
	return []ddl.Change{change}
}

// resolveLike handles CREATE TABLE a LIKE b where the catalog lacks b, by using the server's current definition of b.
func (t *task) resolveLike(ctx context.Context, change ddl.Change) ([]ddl.Change, error) {
	c, err := t.session(ctx)
	if err != nil {
		return nil, err
	}
	model, err := c.showCreate(change.Like)
	if isMissing(err) || isTableError(err) { // the table's own definition is read instead
		return []ddl.Change{change}, nil
	} else if err != nil {
		return nil, fmt.Errorf("cannot resolve CREATE TABLE %s LIKE %s: %w", change.ID, change.Like, err)
	}
	columns := strings.TrimPrefix(model.SQL, "CREATE TABLE "+ddl.Quote(change.Like.Name))
	changes, err := t.apply(ctx, ddl.Statement{
		SQL:      "CREATE TABLE " + ddl.Quote(change.ID.Name) + columns,
		Database: change.ID.Namespace,
		Printed:  true,
	})
	if len(changes) > 0 {
		changes[0].Old = change.Old
	}
	return changes, err
}

// publishes reports whether the schema change topic gets a change.
func (s *settings) publishes(c ddl.Change) bool {
	database := c.ID.Namespace == "" || s.databases.Match(c.ID.Namespace)
	switch {
	case c.Kind == ddl.Truncate, s.onlyDatabases && !database:
		return false
	case !s.onlyTables:
		return true
	case c.Kind == ddl.Database:
		return database
	}
	return c.Kind != ddl.Unknown && s.captures(c.ID)
}

// record writes changes to the schema history.
func (t *task) record(ctx context.Context, at offset, changes []ddl.Change, note annotation) error {
	var records []historyRecord
	for _, c := range changes {
		// Besides the published changes, a restart needs every change that can affect a captured table later: the
		// character set of its database, its indexes, the copy that will replace it, and the loss of its definition or
		// its name.
		upper := strings.ToUpper(c.SQL)
		altersDatabase := c.Kind == ddl.Unknown &&
			(strings.Contains(upper, "ALTER DATABASE") || strings.Contains(upper, "ALTER SCHEMA"))
		indexes := c.Indexed != nil && (t.captures(c.Indexed.ID) || t.isCopy(c.Indexed.ID))
		forgets := c.Kind == ddl.Unknown && c.Altered.Name != "" && t.tracks(c.Altered)
		if t.publishes(c) || t.isCopy(c.ID) || forgets || c.Previous.Name != "" && t.captures(c.Previous) ||
			indexes || altersDatabase && t.databases.Match(c.ID.Namespace) {
			if c.Table == nil && c.Previous.Name != "" { // the statement's names may be relative to another database
				c.SQL = "RENAME TABLE " + ddl.QuoteTable(c.Previous) + " TO " + ddl.QuoteTable(c.ID)
			}
			record := newHistoryRecord(t.Prefix, at, c)
			record.annotation = note
			records = append(records, record)
		}
	}
	if len(records) == 0 {
		return nil
	}
	return t.history.append(ctx, records)
}

// publish emits the records of a statement, and moves the position past it.
func (s *stream) publish(ctx context.Context, e event, changes []ddl.Change) error {
	s.locate(e, s.micros/1000*1000)
	published := slices.DeleteFunc(slices.Clone(changes), func(c ddl.Change) bool {
		if c.Kind == ddl.Truncate {
			return !s.captures(c.ID) || s.Skips(cdc.Truncate) || s.catalog.Table(c.ID) == nil
		}
		return !s.publishes(c) || !s.cfg.Bool("include.schema.changes")
	})

	// A statement can have several records, as DROP TABLE a, b has. Skip the records that an earlier run has emitted.
	done := s.skip.step
	if s.inTransaction && s.start.event != s.skip.event {
		done = 0
	}
	// Debezium's offset after a statement lacks its GTID, so the server sends it again.
	if s.start.event < s.skip.event && s.inTransaction || !s.inTransaction && s.resumesIn(e.end) {
		done = int64(len(published))
	}
	for i := done; i < int64(len(published)); i++ {
		var p connect.Position
		// Only the last record's offset moves past the statement.
		switch {
		case i < int64(len(published))-1:
			p = s.within(progress{event: s.start.event, step: i + 1})
		case s.inTransaction:
			p = s.within(progress{event: s.start.event + 1})
		default:
			p = s.moveTo(s.close(e))
		}
		c := published[i]
		if err := s.emitChange(ctx, c, s.source.of(c.ID.Namespace, tableNames(c, changes)), p); err != nil {
			return err
		}
	}
	// If no record was emitted, advance the offset without a record.
	if !s.inTransaction && done >= int64(len(published)) {
		s.advance(s.close(e))
	}
	return nil
}

// tableNames returns source.table of a change: all tables of its database that the statement names.
func tableNames(c ddl.Change, all []ddl.Change) any {
	switch c.Kind {
	case ddl.Database:
		return nil
	case ddl.Unknown:
		return ""
	default:
	}
	var ids []cdc.TableID
	for _, other := range all {
		if other.ID.Namespace == c.ID.Namespace && !slices.Contains(ids, other.ID) {
			ids = append(ids, other.ID)
		}
	}
	// Debezium lists the tables in the iteration order of a Java hash table.
	java.HashOrder(ids, java.DefaultCapacity, func(id cdc.TableID) int32 { return java.HashCode(id.String()) })
	names := make([]string, len(ids))
	for i, id := range ids {
		names[i] = id.Name
	}
	return strings.Join(names, ",")
}

// emitChange emits a schema change event, or the event of a truncation.
func (t *task) emitChange(ctx context.Context, c ddl.Change, source *connect.Struct, p connect.Position) error {
	if c.Kind != ddl.Truncate {
		r := t.changeTopic.record(newHistoryRecord(t.Prefix, offset{}, c), source)
		r.Headers = t.emitter.Headers()
		return t.emitter.Emit(ctx, r, p)
	}
	return t.emitTruncate(ctx, c.ID, source) // which uses the task's position, the same as p
}

// emitTruncate emits a truncate event at the task's position.
func (t *task) emitTruncate(ctx context.Context, id cdc.TableID, source *connect.Struct) error {
	table, err := t.newTable(t.catalog.Table(id), t.sourceSchema)
	if err != nil {
		return t.suspend(id, err)
	}
	defer func(was bool) { t.emitter.Transactions = was }(t.emitter.Transactions)
	t.emitter.Transactions = false // a truncation is not part of a transaction
	return t.emitter.Change(ctx, &cdc.Change{
		Table:  table.Table,
		Op:     cdc.Truncate,
		Source: source,
		// The event can change the warnings that go with the position.
		Position: func(cdc.Step) connect.Position { return t.moveTo(t.position) },
	})
}

// changeTopic holds the schemas of the schema change topic.
type changeTopic struct {
	name                              string
	key, value, change, table, column *connect.Schema
}

func newChangeTopic(name, connector string, source *connect.Schema) changeTopic {
	const (
		text   = connect.TypeString
		number = connect.TypeInt32
		flag   = connect.TypeBoolean
	)
	array := func(name string, element *connect.Schema, optional bool) connect.Field {
		return connect.Field{
			Name:   name,
			Schema: &connect.Schema{Type: connect.TypeArray, Value: element, Optional: optional},
		}
	}
	t := changeTopic{
		name: name,
		key:  cdc.Struct("io.debezium.connector."+connector+".SchemaChangeKey", cdc.Required("databaseName", text)),
	}
	t.column = cdc.Struct("io.debezium.connector.schema.Column",
		cdc.Required("name", text),
		cdc.Required("jdbcType", number),
		cdc.Optional("nativeType", number),
		cdc.Required("typeName", text),
		cdc.Optional("typeExpression", text),
		cdc.Optional("charsetName", text),
		cdc.Optional("length", number),
		cdc.Optional("scale", number),
		cdc.Required("position", number),
		cdc.Optional("optional", flag),
		cdc.Optional("autoIncremented", flag),
		cdc.Optional("generated", flag),
		cdc.Optional("comment", text),
		cdc.Optional("defaultValueExpression", text),
		array("enumValues", plain(text), true))
	t.table = cdc.Struct("io.debezium.connector.schema.Table",
		cdc.Optional("defaultCharsetName", text),
		array("primaryKeyColumnNames", plain(text), true),
		array("columns", t.column, false),
		cdc.Optional("comment", text)).AsOptional()
	t.change = cdc.Struct("io.debezium.connector.schema.Change",
		cdc.Required("type", text), cdc.Required("id", text), connect.Field{Name: "table", Schema: t.table})
	t.value = cdc.Struct(
		"io.debezium.connector."+connector+".SchemaChangeValue",
		connect.Field{Name: "source", Schema: source},
		cdc.Required("ts_ms", connect.TypeInt64),
		cdc.Optional("databaseName", text),
		cdc.Optional("schemaName", text),
		cdc.Optional("ddl", text),
		array("tableChanges", t.change, false),
	)
	return t
}

func (t changeTopic) record(r historyRecord, source *connect.Struct) connect.Record {
	changes := []any{}
	for _, c := range r.Changes {
		changes = append(changes, &connect.Struct{
			Schema: t.change,
			Values: []any{string(c.Type), c.ID.String(), t.tableValue(c.Table)},
		})
	}
	return connect.Record{
		Topic:        t.name,
		HasPartition: true,
		KeySchema:    t.key,
		Key:          &connect.Struct{Schema: t.key, Values: []any{r.Database}},
		ValueSchema:  t.value,
		Value: &connect.Struct{
			Schema: t.value,
			Values: []any{source, r.Millis, r.Database, nil, r.DDL, changes},
		},
	}
}

func (t changeTopic) tableValue(table *storedTable) any {
	if table == nil {
		return nil
	}
	columns := []any{}
	for _, c := range table.Columns {
		var labels any
		if len(c.Labels) > 0 {
			labels = anyOf(c.Labels)
		}
		columns = append(columns, &connect.Struct{Schema: t.column, Values: []any{
			c.Name, c.JDBCType, nil, c.Type, c.Expression, orNull(c.Charset), orNull(c.Length), orNull(c.Scale),
			c.Position, c.Optional, c.AutoIncrement, c.Generated, nil, orNull(c.Default), labels,
		}})
	}
	return &connect.Struct{Schema: t.table, Values: []any{table.Charset, anyOf(table.Key), columns, nil}}
}

func orNull[T any](p *T) any {
	if p == nil {
		return nil
	}
	return *p
}

func anyOf(texts []string) []any {
	values := make([]any, len(texts))
	for i, text := range texts {
		values[i] = text
	}
	return values
}
