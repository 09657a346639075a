package source

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// errWindowFull ends the query of a table that must wait for an open transaction.
var errWindowFull = errors.New("the window is full")

// poll emits the rows of a table that have not been read.
func (p *poller) poll(ctx context.Context, t *table) (err error) {
	// The clock is read before anything takes the transaction's snapshot, or else the snapshot could
	// lack rows of a second that is considered complete.
	if t.now, p.clockWarnings, err = p.clock(ctx, p.conn); err != nil {
		return err
	}
	previous := t.layout
	if err := t.describe(ctx, p.conn); err != nil {
		return err
	}
	if t.layout != previous {
		for _, w := range t.layout.warnings {
			p.env.Log.Warn(w)
		}
	}
	if !t.incrementing && !t.timestamped {
		return p.read(ctx, t, t.bulkQuery(), nil)
	}

	end, err := t.end(ctx, p.task, t.now)
	hasNew := true
	if err == nil && t.target.Dialect == database.Postgres {
		hasNew, err = p.watchWriters(ctx, t, end)
	}
	if err != nil {
		return err
	}
	defer func() { t.uncommitted = uncommittedPage{} }()
	from, err := t.rewindForLateRows(ctx, p.conn)
	if err != nil {
		return err
	}
	if t.lastRead.IsZero() { // the window of a stored offset must shrink too, even if the table never gets another row
		t.lastRead = t.polled
	}
	if time.Since(t.lastRead) > idleTime {
		p.shrinkWindow(ctx, t, keptIdleRows)
	}
	if t.waits = !p.makeRoom(ctx, t); t.waits || !hasNew && from == t.cursor {
		return nil
	}
	sql, args, err := t.queryAfter(ctx, p.conn, from, end)
	if err != nil || sql == "" {
		return err
	}
	return p.read(ctx, t, sql, args)
}

// rewindForLateRows compares the window with the table, and returns the cursor after which the poll must read: the
// table's own, or the cursor before the first row that the window lacks.
func (t *table) rewindForLateRows(ctx context.Context, conn *database.Conn) (cursor, error) {
	groups := t.window.groups()
	if len(groups) == 0 {
		return t.cursor, nil
	}
	where := t.after(t.window.floor, time.Time{})
	t.upTo(where, t.cursor)
	// The limit leaves room for a group that the window lacks.
	current, err := t.selectGroups(ctx, conn, where, false, len(groups)+1)
	if err != nil {
		return cursor{}, err
	}
	var passed []group
	for _, g := range current {
		i, found := slices.BinarySearchFunc(groups, g.mark, group.compare)
		// Without IDs, a late row must not be taken for a row that has been updated or deleted, so the window forgets
		// such rows.
		if t.incrementing {
			passed = append(passed, groups[:i]...)
		}
		groups = groups[i:]
		if !found || t.exceeds(g, groups[0]) {
			t.window.reset(passed, groups)
			if len(passed) == 0 {
				return t.window.floor, nil
			}
			return t.cursorAt(passed[len(passed)-1].mark), nil
		}
		passed = append(passed, g)
		groups = groups[1:]
	}
	t.window.reset(append(passed, groups...), nil)
	return t.cursor, nil
}

// makeRoom reports whether the window of a table can take another group.
func (p *poller) makeRoom(ctx context.Context, t *table) bool {
	if t.window.rows < maxWindowRows {
		return true
	}
	p.shrinkWindow(ctx, t, keptRows)
	// If the groups ahead fill the window, the next group is a late row, and can leave the window at once.
	return t.window.rows < maxWindowRows || len(t.window.passed) == 0
}

func (p *poller) shrinkWindow(ctx context.Context, t *table, rows int64) {
	for t.window.rows > rows && len(t.window.passed) > 0 && p.isFinal(ctx, t) {
		t.dropOldest()
	}
}

// read emits the rows of a query. Several rows can have the same cursor, so a row is held until the next one arrives,
// and only the last of them carries the position.
func (p *poller) read(ctx context.Context, t *table, sql string, args []any) error {
	const reportedRows = 10000
	r := reading{poller: p, table: t}
	var count int64
	err := p.conn.Query(ctx, sql, args, func(values []any) error {
		next, err := t.decode(values)
		if err != nil {
			return err
		}
		if count++; count%reportedRows == 0 {
			p.report("reading "+t.label(), count)
		}
		if !t.incrementing && !t.timestamped {
			return p.emit(ctx, t, next, connect.Position{})
		}
		return r.take(ctx, next)
	})
	if err == nil {
		err = r.endGroup(ctx)
	}
	t.waits = errors.Is(err, errWindowFull)
	return err
}

// A reading emits the groups of one query that the window lacks.
type reading struct {
	poller *poller
	table  *table

	group group // of the last row
	known group // the same group in the window, if it has been read before
	// held has the rows of group that have not been emitted. That is the last row, or all rows while they are no more
	// than the window has.
	held []row
}

func (r *reading) take(ctx context.Context, next row) error {
	t := r.table
	if m := next.cursor.mark(); r.group.rows == 0 || m != r.group.mark {
		if err := r.endGroup(ctx); err != nil {
			return err
		}
		r.known = t.window.passBefore(m)
		if !r.poller.makeRoom(ctx, t) {
			return errWindowFull
		}
		r.group = group{mark: m}
	}
	r.group.rows++
	if t.exceeds(r.group, r.known) {
		for _, earlier := range r.held {
			if err := r.poller.emit(ctx, t, earlier, connect.Position{}); err != nil {
				return err
			}
		}
		r.held = r.held[:0]
	}
	r.held = append(r.held, next)
	return nil
}

func (r *reading) endGroup(ctx context.Context) error {
	t := r.table
	held := r.held
	r.held = r.held[:0]
	if len(held) == 0 || !t.exceeds(r.group, r.known) {
		return nil
	}
	t.window.add(r.group)
	if len(t.window.ahead) == 0 {
		t.cursor = held[0].cursor
	}
	t.dropGapless()
	t.lastRead = t.polled
	position := connect.Position{Partition: t.partition, Offset: offset{cursor: t.cursor, window: t.window}}
	return r.poller.emit(ctx, t, held[0], position)
}

// emitError is an error of SourceTask.Emit, after which the task must emit nothing.
type emitError struct{ error }

func (e emitError) Unwrap() error { return e.error }

func (p *poller) emit(ctx context.Context, t *table, r row, position connect.Position) error {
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
	if r.hasExact {
		exactvalue.Detach(&record.Record)
	}
	if err := p.task.Emit(ctx, &record); err != nil {
		return emitError{err}
	}
	return nil
}
