package verify

import (
	"encoding/binary"
	"math"
	"slices"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/cache"
	"ottla.dev/ottla/connect/internal/reshape"
)

// A codec serializes rows for a verification's temporary files, because a table may not fit into memory. Writing the
// column names and schemas with each of a million rows would take more space than the values, so they stay in memory,
// and a stored row refers to them by number. Only the same codec reads the data back, so the format has no version and
// the decoder does no validation.
type codec struct {
	schemas []*connect.Schema
	numbers cache.Cache[*connect.Schema, int]

	// layouts are rows without values. A stored row has the number of its layout in place of its names and schemas.
	layouts       []Row
	layoutNumbers map[layoutID]int
	layoutFields  int // of all layouts
}

// A layoutID is a cheap lookup key for a layout. Different layouts can share it, so a match must be checked.
type layoutID struct {
	first  *connect.Schema
	fields int
}

// maxLayoutFields bounds the memory of the layouts.
const maxLayoutFields = 1 << 16

// The tags of stored values.
const (
	tagNull byte = iota
	tagUnknown
	tagInteger // followed by its connect.Type
	tagFloat32
	tagFloat64
	tagFalse
	tagTrue
	tagString
	tagBytes
	tagDecimal
	tagTime
	tagArray
	tagMap
	tagStruct
	tagExact
)

// appendSchema appends the number of a schema, which is 0 for none.
func (c *codec) appendSchema(dst []byte, schema *connect.Schema) []byte {
	number, known := c.numbers.Entries[schema]
	if !known && schema != nil {
		// Equal schemas can have different addresses. Give them one number, so that the list stays small.
		if number = slices.IndexFunc(c.schemas, schema.Equal) + 1; number == 0 {
			c.schemas = append(c.schemas, schema)
			number = len(c.schemas)
		}
		const schemaBytes = 256
		c.numbers.Put(schema, number, schemaBytes*(1+len(schema.Fields)))
	}
	return appendInt(dst, int64(number))
}

func appendInt(dst []byte, n int64) []byte { return binary.AppendVarint(dst, n) }

func appendSized[T string | []byte](dst []byte, content T) []byte {
	return append(appendInt(dst, int64(len(content))), content...)
}

// layoutOf returns the number of a row's layout, and adds the layout if it is new. It returns 0 if the row must be
// stored with its own names and schemas.
func (c *codec) layoutOf(row Row) int {
	if len(row) == 0 || row[0].Schema == nil { // rows without schemas may all have different fields
		return 0
	}
	id := layoutID{row[0].Schema, len(row)}
	isSame := func(a, b Field) bool { return a.Schema == b.Schema && a.Name == b.Name }
	if number := c.layoutNumbers[id]; number > 0 && slices.EqualFunc(c.layouts[number-1], row, isSame) {
		return number
	}
	if c.layoutFields+len(row) > maxLayoutFields {
		return 0
	}
	layout := make(Row, len(row))
	for i, f := range row {
		layout[i] = Field{Name: f.Name, Schema: f.Schema}
	}
	if c.layoutNumbers == nil {
		c.layoutNumbers = map[layoutID]int{}
	}
	c.layouts = append(c.layouts, layout)
	c.layoutNumbers[id] = len(c.layouts)
	c.layoutFields += len(row)
	return len(c.layouts)
}

func (c *codec) appendRow(dst []byte, row Row) []byte {
	layout := c.layoutOf(row)
	dst = appendInt(appendInt(dst, int64(len(row))), int64(layout))
	for _, f := range row {
		if layout == 0 {
			dst = c.appendSchema(appendSized(dst, f.Name), f.Schema)
		}
		if f.Unknown {
			dst = append(dst, tagUnknown)
		} else {
			dst = c.appendValue(dst, f.Value)
		}
	}
	return dst
}

