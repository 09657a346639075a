package cdc

import (
	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/change"
)

// Values adapts Connect's in-memory values to change.Values. Package change interprets change events independently of
// their representation, and this adapter lets it walk a struct, a map or an array in place. Structs and maps both count
// as objects, because JSON without a schema decodes to a map.
type Values struct{}

// A Cursor is a position in a struct, a map or an array.
type Cursor struct {
	parent any
	next   int
}

// Scalar implements change.Values.
func (Values) Scalar(value any) change.Scalar {
	s := change.Scalar{Kind: change.Integer}
	switch v := value.(type) {
	case nil:
		s.Kind = change.Null
	case string:
		return change.Scalar{Kind: change.Text, Text: v}
	case []byte:
		return change.Scalar{Kind: change.Bytes, Bytes: v}
	case int64:
		s.Int = v
	case int32:
		s.Int = int64(v)
	case int16:
		s.Int = int64(v)
	case int8:
		s.Int = int64(v)
	case bool:
		s.Kind = change.Boolean
		if v {
			s.Int = 1
		}
	case *connect.Struct, connect.Map:
		s.Kind = change.Object
	case []any:
		s.Kind = change.Array
	default:
		s.Kind = change.Other
	}
	return s
}

// Items implements change.Values. The cursor starts before the first item. A scalar has no items.
func (Values) Items(value any) Cursor { return Cursor{parent: value} }

// Next implements change.Values.
func (Values) Next(c Cursor) (_ Cursor, name string, ok bool) {
	switch v := c.parent.(type) {
	case *connect.Struct:
		if ok = c.next < len(v.Values); ok {
			name = v.Schema.Fields[c.next].Name
		}
	case connect.Map:
		if ok = c.next < len(v); ok {
			name, _ = v[c.next].Key.(string)
		}
	case []any:
		ok = c.next < len(v)
	}
	return Cursor{c.parent, c.next + 1}, name, ok
}

// Item implements change.Values.
func (Values) Item(c Cursor) any {
	switch v := c.parent.(type) {
	case *connect.Struct:
		return v.Values[c.next-1]
	case connect.Map:
		return v[c.next-1].Value
	}
	return c.parent.([]any)[c.next-1]
}
