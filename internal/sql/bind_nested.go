package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// A client of the PostgreSQL protocol needs the type of each result column before the first row. For a plain topic, the
// types come from a sample of its records. This file extends that to nested values: if the sampled Avro schemas declare
// address.zip as an int, then SELECT address.zip is an integer column. A sample can span several versions of a schema,
// so an expression carries all of them, and gets a type that holds the values of each.

// maxVersions limits the schemas that a sample keeps of one field.
const maxVersions = 16

// versions are the schemas that a value has in the records of a sample.
type versions []*decode.Schema

// with adds a schema, which may be nil, if it has members or elements.
func (v versions) with(s *decode.Schema) versions {
	if s == nil || (s.Fields == nil && s.Elem == nil) || slices.Contains(v, s) {
		return v
	}
	if len(v) == maxVersions {
		v = v[1:]
	}
	return append(v, s)
}

// member returns the schemas of a field of a struct, or of the values of a map.
func (v versions) member(name syntax.Name) (found versions) {
	for _, s := range v {
		for _, f := range named(s.Fields, name, func(f decode.Field) string { return f.Name }) {
			found = append(found, f.Schema)
		}
		if s.Kind == value.Object && s.Elem != nil {
			found = append(found, s.Elem)
		}
	}
	return found
}

func (v versions) elements() (found versions) {
	for _, s := range v {
		if s.Kind == value.Array && s.Elem != nil {
			found = append(found, s.Elem)
		}
	}
	return found
}

// commonType returns the type that holds the values of all versions. It is unknown if that is JSON.
func (v versions) commonType() (t value.Type) {
	for _, s := range v {
		t = widerType(t, sampledType(value.Value{}, s))
	}
	if t.IsJSON() {
		return value.Type{}
	}
	return t
}

// withSchemas sets the schemas of e and, unless e has a type, their common type. It modifies e, which must not be
// shared yet.
func (b *binder) withSchemas(e *expr, schemas versions) *expr {
	if len(schemas) == 0 {
		return e
	}
	e.schemas = schemas
	t := schemas.commonType()
	switch {
	// The Kind value.Null means that e has no type yet, or is JSON.
	case e.typ.Kind != value.Null || !t.Known():
	case isSampledByCast(t):
		// A value of an older version may be an integer where the common type is a double, and would divide as an
		// integer.
		return b.castTo(e, t.Unsized())
	default:
		e.typ = t
	}
	if e.col != nil { // a select list passes the column on, and not the expression
		e.col.typ = e.typ
		e.col.schemas = schemas
	}
	return e
}
