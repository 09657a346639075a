package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// A client of the PostgreSQL protocol needs the types of a result before its first row, so the fields of a topic get
// their types from a sample. But a sample must not change any value: if total has only integers so far, total / 2 still
// keeps its fraction, as it does in `ottla sql` and in a view. So the plan treats the fields as untyped. The statement
// is then bound a second time with the sampled types, only to learn the types of its result and its parameters.

// guessTypes returns the types of a query's result if its fields have the types of their samples, or nil. blank is a
// copy of b from before b has bound the query.
func (b *binder) guessTypes(blank binder, query *syntax.Query) []value.Type {
	if !b.hasSampled || b.err != nil {
		return nil
	}
	text := *b.statementText // a copy, which takes the warnings of the second binding
	blank.statementText = &text
	blank.guessesTypes = true
	p := blank.withCatalogText(blank.query(query, nil))
	if blank.err != nil {
		return nil
	}
	return each(p.outputs, func(o output) value.Type { return o.col.typ })
}

// ignores reports whether an error may come only from a guessed type, as in sum(amount) if the sample has "250.50". The
// expression then has no type.
func (b *binder) ignores(code sqlstate.Code) bool {
	return b.guessesTypes && slices.Contains([]sqlstate.Code{
		sqlstate.UndefinedFunction, sqlstate.DatatypeMismatch, sqlstate.CannotCoerce,
		sqlstate.InvalidTextRepresentation, sqlstate.InvalidDatetimeFormat,
	}, code)
}

// resultColumns describes the result of the query.
func (q *Query) resultColumns(outputs []output) []Column {
	columns := each(outputs, func(o output) Column { return Column{Name: o.name, Star: o.star, Type: o.col.typ} })
	var x *examples
	for i := range min(len(columns), len(q.guessedTypes)) {
		if columns[i].Type.Known() {
			continue
		}
		columns[i].Type = q.guessedTypes[i]
		if columns[i].Type.Kind == value.Double {
			if x == nil {
				x = newExamples(q, q.root)
			}
			columns[i].Exact = !x.isRounded(outputs[i].col, map[*column]bool{})
		}
	}
	return columns
}

// isRounded reports whether a column of doubles may take the nearest double of a longer number. That holds for
// total / 3.0, whose quotient has more digits than a double even if no total has, and for a column of a view, which may
// be such a quotient. seen has the visited columns.
func (x *examples) isRounded(c *column, seen map[*column]bool) bool {
	if seen[c] {
		return false
	}
	seen[c] = true
	if c.scan != nil {
		return c.scan.view
	}
	computes := func(e *expr) bool {
		// An operand is converted to a number only for a function that computes with it.
		return isArithmetic(e.op) || e.op == opAsNumber || e.op == opLocal || e.col != nil && x.isRounded(e.col, seen)
	}
	return slices.ContainsFunc(x.sources[c], func(e *expr) bool { return e.find(computes) != nil })
}
