package sql

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file defines the interface of plan nodes, and the simplest nodes: filter, union and limit. SELECT
// a + 1 FROM t WHERE b > 0 is a project above a filter above a scan. Each pass of the planner is a method that a node
// calls on its inputs. In this example, prune asks the filter for a, and the filter asks the scan for a and b, so no
// other field is decoded. Nodes only describe the work: start builds the operators, through which rows are pushed in
// batches.

type (
	sink = engine.Sink[value.Row]
	// Change adds a row to a result, or retracts one.
	Change = engine.Change[value.Row]
)

// node is a step of a plan. Its methods up to start are called in the order in which they are listed.
//
// A layout is a list of columns that gives the position of each value in a row. prune leaves the layout of a
// node's input in a field named from, and start compiles the node's expressions against it.
type node interface {
	// push returns a node with the rows for which the conditions are true, tested as early as possible.
	push(conds []*expr) node
	// follow prepares a live query, and reports whether the node retracts rows.
	follow(b *binder) (retracts bool)
	// bound reports whether later rows will have a value of e that is at least the node's watermark plus lag.
	// That holds for the bounds of windows, and lets a step above tell when a group is final. The lag may
	// be negative: a window that is still open may have started up to its size before the watermark.
	//
	// If claim is set, e may also become the time from which a scan derives its watermark. Only windows and
	// interval joins claim, because a scan has one such time, and it makes rows late.
	bound(e *expr, claim bool) (lag int64, ok bool)
	// prune returns the layout of the node's rows, which has at least the needed columns.
	prune(needed []*column) []*column
	// describe returns the node's line in EXPLAIN, which may be empty, and its inputs.
	describe(q *Query) (string, []node)
	// start builds the operators that write the node's rows to out, and then starts the inputs with them. So
	// operators are built from the result towards the scans.
	start(r *run, out sink)
	// stored returns the node's kind, and pointers to the fields that a stored plan keeps.
	stored() (kind string, _ fields)
}

// base is the common part of the nodes that produce columns, keep state or appear in errors.
type base struct {
	id    int
	span  syntax.Span
	store string // of a step with state in a persistent query
	// correction is set in the steps of a view that apply late rows to closed windows.
	correction engine.Correction
}

func (b *base) newColumn() *column { return &column{owner: b.id} }

// columnFor returns a new column for the values of e.
func (b *base) columnFor(e *expr) *column {
	c := &column{owner: b.id, typ: e.typ, schemas: e.schemas, rule: e.rule(), extended: e.isExtended()}
	if e.isLiteral() {
		c.literal = e
	}
	return c
}

// below reports whether e uses only columns of the node's input.
func (b *base) below(e *expr) bool { return e.only(func(c *column) bool { return c.owner != b.id }) }

// inherited returns the columns that are not the node's own.
func (b *base) inherited(columns []*column) []*column {
	return slices.DeleteFunc(slices.Clone(columns), func(c *column) bool { return c.owner == b.id })
}

// single is the input of a SELECT without FROM: one row without columns.
type single struct{}

func (s *single) push(conds []*expr) node        { return filtered(s, conds) }
func (*single) follow(*binder) bool              { return false }
func (*single) bound(*expr, bool) (int64, bool)  { return 0, true } // it ends at once
func (*single) prune([]*column) []*column        { return nil }
func (*single) describe(*Query) (string, []node) { return "One row", nil }
func (*single) start(r *run, out sink)           { r.singles = append(r.singles, out) }

// filter keeps the rows for which all conditions are true.
type filter struct {
	input  node
	conds  []*expr
	layout []*column
}

func filtered(n node, conds []*expr) node {
	if len(conds) == 0 {
		return n
	}
	return &filter{input: n, conds: conds}
}

// push dissolves the filter. Its conditions reappear as filters above the nodes that cannot pass them on.
func (f *filter) push(conds []*expr) node                 { return f.input.push(slices.Concat(f.conds, conds)) }
func (f *filter) follow(b *binder) bool                   { return f.input.follow(b) }
func (f *filter) bound(e *expr, claim bool) (int64, bool) { return f.input.bound(e, claim) }

func (f *filter) prune(needed []*column) []*column {
	f.layout = f.input.prune(withColumns(needed, f.conds...))
	return f.layout
}

func (f *filter) describe(q *Query) (string, []node) {
	return "Filter " + q.text(" AND ", f.conds), []node{f.input}
}

func (f *filter) start(r *run, out sink) {
	keep := r.compiler(f.layout).condition(f.conds...)
	// A condition that can fail, such as 6 / n > 2, needs the slower filter that checks for errors after each row.
	if r.problems.mayRaiseAny(f.conds...) {
		f.input.start(r, &raisingFilter{sink: out, keep: keep, errors: r.rowErrors()})
	} else {
		f.input.start(r, keepRows(keep, out))
	}
}

