package source

import (
	"cmp"
	"slices"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect"
)

// This file implements output.schema.infer.value, which derives a Connect schema from each single document.
//
// Arrays are the hard part, because Connect needs one schema for all elements. [{a: 1}, {b: "x"}] becomes an array of
// structs with the optional fields a and b. [1, "x"] has no common type, and becomes an array of strings. Fields are
// sorted, so that documents that differ only in the order of their fields get the same schema.

// rootName is the name of an inferred schema. Nested schemas are named by their paths.
const rootName = "default"

// inference infers schemas as the Java connector does.
type inference struct {
	// Both are optional strings, and are told apart by their addresses. null is the schema of a null value or of an
	// empty array's elements, and gives way to any other schema. mixed is the schema of all values that are written as
	// text.
	null, mixed *connect.Schema
}

func optional(t connect.Type) *connect.Schema { return &connect.Schema{Type: t, Optional: true} }

func inferSchema(doc bson.Raw) *connect.Schema {
	in := inference{null: optional(connect.TypeString), mixed: optional(connect.TypeString)}
	s := in.document(rootName, doc)
	s.Optional = false
	return s
}

// sortFields puts _id first, and the others in the order of their names.
func sortFields(fields []connect.Field) {
	rank := func(f connect.Field) string {
		if f.Name == "_id" {
			return ""
		}
		return f.Name
	}
	slices.SortStableFunc(fields, func(a, b connect.Field) int { return cmp.Compare(rank(a), rank(b)) })
}

func (in inference) document(path string, doc bson.Raw) *connect.Schema {
	s := &connect.Schema{Type: connect.TypeStruct, Optional: true, Name: path}
	elements, _ := doc.Elements() // the server's documents are valid
	for _, e := range elements {
		nested := e.Key()
		if path != rootName && nested != "_id" {
			nested = path + "_" + nested
		}
		s.Fields = append(s.Fields, connect.Field{Name: e.Key(), Schema: in.value(nested, e.Value())})
	}
	sortFields(s.Fields)
	return s
}

func (in inference) value(path string, v bson.RawValue) *connect.Schema {
	switch v.Type {
	case bson.TypeNull:
		return in.null
	case bson.TypeBoolean:
		return optional(connect.TypeBoolean)
	case bson.TypeInt32:
		return optional(connect.TypeInt32)
	case bson.TypeInt64:
		return optional(connect.TypeInt64)
	case bson.TypeDouble:
		return optional(connect.TypeFloat64)
	case bson.TypeBinary:
		return optional(connect.TypeBytes)
	case bson.TypeDateTime, bson.TypeTimestamp:
		return connect.TimestampSchema().AsOptional()
	case bson.TypeDecimal128:
		if _, exponent, err := v.Decimal128().BigInt(); err == nil { // NaN and the infinities become strings
			return connect.DecimalSchema(-exponent).AsOptional()
		}
	case bson.TypeEmbeddedDocument:
		return in.document(path, v.Document())
	case bson.TypeArray:
		s := &connect.Schema{Type: connect.TypeArray, Optional: true, Name: path, Value: in.null}
		elements, _ := v.Array().Values()
		for _, element := range elements {
			s.Value = in.combine(s.Value, in.value(path, element))
		}
		return s
	}
	return in.mixed
}

// combine returns a schema for the values of both a and b. It may change a.
func (in inference) combine(a, b *connect.Schema) *connect.Schema {
	switch {
	case a == in.null:
		return b
	case b == in.null:
		return a
	case a.Type == connect.TypeArray && b.Type == connect.TypeArray:
		a.Value = in.combine(a.Value, b.Value)
		return a
	case a.Type != connect.TypeStruct && a.Equal(b):
		return a
	case a.Type != connect.TypeStruct || b.Type != connect.TypeStruct:
		return in.mixed
	}

	// Two structs combine into the union of their fields.
	for _, f := range b.Fields {
		if i := a.Index(f.Name); i >= 0 {
			a.Fields[i].Schema = in.combine(a.Fields[i].Schema, f.Schema)
		} else {
			a.Fields = append(a.Fields, f)
		}
	}
	sortFields(a.Fields)
	return a
}
