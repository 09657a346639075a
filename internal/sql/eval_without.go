package sql

import (
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// opWithoutField removes a field from a record. SELECT * FROM a JOIN b USING (id) must show id only once, but the * of
// a plain topic is one JSON object, whose fields are unknown during planning. So binder.using removes id from both
// objects at run time.
//
// The arguments are the record, the name, and whether the name was quoted, so that its case must match.
const opWithoutField = "without field"

func withoutField(record *expr, name syntax.Name) *expr {
	text := constant(value.String(name.Text), name.Span)
	return apply(opWithoutField, record.span, record, text, constant(value.Bool(name.Quoted), name.Span))
}

func (c compiler) withoutField(e *expr) eval {
	record := c.compile(e.args[0])
	name := e.args[1].val.S
	exact := e.args[2].val.IsTrue()
	return func(row value.Row) value.Value {
		v := record(row)
		// The record is NULL if an outer join has padded it, or if its value is no JSON object.
		if v.Kind != value.Object {
			return v
		}
		text := []byte{'{'}
		for it := v.Items(); it.Next(); {
			if it.Name() == name || !exact && strings.EqualFold(it.Name(), name) {
				continue
			}
			if len(text) > 1 {
				text = append(text, ',')
			}
			text = append(value.AppendQuoted(text, it.Name()), ':')
			text = value.AppendTyped(text, it.Value())
		}
		return value.Value{Kind: value.Object, S: string(append(text, '}'))}
	}
}