// keepRows returns an operator that passes on the rows for which keep is true.
func keepRows(keep func(value.Row) bool, out sink) sink {
	return engine.Transform(func(batch []Change) []Change {
		kept := batch[:0]
		for _, c := range batch {
			if keep(c.Value) {
				kept = append(kept, c)
			}
		}
		return kept
	}, out)
}

// union is UNION ALL. UNION is an aggregate without calls above it.
type union struct {
	base
	inputs  []node
	columns []*column
	exprs   [][]*expr // for each input, of the columns

	layout []*column
	from   [][]*column
}

// push gives each input its own copy of the conditions, in terms of that input's columns.
func (u *union) push(conds []*expr) node {
	for i, input := range u.inputs {
		u.inputs[i] = input.push(replaceAll(conds, func(e *expr) *expr {
			if k := slices.Index(u.columns, e.col); k >= 0 {
				mapped := *u.exprs[i][k] // a column, or its cast to the common type
				mapped.span = e.span     // so that messages quote the condition as it was written
				return &mapped
			}
			return nil
		}))
	}
	return u
}

func (u *union) follow(b *binder) (retracts bool) {
	for _, input := range u.inputs {
		retracts = input.follow(b) || retracts // follow comes first, because every input needs the call
	}
	return retracts
}

func (u *union) bound(e *expr, claim bool) (int64, bool) {
	least := engine.End
	for i, input := range u.inputs {
		lag, ok := input.bound(e.substitute(u.columns, u.exprs[i]), claim)
		if !ok {
			return 0, false
		}
		least = min(least, lag) // the bound must hold for the rows of every input
	}
	return least, true
}

func (u *union) results(input int) []*expr {
	position := positionsIn(u.columns)
	return each(u.layout, func(c *column) *expr { return u.exprs[input][position(c)] })
}

func (u *union) prune(needed []*column) []*column {
	u.layout = needed
	for i, input := range u.inputs {
		u.from = append(u.from, input.prune(withColumns(nil, u.results(i)...)))
	}
	return needed
}

func (u *union) describe(*Query) (string, []node) { return "Union all", u.inputs }

func (u *union) start(r *run, out sink) {
	for i, merged := range engine.Merge(len(u.inputs), out) {
		u.inputs[i].start(r, r.mapRows(u.from[i], u.results(i), merged))
	}
}

// limit is LIMIT and OFFSET without ORDER BY.
type limit struct {
	base
	choice
	input         node
	offset, count int64
	last          bool // it is the last step of the query, apart from a projection
}

func (l *limit) push(conds []*expr) node {
	l.input = l.input.push(nil) // a condition below the limit would change which rows are counted
	return filtered(l, conds)
}

func (l *limit) follow(b *binder) bool {
	retracts := l.input.follow(b)
	// When a counted row is retracted, no skipped row can take its place. That is acceptable only for a LIMIT that ends
	// the query.
	if retracts && (!l.last || l.offset > 0) {
		b.failLive(l.span, "this LIMIT or OFFSET needs ORDER BY, because the rows that it counts change")
	}
	return retracts
}

func (l *limit) bound(e *expr, claim bool) (int64, bool) { return l.input.bound(e, claim) }
func (l *limit) prune(needed []*column) []*column        { return l.input.prune(needed) }

func (l *limit) start(r *run, out sink) {
	// The steps below read this count while they are built. Under a LIMIT, they emit the rows before a failing row
	// first, because these may already complete the result.
	r.limits++
	l.input.start(r, engine.Limit(l.offset, l.count, out))
	r.limits--
}

func (l *limit) describe(*Query) (string, []node) {
	var parts []string
	if l.count != engine.End {
		parts = append(parts, fmt.Sprintf("Limit %d", l.count))
	}
	if l.offset > 0 {
		parts = append(parts, fmt.Sprintf("Offset %d", l.offset))
	}
	return strings.Join(parts, ", "), []node{l.input}
}

func (f *filter) stored() (string, fields) {
	return "filter", fields{"input": &f.input, "conditions": &f.conds, "layout": &f.layout}
}

func (u *union) stored() (string, fields) {
	return "union", fields{
		"inputs":  &u.inputs,
		"columns": &u.columns,
		"values":  &u.exprs,
		"from":    &u.from,
		"layout":  &u.layout,
	}
}

func (l *limit) stored() (string, fields) { return "limit", fields{"input": &l.input} }

// stored exists only for inputsOf. Neither a single nor a limit can be part of a persistent query, so newNode does not
// know them.
func (*single) stored() (string, fields) { return "single", nil }
