package datafile

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/parquet-go/parquet-go"

	"ottla.dev/ottla/internal/data/columnar"
	"ottla.dev/ottla/internal/iceberg"
)

// The largest precisions of decimals that are stored as INT32 and INT64.
const (
	maxIntDigits  = 9
	maxLongDigits = 18
)

// A column collects the values of one primitive field.
type column struct {
	field    *iceberg.Field
	name     string // the path from the root, with dots
	index    int
	width    int  // in a Row
	size     int  // of a decimal in the file
	repeated bool // inside a list or map
	values   []parquet.Value
	nans     int64
}

// A shredder splits the values of one field into columns.
type shredder struct {
	optional bool
	kind     iceberg.Kind
	depth    int         // the repetition level of a list or map
	children []*shredder // the fields, the element, or the key and the value
	columns  []*column   // all below this field; one for a primitive
}

// A schemaBuilder numbers the columns in the order in which Parquet stores them.
type schemaBuilder struct {
	columns []*column
}

// build returns the Parquet node and the shredder of a field that is inside depth lists and maps.
func (b *schemaBuilder) build(f *iceberg.Field, name string, depth int) (parquet.Node, *shredder, error) {
	s := &shredder{optional: !f.Required, kind: f.Type.Kind, depth: depth}
	first := len(b.columns)
	var node parquet.Node
	var err error
	switch f.Type.Kind {
	case iceberg.Struct, iceberg.List, iceberg.Map:
		node, err = b.buildNested(s, &f.Type, name)
	default:
		node, err = primitiveNode(&f.Type, name)
		b.columns = append(b.columns, &column{
			field:    f,
			name:     name,
			index:    first,
			width:    width(&f.Type),
			size:     iceberg.DecimalBytes(f.Type.Precision),
			repeated: depth > 0,
		})
	}
	if err != nil {
		return nil, nil, err
	}
	s.columns = b.columns[first:]
	if s.optional {
		node = parquet.Optional(node)
	}
	return parquet.FieldID(node, f.ID), s, nil
}

func (b *schemaBuilder) buildNested(s *shredder, t *iceberg.Type, name string) (parquet.Node, error) {
	if t.Kind != iceberg.Struct {
		s.depth++
	}
	prefix := name
	if name != "" {
		prefix += "."
	}
	children := t.Children()
	if len(children) == 0 {
		return nil, fmt.Errorf("struct %q has no fields, which Parquet cannot store", name)
	}
	nodes := make([]parquet.Node, len(children))
	s.children = make([]*shredder, len(children))
	for i := range children {
		var err error
		nodes[i], s.children[i], err = b.build(&children[i], prefix+children[i].Name, s.depth)
		if err != nil {
			return nil, err
		}
	}
	switch t.Kind {
	case iceberg.List:
		return parquet.List(nodes[0]), nil
	case iceberg.Map:
		return parquet.Map(nodes[0], nodes[1]), nil
	}
	group := columnar.NewGroup()
	for i, node := range nodes {
		group.Add(children[i].Name, node)
	}
	return group, nil
}

// primitiveNode follows appendix A of the Iceberg specification.
func primitiveNode(t *iceberg.Type, name string) (parquet.Node, error) {
	switch t.Kind {
	case iceberg.Boolean:
		return parquet.Leaf(parquet.BooleanType), nil
	case iceberg.Int:
		return parquet.Leaf(parquet.Int32Type), nil
	case iceberg.Long:
		return parquet.Leaf(parquet.Int64Type), nil
	case iceberg.Float:
		return parquet.Leaf(parquet.FloatType), nil
	case iceberg.Double:
		return parquet.Leaf(parquet.DoubleType), nil
	case iceberg.Decimal:
		return parquet.Decimal(t.Scale, t.Precision, decimalStorage(t.Precision)), nil
	case iceberg.Date:
		return parquet.Date(), nil
	case iceberg.Time:
		return parquet.TimeAdjusted(parquet.Microsecond, false), nil
	case iceberg.Timestamp, iceberg.TimestampTz:
		return parquet.TimestampAdjusted(parquet.Microsecond, t.Kind == iceberg.TimestampTz), nil
	case iceberg.String:
		return parquet.String(), nil
	case iceberg.UUID:
		return parquet.UUID(), nil
	case iceberg.Fixed:
		return parquet.Leaf(parquet.FixedLenByteArrayType(t.Length)), nil
	case iceberg.Binary:
		return parquet.Leaf(parquet.ByteArrayType), nil
	}
	return nil, fmt.Errorf("column %s has type %s, which is not supported", name, t)
}

func decimalStorage(precision int) parquet.Type {
	switch {
	case precision <= maxIntDigits:
		return parquet.Int32Type
	case precision <= maxLongDigits:
		return parquet.Int64Type
	}
	return parquet.FixedLenByteArrayType(iceberg.DecimalBytes(precision))
}

// shred consumes the field at the start of row, at the levels that its parents have reached.
func (s *shredder) shred(row Row, repetition, definition int) Row {
	if s.optional {
		if row[0] == Null {
			s.addNulls(repetition, definition)
			return row[1:]
		}
		row = row[1:]
		definition++
	}
	switch s.kind {
	case iceberg.Struct:
		for _, child := range s.children {
			row = child.shred(row, repetition, definition)
		}
	case iceberg.List, iceberg.Map:
		count := row.int32()
		row = row[lengthBytes:]
		if count == 0 {
			s.addNulls(repetition, definition)
		}
		for range count {
			for _, child := range s.children {
				row = child.shred(row, repetition, definition+1)
			}
			repetition = s.depth
		}
	default:
		c := s.columns[0]
		var encoded Row
		encoded, row = row.cut(c.width)
		c.values = append(c.values, c.value(encoded).Level(repetition, definition, c.index))
	}
	return row
}

func (s *shredder) addNulls(repetition, definition int) {
	for _, c := range s.columns {
		c.values = append(c.values, parquet.NullValue().Level(repetition, definition, c.index))
	}
}

// value converts a primitive. The result may refer to it.
func (c *column) value(encoded Row) parquet.Value {
	switch c.field.Type.Kind {
	case iceberg.Boolean:
		return parquet.BooleanValue(encoded[0] != 0)
	case iceberg.Int, iceberg.Date:
		return parquet.Int32Value(encoded.int32())
	case iceberg.Long, iceberg.Time, iceberg.Timestamp, iceberg.TimestampTz:
		return parquet.Int64Value(encoded.int64())
	case iceberg.Float:
		f := math.Float32frombits(uint32(encoded.int32()))
		c.countNaN(float64(f))
		return parquet.FloatValue(f)
	case iceberg.Double:
		f := math.Float64frombits(uint64(encoded.int64()))
		c.countNaN(f)
		return parquet.DoubleValue(f)
	case iceberg.Decimal:
		return c.decimalValue(encoded)
	case iceberg.UUID, iceberg.Fixed:
		return parquet.FixedLenByteArrayValue(encoded)
	}
	return parquet.ByteArrayValue(encoded)
}

func (c *column) countNaN(f float64) {
	if math.IsNaN(f) {
		c.nans++
	}
}

func (c *column) decimalValue(encoded Row) parquet.Value {
	low := int64(binary.BigEndian.Uint64(encoded[decimalBytes-8:]))
	switch precision := c.field.Type.Precision; {
	case precision <= maxIntDigits:
		return parquet.Int32Value(int32(low))
	case precision <= maxLongDigits:
		return parquet.Int64Value(low)
	}
	return parquet.FixedLenByteArrayValue(encoded[decimalBytes-c.size:])
}
