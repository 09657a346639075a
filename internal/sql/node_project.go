package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
)

// project computes columns. Its layout is exactly the needed columns, in their order.
type project struct {
	base
	input   node
	columns []*column
	exprs   []*expr // of the columns
	index   exprIndex
	// raises has no effect. The last step of some stored plans has it, and a runner rejects an unknown field.
	raises bool
	// spelled is set in the last step of a persistent query that reads or writes json with its exact text; see
	// spelling.go.
	spelled bool
	// into is set in the last step of a persistent INSERT into a declared table, to which it converts the rows.
	into *Table

	from, layout []*column
	pruned       []*expr // the results as of prune, for a plan that runs many times; nil in a decoded plan
}

// exactLayout returns a node with the rows of n whose layout is exactly the needed columns. Most nodes pass on extra
// columns, which a step that stores or repartitions its input should not keep. The added project computes
// nothing, so it owns no column and needs no ID.
func exactLayout(n node) node {
	if _, ok := n.(*project); ok {
		return n
	}
	return &project{base: base{id: -1}, input: n}
}

// compute returns the column with the value of e. It adds a column unless the node already computes an equal
// expression.
func (p *project) compute(e *expr) *column {
	i := p.index.find(p.exprs, e)
	if i < 0 {
		i = len(p.exprs)
		p.exprs = append(p.exprs, e)
		p.columns = append(p.columns, p.columnFor(e))
	}
	return p.columns[i]
}

func (p *project) push(conds []*expr) node {
	// A condition on a computed column stays above, because moving it would compute the expression twice.
	below, above := split(conds, p.below)
	p.input = p.input.push(below)
	return filtered(p, above)
}

func (p *project) follow(b *binder) bool { return p.input.follow(b) }

func (p *project) bound(e *expr, claim bool) (int64, bool) {
	// Substitution through nested subqueries can double the size at each level.
	if e = e.substitute(p.columns, p.exprs); e.size > maxExprSize {
		return 0, false
	}
	return p.input.bound(e, claim)
}

// results returns the expression of each column of the layout, in terms of the input.
func (p *project) results() []*expr {
	position := positionsIn(p.columns)
	return each(p.layout, func(c *column) *expr {
		if i := position(c); i >= 0 {
			return p.exprs[i]
		}
		return ref(c, p.span)
	})
}

func (p *project) prune(needed []*column) []*column {
	p.layout = needed
	p.pruned = p.results()
	p.from = p.input.prune(withColumns(nil, p.pruned...))
	return needed
}

func (p *project) describe(*Query) (string, []node) { return "", []node{p.input} }

func (p *project) start(r *run, out sink) {
	results := p.pruned
	if results == nil {
		results = p.results()
	}
	if slices.EqualFunc(results, p.from, func(e *expr, c *column) bool { return e.op == opColumn && e.col == c }) {
		p.input.start(r, out) // the rows already have the values, in their order
		return
	}
	p.input.start(r, r.mapRows(p.from, results, out))
}

// mapRows returns an operator whose rows have the values of the expressions.
func (r *run) mapRows(layout []*column, exprs []*expr, out sink) sink {
	return &mapper{sink: out, exprs: r.compiler(layout).all(exprs), errors: r.rowErrors()}
}

// mapper is the operator of a projection. It reuses the memory of its rows for each batch.
type mapper struct {
	sink
	exprs  []eval
	errors rowErrors
	buf    []value.Value
}

// maxBatchText is the number of bytes of computed text that ends a batch early, so that a batch of large values is not
// in memory all at once.
const maxBatchText = 4 << 20

func (m *mapper) Push(batch []Change) error {
	width := len(m.exprs)
	m.buf = slices.Grow(m.buf[:0], width*len(batch))
	start := 0
	text := 0
	for i, c := range batch {
		mark := m.errors.raised
		for _, f := range m.exprs {
			v := f(c.Value)
			m.buf = append(m.buf, v)
			text += len(v.S)
		}
		if m.errors.raised != mark {
			if err := m.errors.handle(mark, c, batch[start:i], m.sink); err != nil {
				return err
			}
		}
		// The row has no spare capacity, so an operator that appends a column does not overwrite the next row.
		batch[i].Value = m.buf[len(m.buf)-width : len(m.buf) : len(m.buf)]
		// A batch does not end between a retraction and its replacement.
		if i == len(batch)-1 || (text >= maxBatchText && !c.Retract) {
			if err := m.sink.Push(batch[start : i+1]); err != nil {
				return err
			}
			clear(m.buf)
			m.buf = m.buf[:0]
			start = i + 1
			text = 0
		}
	}
	return nil
}

// arena allocates rows in chunks, to save allocations. A row's memory is never reused, so an operator may keep the row.
type arena []value.Value

func (a *arena) new(width int) value.Row {
	const chunk = 256
	if len(*a) < width {
		*a = make(arena, max(width, chunk))
	}
	row := (*a)[:width:width]
	*a = (*a)[width:]
	return row
}

// extend returns a new row with more columns.
func (a *arena) extend(row value.Row, more ...value.Value) value.Row {
	return append(append(a.new(len(row) + len(more))[:0], row...), more...)
}

// batchRows has the memory for the rows that an operator emits, and is that operator's output. It reuses the memory after
// each batch, so a row must be emitted or discarded before the next one is made.
type batchRows struct {
	sink
	values []value.Value
}

// extend returns a new row with more columns.
func (b *batchRows) extend(row value.Row, more ...value.Value) value.Row {
	start := len(b.values)
	b.values = append(append(b.values, row...), more...)
	return slices.Clip(b.values[start:])
}

// discard frees the last row.
func (b *batchRows) discard(row value.Row) {
	clear(row)
	b.values = b.values[:len(b.values)-len(row)]
}

func (b *batchRows) Push(batch []Change) error {
	err := b.sink.Push(batch)
	b.discard(b.values)
	return err
}

func (p *project) stored() (string, fields) {
	return "project", fields{
		"input":   &p.input,
		"columns": &p.columns,
		"values":  &p.exprs,
		"raises":  &p.raises,
		"spelled": &p.spelled,
		"into":    &p.into,
		"from":    &p.from,
		"layout":  &p.layout,
	}
}
