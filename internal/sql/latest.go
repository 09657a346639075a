package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
)

// latest is the plan node that turns the records of a topic into the rows of a table. Of the records id=1 v=10, id=2
// v=20, id=1 v=11 and a tombstone for id=2, only id=1 v=11 remains. A query over history gets the rows once all records
// are read. A live query gets each change, as a retraction of the old row and the new row. binder.table puts the node
// above the scan of each table or view with a key.
type latest struct {
	base
	input   node
	keys    []*expr
	deleted *expr
	ofView  bool // the table is a view: its key is the Kafka key, so a row's versions are in one partition
	from    []*column

	// ordered means that event describes each row, and that the versions of a key may lie in several partitions.
	// Otherwise the row that arrives last counts, as in the plans of version 1.
	ordered bool
	event   *expr // see eventColumn
	// singleTask is set for change events. An event such as a truncate concerns other keys than its own, so one task
	// must get all events.
	singleTask bool
	// history makes the node emit all versions of the rows, without retractions, for a temporal join. In the version
	// that ends a row, deleted is true, and the pseudo-columns come from the deleting record. The node must be ordered.
	history bool
	// tracksGaps means that a value which the topic does not show is an error, and not NULL; see table_gap.go.
	tracksGaps bool

	cached  bool      // the scan gets the current rows from a TableCache
	viewKey []*column // of a view that has its whole key among its columns
	conds   []*expr   // the conditions that push got, which hold for all rows that the query uses
	// joinable has tests from the joins above, which are false for a row that has no partner; see keyFilter.
	joinable []func(value.Row) bool
}

// push passes on only the conditions on the key. Any other condition could remove the latest version of a row, and so
// bring back an older version.
func (l *latest) push(conds []*expr) node {
	l.conds = conds
	// Change events are not filtered even by key: a truncate has no key, and a row whose key changes inherits values
	// from the old key.
	if l.singleTask {
		l.input = l.input.push(nil)
		return filtered(l, conds)
	}
	keyed := func(c *column) bool { return slices.ContainsFunc(l.keys, func(e *expr) bool { return e.col == c }) }
	below, above := split(conds, func(e *expr) bool { return e.only(keyed) })
	// A condition that may raise an error stays above, so that it does not see the keys of deleted rows.
	fallible, below := split(below, (*expr).mayRaise)
	above = append(above, fallible...)
	l.input = l.input.push(below)
	return filtered(l, above)
}

func (l *latest) follow(*binder) bool { return !l.history }

// bound lets a window take its time from the records of a view. A change to a row of a closed window is late.
func (l *latest) bound(e *expr, claim bool) (int64, bool) {
	// A table's retraction repeats the old row, whose time may be arbitrarily far behind the watermark.
	if !l.ofView && !l.history {
		return 0, false
	}
	return l.input.bound(e, claim)
}

func (l *latest) prune(needed []*column) []*column {
	// Cached rows are current already, so the node needs neither keys nor events.
	if l.cached {
		l.from = l.input.prune(needed)
		return l.from
	}
	l.input = exactLayout(l.input)
	needed = withColumns(withColumns(needed, l.keys...), l.deleted)
	if l.ordered {
		needed = withColumns(needed, l.event)
	}
	l.from = l.input.prune(needed)
	return l.from
}

func (l *latest) describe(q *Query) (string, []node) {
	return "Latest row of each key" + q.state("one row for each key", "", false), []node{l.input}
}

