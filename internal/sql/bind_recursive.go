package sql

import (
	"context"
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds the uses of WITH queries, and implements WITH RECURSIVE r AS (initial UNION step). PostgreSQL drivers
// send such queries to follow chains of types in the system catalogs. The initial part runs once, and the step then
// runs on the rows that the previous round has added, until a round adds none. All rows stay in memory. Each round
// would read its tables again, so a statement that reads topics cannot use recursion.

// recursion is a query in WITH that reads its own rows.
type recursion struct {
	ctx           context.Context
	initial, step *Query
	distinct      bool
	outputs       []output     // for their names and types
	boundIn       *correlation // binder.outer while step is bound
	latest        []value.Row  // the rows that the last round has added
}

// refersToItself reports whether a query in WITH has its own name in a FROM.
func refersToItself(n syntax.Named) (found bool) {
	syntax.Visitor{
		Named: func(syntax.Named) {},
		Table: func(t *syntax.Table) {
			isNamed := len(named([]string{n.Name.Text}, t.Name, func(name string) string { return name })) > 0
			found = found || (t.Kind == syntax.Topic && t.Schema == "" && isNamed)
		},
	}.Walk(n.Query)
	return found
}

// namedQuery binds one use of a query in WITH.
func (b *binder) namedQuery(w *with, at syntax.Span) plan {
	// Inside the step, the query's own name stands for the rows of the previous round.
	if r := w.recursion; r != nil {
		// A subquery caches its result, and would not see the rows of later rounds.
		if b.outer != r.boundIn {
			b.fail(at, "the recursive reference to %s cannot be inside a subquery", w.Name.Text)
		}
		return b.computedRows(r.outputs, at, func() ([]value.Row, error) { return r.latest, nil })
	}

	// The query sees the outer columns of the place where it is defined, and not of the place where it is used.
	defer func(user *correlation) { b.outer = user }(b.outer)
	b.outer = w.correlation
	if w.Recursive && refersToItself(w.Named) {
		return b.recursive(w, at)
	}
	return b.query(w.Query, w.outer)
}

func (b *binder) recursive(w *with, at syntax.Span) plan {
	q := w.Query
	hasClauses := q.With != nil || q.OrderBy != nil || q.Limit != nil || q.Offset != nil
	switch {
	case b.sources().topics || b.persistent:
		b.failUnsupported(w.Name.Span, "WITH RECURSIVE is not supported in a statement that reads topics")
	case len(q.Parts) < 2 || q.Operation != syntax.Union || hasClauses:
		b.failUnsupported(w.Name.Span,
			"this recursive query is not supported; write it as initial rows UNION [ALL] further rows")
	}
	if b.err != nil {
		return plan{node: &single{}}
	}
	for c := b.outer; c != nil; c = c.parent {
		// An enclosing subquery that is planned as a join cannot pass its outer values to a separately run query, so
		// their names are hidden.
		if c.repeated == nil {
			b.outer = nil
		}
	}

	// The last part of the UNION is the step, and the parts before it give the initial rows.
	last := len(q.Parts) - 1
	first := *q
	first.Parts = q.Parts[:last]
	initial := b.query(&first, w.outer)
	r := &recursion{ctx: b.system.ctx, distinct: q.Distinct, outputs: initial.outputs, boundIn: b.outer}
	inner := *w
	inner.recursion = r
	step := b.query(q.Parts[last], &inner)
	if len(step.outputs) != len(initial.outputs) {
		b.fail(q.Parts[last].Span, "each part of a UNION must have the same number of columns")
	}
	if b.err != nil {
		return plan{node: &single{}}
	}

	// As in PostgreSQL, the initial rows decide the types.
	further := itemsOf(step.outputs, at).exprs()
	for i, e := range further {
		if to := initial.outputs[i].col.typ; e.typ.Kind != to.Kind {
			further[i] = b.castTo(e, to)
		}
	}
	r.initial = b.nestedQuery(initial.node, itemsOf(initial.outputs, at).exprs(), at)
	r.step = b.nestedQuery(step.node, further, at)
	return b.computedRows(r.outputs, at, r.rows)
}

// rows runs the rounds until one adds nothing.
func (r *recursion) rows() ([]value.Row, error) {
	all := &collector{bytesLeft: r.initial.options.Memory}
	// UNION without ALL drops the rows of all earlier rounds too, which ends a cycle.
	if r.distinct {
		all.seen = map[string]bool{}
	}
	for query := r.initial; ; query = r.step {
		before := len(all.rows)
		if err := query.Run(r.ctx, all); err != nil {
			return nil, err
		}
		r.latest = all.rows[before:]
		if len(r.latest) == 0 {
			return all.rows, nil
		}
	}
}

// collector is an Output that keeps copies of a nested query's rows, within a limit of memory.
type collector struct {
	rows      []value.Row
	seen      map[string]bool // nil unless duplicates are dropped
	bytesLeft int64           // the bytes that further rows may take
	// enough is the number of rows after which the query may stop, or 0.
	enough int
}

func (*collector) Flush() error { return nil }

func (c *collector) Write(changes []Change) error {
	const overhead = 64 // of a row or value
	for _, change := range changes {
		var key []byte
		for _, v := range change.Value {
			key = value.AppendKey(key, v)
		}
		if c.seen[string(key)] {
			continue
		}
		if c.seen != nil {
			c.seen[string(key)] = true
		}
		// The key's length approximates the row's data, which may be held twice: in rows and in seen.
		c.bytesLeft -= int64(2*len(key) + overhead*(1+len(change.Value)))
		if c.bytesLeft < 0 {
			return sqlstate.Errorf(sqlstate.OutOfMemory,
				"the rows of a subquery or of WITH RECURSIVE exceed the memory limit of the query")
		}
		c.rows = append(c.rows, each(change.Value, value.Value.Clone))
		if len(c.rows) == c.enough {
			// This error stops the query, and Query.Run reports it as success.
			return errComplete
		}
	}
	return nil
}

// computedRows returns a plan whose rows come from a function. Its new columns have the names and types of like.
func (b *binder) computedRows(like []output, at syntax.Span, rows func() ([]value.Row, error)) plan {
	n := &computed{base: b.base(at), rows: rows}
	outputs := slices.Clone(like)
	for i, o := range like {
		outputs[i].col = n.columnFor(ref(o.col, at))
		n.columns = append(n.columns, outputs[i].col)
	}
	return plan{n, outputs}
}

// computed is a node with rows from memory.
type computed struct {
	base
	columns []*column
	rows    func() ([]value.Row, error)
}

func (c *computed) push(conds []*expr) node        { return filtered(c, conds) }
func (*computed) follow(*binder) bool              { return false }
func (*computed) bound(*expr, bool) (int64, bool)  { return 0, true } // it ends at once
func (c *computed) prune([]*column) []*column      { return c.columns }
func (*computed) describe(*Query) (string, []node) { return "Recursive union", nil }
func (*computed) stored() (string, fields)         { return "computed", nil }

// start registers the node like a SELECT without FROM. The run sends it one empty row, which it replaces with its own
// rows.
func (c *computed) start(r *run, out sink) {
	r.singles = append(r.singles, engine.FlatMap(r.env, func(_ value.Row, emit func(value.Row) error) error {
		rows, err := c.rows()
		for i := 0; err == nil && i < len(rows); i++ {
			err = emit(rows[i])
		}
		return err
	}, r.interruptible(out)))
}
