package sql

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/text/human"
)

// valuesList is the node of VALUES. A tool may send 10,000 rows of 15 columns in one list, so a constant cell is only
// a value, and has neither an expression nor an operator.
//
// The node returns the list once for each row of its input. The input is a single, unless a cell refers to an outer
// query; see domain.attach.
type valuesList struct {
	base
	input    node
	columns  []*column
	cells    [][]value.Value // by column, and then by row
	exprs    []*expr         // of the cells that are not constant
	exprAt   map[cell]int    // indexes in exprs
	position *column         // the index of the row, which is the last of columns

	from []*column
	used []int // the indexes of the columns that follow from in the layout
}

// cell is a place in a valuesList.
type cell struct{ column, row int }

// values binds VALUES. It finishes one column before the next, so that only that column's expressions take memory.
func (b *binder) values(q *syntax.Query) plan {
	n := &valuesList{base: b.base(q.Span), input: &single{}, exprAt: map[cell]int{}}
	b.limitColumns(q.Span, len(q.Values[0]))
	var outputs []output
	for i := range q.Values[0] {
		exprs := each(q.Values, func(row []*syntax.Expr) *expr {
			return b.assigned(b.scalar(nil, row[i], "VALUES"), q, i)
		})
		exprs, common := b.unify("VALUES", q.Span, exprs)
		cells := make([]value.Value, len(exprs))
		for row, e := range exprs {
			cells[row] = e.val
			if e.op != opConst {
				n.exprAt[cell{i, row}] = len(n.exprs)
				n.exprs = append(n.exprs, e)
			}
		}
		outputs = append(outputs, output{name: fmt.Sprint("column", i+1), col: n.addColumn(common, cells)})
	}

	// The hidden position lets a list such as array_agg keep the order in which the rows were written; see orderOfRows.
	positions := make([]value.Value, len(q.Values))
	for row := range positions {
		positions[row] = value.Int(int64(row))
	}
	n.position = n.addColumn(value.TypeBigint(), positions)
	return plan{n, outputs}
}

func (n *valuesList) addColumn(typ value.Type, cells []value.Value) *column {
	c := n.newColumn()
	c.typ = typ
	n.columns = append(n.columns, c)
	n.cells = append(n.cells, cells)
	return c
}

func (n *valuesList) push(conds []*expr) node {
	below, above := split(conds, n.below)
	n.input = n.input.push(below)
	return filtered(n, above)
}

func (n *valuesList) follow(b *binder) bool { return n.input.follow(b) }

func (n *valuesList) bound(e *expr, claim bool) (int64, bool) {
	// A plain list ends at once, so no later row can break a bound. A list that is repeated for outer rows can emit its
	// cells again at any time.
	if readsTable(n.input) && !n.below(e) {
		return 0, false
	}
	return n.input.bound(e, claim)
}

func (n *valuesList) prune(needed []*column) []*column {
	n.from = n.input.prune(withColumns(n.inherited(needed), n.exprs...))
	n.used = nil
	layout := slices.Clone(n.from)
	for i, c := range n.columns {
		if slices.Contains(needed, c) {
			n.used = append(n.used, i)
			layout = append(layout, c)
		}
	}
	return layout
}

func (n *valuesList) describe(*Query) (string, []node) {
	text := "Values: " + human.Count(len(n.cells[0]), "row", "rows")
	if !readsTable(n.input) {
		return text, nil
	}
	return text, []node{n.input}
}

func (n *valuesList) start(r *run, out sink) {
	evals := r.compiler(n.from).all(n.exprs)
	p := r.problems
	n.input.start(r, engine.FlatMapChanges(r.env, func(c Change, emit func(value.Row) error) error {
		for position := range n.cells[0] {
			mark := p.raised
			row := n.row(position, c.Value, evals)
			p.countRow(p.raised-mark, c.Retract)
			if err := emit(row); err != nil {
				return err
			}
		}
		return nil
	}, r.interruptible(out)))
}

// row returns a row of the input, followed by the used cells at a position of the list. evals are the compiled exprs.
func (n *valuesList) row(position int, input value.Row, evals []eval) value.Row {
	row := append(make(value.Row, 0, len(input)+len(n.used)), input...)
	for _, column := range n.used {
		v := n.cells[column][position]
		if i, isComputed := n.exprAt[cell{column, position}]; isComputed {
			v = evals[i](input)
		}
		row = append(row, v)
	}
	return row
}

// stored is only for inputsOf and exprsOf: a persistent query cannot have the single below this node.
func (n *valuesList) stored() (string, fields) {
	return "values", fields{"input": &n.input, "values": &n.exprs}
}
