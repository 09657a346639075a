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
	for i := range min(len(columns), len(q.guessedTypes)) {
		if !columns[i].Type.Known() {
			columns[i].Type = q.guessedTypes[i]
		}
	}
	return columns
}