func (c *codec) appendValue(dst []byte, value any) []byte {
	if n, isInteger := reshape.Int64(value); isInteger {
		return appendInt(append(dst, tagInteger, byte(convert.TypeOf(value))), n)
	}
	switch v := value.(type) {
	case nil:
		return append(dst, tagNull)
	case float32:
		return appendInt(append(dst, tagFloat32), int64(math.Float32bits(v)))
	case float64:
		return appendInt(append(dst, tagFloat64), int64(math.Float64bits(v)))
	case bool:
		if v {
			return append(dst, tagTrue)
		}
		return append(dst, tagFalse)
	case string:
		return appendSized(append(dst, tagString), v)
	case []byte:
		return appendSized(append(dst, tagBytes), v)
	case connect.Decimal:
		return appendInt(appendSized(append(dst, tagDecimal), v.Bytes()), int64(v.Scale))
	case time.Time:
		return appendInt(appendInt(append(dst, tagTime), v.Unix()), int64(v.Nanosecond()))
	case []any:
		return c.appendValues(append(dst, tagArray), v)
	case connect.Map:
		dst = appendInt(append(dst, tagMap), int64(len(v)))
		for _, e := range v {
			dst = c.appendValue(c.appendValue(dst, e.Key), e.Value)
		}
		return dst
	case *connect.Struct:
		return c.appendValues(c.appendSchema(append(dst, tagStruct), v.Schema), v.Values)
	case exactvalue.Value:
		return c.appendValue(appendSized(c.appendValue(append(dst, tagExact), v.StandIn), v.Text), v.Equivalent)
	}
	return appendSized(append(dst, tagString), convert.ToString(value))
}

func (c *codec) appendValues(dst []byte, values []any) []byte {
	dst = appendInt(dst, int64(len(values)))
	for _, v := range values {
		dst = c.appendValue(dst, v)
	}
	return dst
}

// A decoder reads the output of a codec. The rows that it returns do not point into data.
type decoder struct {
	codec *codec
	data  []byte
}

func (d *decoder) tag() byte {
	tag := d.data[0]
	d.data = d.data[1:]
	return tag
}

func (d *decoder) int() int64 {
	n, size := binary.Varint(d.data)
	d.data = d.data[size:]
	return n
}

func (d *decoder) sized() []byte {
	size := d.int()
	content := d.data[:size]
	d.data = d.data[size:]
	return content
}

func (d *decoder) schema() *connect.Schema {
	if number := d.int(); number > 0 {
		return d.codec.schemas[number-1]
	}
	return nil
}

func (d *decoder) row() Row {
	row := make(Row, d.int())
	layout := d.int()
	if layout > 0 {
		copy(row, d.codec.layouts[layout-1])
	}
	for i := range row {
		if layout == 0 {
			row[i].Name = string(d.sized())
			row[i].Schema = d.schema()
		}
		row[i].Unknown = d.data[0] == tagUnknown
		row[i].Value = d.value()
	}
	return row
}

func (d *decoder) value() any {
	switch tag := d.tag(); tag {
	case tagInteger:
		return convert.Integer(connect.Type(d.tag()), d.int())
	case tagFloat32:
		return math.Float32frombits(uint32(d.int()))
	case tagFloat64:
		return math.Float64frombits(uint64(d.int()))
	case tagFalse, tagTrue:
		return tag == tagTrue
	case tagString:
		return string(d.sized())
	case tagBytes:
		return append([]byte{}, d.sized()...)
	case tagDecimal:
		return connect.DecimalFromBytes(d.sized(), int(d.int()))
	case tagTime:
		return time.Unix(d.int(), d.int()).UTC()
	case tagArray:
		return d.values()
	case tagMap:
		entries := make(connect.Map, d.int())
		for i := range entries {
			entries[i] = connect.Entry{Key: d.value(), Value: d.value()}
		}
		return entries
	case tagStruct:
		return &connect.Struct{Schema: d.schema(), Values: d.values()}
	case tagExact:
		return exactvalue.Value{StandIn: d.value(), Text: string(d.sized()), Equivalent: d.value() == true}
	}
	return nil
}

func (d *decoder) values() []any {
	values := make([]any, d.int())
	for i := range values {
		values[i] = d.value()
	}
	return values
}
