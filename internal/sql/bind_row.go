package sql

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/sql/syntax"
)

// fieldsOf returns the fields of a row, or else the expression alone.
func fieldsOf(e *syntax.Expr) []*syntax.Expr {
	if e.Kind == syntax.Row {
		return e.Args
	}
	return []*syntax.Expr{e}
}

// rowOperator binds a comparison of rows, or IN with a list of rows.
func (b *binder) rowOperator(s scope, e *syntax.Expr) *expr {
	op := e.Text
	if op == "in" {
		op = "="
	}
	if !slices.Contains([]string{"=", "<>", "<", "<=", ">", ">="}, op) {
		return b.fail(e.Span, "%s is not supported for rows; compare the columns one by one", e.Text)
	}
	first := b.exprs(s, fieldsOf(e.Args[0]))
	var results []*expr
	for _, other := range e.Args[1:] {
		if len(fieldsOf(other)) != len(first) {
			return b.fail(other.Span, "expected a row of %d values", len(first))
		}
		results = append(results, b.compareRows(op, e.Span, first, b.exprs(s, fieldsOf(other))))
	}
	return b.apply("or", e.Span, results...)
}

// compareRows compares two rows of equal length. The first fields that differ decide the order.
func (b *binder) compareRows(op string, at syntax.Span, x, y []*expr) *expr {
	last := len(x) - 1
	result := b.apply(op, at, x[last], y[last])
	for i := last - 1; i >= 0; i-- {
		b.countTerms(at, x[i].size+y[i].size)
		switch op {
		case "=":
			result = b.apply("and", at, b.apply(op, at, x[i], y[i]), result)
		case "<>":
			result = b.apply("or", at, b.apply(op, at, x[i], y[i]), result)
		default:
			tie := b.apply("and", at, b.apply("=", at, x[i], y[i]), result)
			result = b.apply("or", at, b.apply(op[:1], at, x[i], y[i]), tie)
		}
	}
	return result
}

// values binds VALUES as a union of SELECTs without FROM. They share the union's ID, so a list counts as one step.
func (b *binder) values(q *syntax.Query) plan {
	u := &union{base: b.base(q.Span), exprs: make([][]*expr, len(q.Values))}
	b.limitColumns(q.Span, len(q.Values[0]))
	for range q.Values {
		u.inputs = append(u.inputs, &project{base: u.base, input: &single{}})
	}
	var outputs []output
	for i := range q.Values[0] {
		cells := each(q.Values, func(row []*syntax.Expr) *expr {
			return b.assigned(b.scalar(nil, row[i], "VALUES"), q, i)
		})
		u.columns = append(u.columns, u.newColumn())
		outputs = append(outputs, output{name: fmt.Sprint("column", i+1), col: u.columns[i]})
		for row, cell := range cells {
			u.exprs[row] = append(u.exprs[row], ref(u.inputs[row].(*project).compute(cell), cell.span))
		}
	}
	b.unifyColumns(u.columns, u.exprs)
	return plan{u, outputs}
}
