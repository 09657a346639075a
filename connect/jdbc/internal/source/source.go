// Package source polls database tables or a query, with the properties, records and offsets of
// Confluent's JDBC source. Each poll of a table is one read-only transaction: it derives a layout
// from the table's current columns, then streams the rows after the table's cursor. A task reads
// its tables in turn, on one connection and one goroutine.
//
// To run the main tests of this package:
//
//	go test ./connect/jdbc
//	./test full ./connect/jdbc
package source

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/jdbc/internal/database"
	"ottla.dev/ottla/internal/sys/retry"
)

// Connector returns the source without its names and documentation.
func Connector() connect.Connector {
	return connect.Connector{
		Config: properties(), Source: run, Connects: true,
		Validate: validate, Tasks: tasks, CheckOffset: checkOffset,
		PluginDefaults:  cdc.PluginDefaults(),
		EarlierDefaults: database.EarlierDefaults("connection."),
		TasksInterval:   func(cfg connect.Config) time.Duration { return cfg.Millis("table.poll.interval.ms") },
		// A timestamp alone does not identify a row.
		ExactlyOnce: func(cfg connect.Config) bool { return strings.HasSuffix(cfg.String("mode"), "incrementing") },
	}
}

// poller is a running task.
type poller struct {
	*settings
	env    connect.Env
	task   connect.SourceTask
	conn   *database.Conn // nil after a failure
	tables []*table
	notes  []string // the warnings of the assignment

	clockWarnings []string
}

func run(ctx context.Context, env connect.Env, task connect.SourceTask) error {
	s, problems := parse(env.Config)
	if err := connect.Errors(problems); err != nil {
		return err
	}
	p := &poller{settings: s, env: env, task: task}
	defer p.close()
	a, err := p.assignment(ctx)
	if err != nil {
		return err
	}
	p.notes = append(a.Warnings, s.target.SourceWarnings...)
	for _, id := range a.Tables {
		t := &table{settings: s, id: id}
		if err := t.loadOffset(ctx, task); err != nil {
			return err
		}
		p.tables = append(p.tables, t)
	}
	if len(p.tables) == 0 { // it needs no connection
		connect.Connected(task)
	}
	for range retry.Every(max(time.Millisecond, s.Millis("poll.interval.ms"))).Loop(ctx) {
		if err := p.round(ctx); err != nil {
			return err
		}
		p.report("", 0)
	}
	return ctx.Err()
}

// assignment returns the task's tables. A task configuration that a Java worker wrote has none of
// ours; until it is replaced, the first task reads all tables.
func (p *poller) assignment(ctx context.Context) (a assignment, err error) {
	switch text, ok := p.Original()[assignmentProperty]; {
	case p.query != "":
		return assignment{Tables: []database.TableID{{}}}, nil
	case ok:
		err = json.Unmarshal([]byte(text), &a)
		return a, err
	case p.env.Task > 0:
		return a, nil
	}
	if p.conn, err = p.target.Open(ctx, p.env, database.ReadOnly); err != nil {
		return a, err
	}
	return p.discover(ctx, p.conn)
}

func (p *poller) close() {
	if p.conn != nil {
		p.conn.Close()
		p.conn = nil
	}
}

// round reads each table once. A table that fails ends the task, but only after the others have
// had their turn, so that they keep flowing between restarts.
func (p *poller) round(ctx context.Context) error {
	var errs []error
	for _, t := range p.tables {
		if err := p.begin(ctx); err != nil {
			return errors.Join(append(errs, err)...)
		}
		connect.Connected(p.task)
		err := p.poll(ctx, t)
		if err == nil {
			err = p.checkTimestamps(ctx, t)
		}
		if err == nil {
			err = p.conn.Exec(ctx, "COMMIT")
		}
		if err == nil {
			continue
		}
		p.close()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		errs = append(errs, fmt.Errorf("%s: %w", t.label(), err))
		if _, fatal := errors.AsType[emitError](err); fatal {
			break
		}
	}
	return errors.Join(errs...)
}

// begin starts a transaction, on a new connection if the server has closed the idle one.
func (p *poller) begin(ctx context.Context) (err error) {
	isolation := strings.ReplaceAll(strings.TrimPrefix(p.String("transaction.isolation.mode"), "DEFAULT"), "_", " ")
	if p.conn != nil && p.conn.BeginRead(ctx, isolation) == nil {
		return nil
	}
	p.close()
	if p.conn, err = p.target.Open(ctx, p.env, database.ReadOnly); err != nil {
		return err
	}
	return p.conn.BeginRead(ctx, isolation)
}

func (p *poller) report(activity string, rows int64) {
	warnings := slices.Concat(p.notes, p.clockWarnings)
	for _, t := range p.tables {
		if t.layout != nil {
			warnings = append(warnings, t.layout.warnings...)
		}
	}
	p.env.Host.Report(connect.Progress{Activity: activity, Done: rows, Unit: "rows", Warnings: warnings})
}

// emitError is an error of SourceTask.Emit, after which the task must emit nothing.
type emitError struct{ error }