func (l *latest) start(r *run, out sink) {
	defer func() { l.joinable = nil }() // a prepared query may run again
	if len(l.joinable) > 0 {
		// The operator may apply TableSpec.Wanted to only some rows. Filter all of them, so that an aggregate above
		// does not get a part of a group.
		if wanted := l.wanted(r); wanted != nil {
			out = keepRows(wanted, out)
		}
	}
	if l.cached {
		l.input.start(r, out)
		return
	}
	if l.tracksGaps {
		l.startTrackingGaps(r, out)
		return
	}
	if l.hasOneRecord(r) {
		l.input.start(r, &soleRecord{sink: out, latest: l, run: r})
		return
	}
	if l.ordered {
		l.input.start(r, l.currentRows(r, out))
		return
	}
	l.input.start(r, engine.Latest(r.stateOf(&l.base), engine.Upserts[value.Row]{
		Deleted: r.compiler(l.from).condition(l.deleted),
		Codec:   value.RowCodec{Width: len(l.from)},
		Key:     l.keyFunc(r),
	}, out))
}

func (l *latest) currentRows(r *run, out sink) sink {
	return engine.CurrentRows(r.stateOf(&l.base), l.tableSpec(r), out)
}

func (l *latest) keyFunc(r *run) func([]byte, value.Row) ([]byte, bool) {
	keys := r.compiler(l.from).all(l.keys)
	return func(dst []byte, row value.Row) ([]byte, bool) {
		for i, key := range keys {
			v := key(row)
			if v.IsNull() {
				r.problems.report(l.keys[i], errNullKey, rowSkipped)
				return dst, false
			}
			dst = value.AppendKey(dst, v)
		}
		return dst, true
	}
}

func (l *latest) tableSpec(r *run) engine.TableSpec[value.Value] {
	event := slices.Index(l.from, l.event.col)
	spec := engine.TableSpec[value.Value]{
		Key:         l.keyFunc(r),
		Codec:       value.RowCodec{Width: len(l.from)},
		Unavailable: isUnavailable,
		Event: func(row value.Row) (engine.TableEvent, error) {
			data := row[event].S
			row[event] = value.Value{} // the operator stores the version itself
			return engine.DecodeTableEvent(data)
		},
		Present: l.presenter(r),
	}
	// Rows can be skipped only if they are emitted once, at the end. A table of change events must also check every row
	// for gaps, the values that its topic does not show.
	if !r.Follow && !l.singleTask {
		spec.Wanted = l.wanted(r)
	}
	if l.history {
		spec.Ended = l.ended
	}
	return spec
}

// wanted returns a test for the rows that the query may use, or nil. The operator still stores the other rows, but need
// not decode and emit them at the end.
func (l *latest) wanted(r *run) func(value.Row) bool {
	// The test also sees versions that are replaced later, so its problems are kept apart from the query's.
	found := &problems{source: r.query.source, callLimits: r.problems.callLimits, byKey: map[problemKey]*problem{}}
	c := r.compiler(l.from)
	c.problems = found
	matches := c.condition(l.conds...)
	joinable := l.joinable
	if len(found.members) > 0 { // the filter must see all rows, or it may warn that none had a member
		return nil
	}
	deleted := slices.Index(l.from, l.deleted.col) // a cached table has neither that column nor broken rows
	return func(row value.Row) bool {
		// The record is broken, so its unknown values might meet the conditions.
		if deleted >= 0 && isLost(row[deleted]) {
			return true
		}
		found.builtBytes = 0
		matched := matches(row)
		if found.hasAny() { // the filter must report the problem, if the row is still current at the end
			found.reset()
			return true
		}
		for i := 0; matched && i < len(joinable); i++ {
			matched = joinable[i](row)
		}
		return matched
	}
}

// ended turns a row into the last entry of its history.
func (l *latest) ended(row, event value.Row) value.Row {
	for i, c := range l.from {
		if c.pseudo != "" {
			row[i] = event[i]
		}
	}
	row[slices.Index(l.from, l.deleted.col)] = value.Bool(true)
	return row
}

func (l *latest) stored() (string, fields) {
	return "latest", fields{
		"input":    &l.input,
		"store":    &l.store,
		"keys":     &l.keys,
		"deleted":  &l.deleted,
		"from":     &l.from,
		"ordered":  &l.ordered,
		"event":    &l.event,
		"history":  &l.history,
		"complete": &l.tracksGaps,
	}
}