func (e emitError) Unwrap() error { return e.error }

// poll emits the new rows of a table. Several rows can have the same cursor, so a row is held until
// the next one arrives, and only the last of them carries the position.
func (p *poller) poll(ctx context.Context, t *table) error {
	// The clock is read before anything takes the transaction's snapshot, or else the snapshot could
	// lack rows of a second that is considered complete.
	now, warnings, err := p.clock(ctx, p.conn)
	if err != nil {
		return err
	}
	p.clockWarnings = warnings
	previous := t.layout
	if err := t.describe(ctx, p.conn); err != nil {
		return err
	}
	if t.layout != previous {
		for _, w := range t.layout.warnings {
			p.env.Log.Warn(w)
		}
	}
	sql, args, err := t.nextQuery(ctx, p.conn, p.task, now)
	if err != nil || sql == "" {
		return err
	}
	var held row
	var count int64
	err = p.conn.Query(ctx, sql, args, func(values []any) error {
		next, err := t.decode(values)
		if err == nil && count > 0 {
			err = p.emit(ctx, t, held, next.cursor != held.cursor)
		}
		held = next
		count = count + 1
		if count%10000 == 0 {
			p.report("reading "+t.label(), count)
		}
		return err
	})
	if err != nil || count == 0 {
		return err
	}
	return p.emit(ctx, t, held, true)
}

// checkTimestamps rejects the rows of SQLite that no poll selects, because their timestamps are not times.
func (p *poller) checkTimestamps(ctx context.Context, t *table) error {
	if !t.timestamped || t.target.Dialect != database.SQLite || !t.Bool("validate.non.null") {
		return nil
	}
	l := t.layout
	sql := fmt.Sprintf("SELECT count(*), min(quote(%[1]s)) FROM %[2]s WHERE %[1]s IS NOT NULL AND %[3]s IS NULL",
		l.storedTime, t.from(), l.timeColumn)
	return p.conn.Query(ctx, sql, nil, func(values []any) error {
		count, err := toInt(values[0], 64)
		if err == nil && count > t.untimed {
			err = p.task.Reject("a row of "+t.label(), fmt.Errorf("its timestamp %.40q is not ISO 8601, so it is "+
				"never read (%d such rows); give it the current time, or set validate.non.null=false",
				database.Text(values[1]), count))
		}
		t.untimed = count
		return err
	})
}

func (p *poller) emit(ctx context.Context, t *table, r row, advances bool) error {
	var position connect.Position
	if advances && (t.incrementing || t.timestamped) {
		t.cursor = r.cursor
		position = connect.Position{Partition: t.partition, Offset: r.cursor}
	}
	if r.err != nil {
		where := "a row of " + t.label()
		text, _ := json.Marshal(r.cursor)
		if r.cursor != (cursor{}) {
			where += " at " + string(text)
		}
		if err := p.task.Reject(where, r.err); err != nil {
			return err
		}
		if position.Offset != nil {
			p.task.Advance(position)
		}
		return nil
	}
	record := connect.SourceRecord{
		Record:   connect.Record{Topic: t.layout.topic, ValueSchema: r.value.Schema, Value: r.value},
		Position: position,
	}
	if err := p.task.Emit(ctx, &record); err != nil {
		return emitError{err}
	}
	return nil
}

// validate checks each selected table. An outage is only a warning, because the task waits for it
// to end.
func validate(ctx context.Context, env connect.Env) []connect.Problem {
	s, problems := parse(env.Config)
	if connect.Errors(problems) != nil {
		return problems
	}
	p := &poller{settings: s, env: env}
	defer p.close()
	add := func(property string, err error) []connect.Problem {
		return append(problems, connect.Problem{
			Property: property,
			Message:  err.Error(),
			Warning:  database.IsTransient(err),
		})
	}
	if err := p.begin(ctx); err != nil {
		return add("connection.url", err)
	}
	_, warnings, err := s.clock(ctx, p.conn)
	if err != nil {
		return add("connection.url", err)
	}
	for _, w := range warnings {
		problems = append(problems, connect.Problem{Property: "db.timezone", Message: w, Warning: true})
	}
	a := assignment{Tables: []database.TableID{{}}}
	property := "query"
	if s.query == "" {
		property = "table.whitelist"
		if len(s.include) > 0 {
			property = "table.include.list"
		}
		if a, err = s.discover(ctx, p.conn); err != nil {
			return add(property, err)
		}
	}
	for _, id := range a.Tables {
		if p.conn == nil {
			if err := p.begin(ctx); err != nil {
				return add("connection.url", err)
			}
		}
		t := &table{settings: s, id: id}
		if err := t.describe(ctx, p.conn); err != nil {
			problems = add(property, fmt.Errorf("%s: %w", t.label(), err))
			p.close()
		} else {
			a.Warnings = append(a.Warnings, t.layout.warnings...)
		}
	}
	for _, w := range a.Warnings {
		problems = append(problems, connect.Problem{Property: property, Message: w, Warning: true})
	}
	return problems
}
