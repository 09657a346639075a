package s3

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"strings"

	"github.com/parquet-go/parquet-go"
	footer "github.com/parquet-go/parquet-go/format"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/data/parquetjson"
	"ottla.dev/ottla/internal/data/schema/format"
)

// This file reads Parquet objects. For those of the sink, it reverses parquet.go: the columns become Avro's encoding
// again, and so values of the original schema. The rows of other objects are read as JSON without a schema.

// parquetRanges is how many ranges of an object stay in memory. The columns of a row group are read side by side.
const parquetRanges = 64

func (rs *readers) parquet(d *download) (entries, error) {
	d.keep = parquetRanges
	rows, err := parquetjson.Open(d, d.size)
	if err != nil {
		return nil, err
	}
	text := sinkMetadata(rows.Footer(), footerSchema)
	if text == "" {
		return func(int64) (*connect.Schema, any, error) {
			row, err := rows.Next()
			if err != nil {
				return nil, nil, err
			}
			value, err := convert.ParseJSON(row)
			if err != nil {
				return nil, nil, malformedError{err}
			}
			return nil, value, nil
		}, nil
	}
	decoder, err := rs.restoring(text, sinkMetadata(rows.Footer(), wideningMetadata))
	if err != nil {
		return nil, err
	}
	a := &assembler{}
	for _, e := range rows.Footer().Schema {
		if e.Type.Valid { // a leaf
			a.isText = append(a.isText, isString(&e.LogicalType))
		}
	}
	assemble := a.node(decoder.avro, 0, 0)
	return func(int64) (_ *connect.Schema, value any, err error) {
		if a.columns, err = rows.NextColumns(); err != nil {
			return nil, nil, err
		}
		defer func() {
			if recover() != nil { // for example, a column has too few values
				err = errors.New("the columns do not match the schema in the Parquet footer")
			}
		}()
		a.out = make([]byte, 0, len(a.out)) // a value of bytes refers to it
		assemble()
		value, _, err = decoder.decode(a.out)
		return decoder.schema, value, err
	}, nil
}

// sinkMetadata returns a value in the footer of a file that the sink has written, or "". Another program may keep such
// values when it rewrites a file with other columns.
func sinkMetadata(f *footer.FileMetaData, name string) string {
	i := slices.IndexFunc(f.KeyValueMetadata, func(kv footer.KeyValue) bool { return kv.Key == name })
	if i < 0 || !strings.Contains(f.CreatedBy, "parquet-go") {
		return ""
	}
	return f.KeyValueMetadata[i].Value
}

// An assembler encodes the values of one row as Avro.
type assembler struct {
	columns [][]parquet.Value // the values that have not been consumed
	isText  []bool            // by column
	leaves  int
	out     []byte
}

func (a *assembler) long(n int64) { a.out = binary.AppendVarint(a.out, n) }

// skip consumes the one null that each column has for an absent value.
func (a *assembler) skip(first, end int) {
	for c := first; c < end; c++ {
		a.columns[c] = a.columns[c][1:]
	}
}

// node returns the function that consumes one value of a type. definition is the level at which the type is present,
// and depth the number of arrays and maps around it.
func (a *assembler) node(t *format.Avro, definition, depth int) func() {
	switch t.Type {
	case "record":
		var fields []func()
		for _, f := range t.Fields {
			fields = append(fields, a.node(f.Type, definition, depth))
		}
		return func() {
			for _, assemble := range fields {
				assemble()
			}
		}
	case "union":
		return a.union(t, definition, depth)
	case "array", "map":
		return a.repeated(t, definition+1, depth+1)
	}
	c := a.leaves
	a.leaves++
	write := a.primitive(t)
	if t.Props.String("logicalType") == "decimal" && c < len(a.isText) && a.isText[c] {
		write = func(v parquet.Value) {
			d, _ := connect.ParseDecimal(string(v.ByteArray())) // Bytes panics after an error, which the caller reports
			a.out = appendAvroBytes(a.out, d.Bytes())
		}
	}
	return func() {
		write(a.columns[c][0])
		a.columns[c] = a.columns[c][1:]
	}
}

func (a *assembler) primitive(t *format.Avro) func(parquet.Value) {
	switch t.Type {
	case "boolean":
		return func(v parquet.Value) { a.out = append(a.out, v.Byte()) }
	case "int":
		return func(v parquet.Value) { a.long(int64(v.Int32())) }
	case "long":
		return func(v parquet.Value) { a.long(v.Int64()) }
	case "float":
		return func(v parquet.Value) { a.out = binary.LittleEndian.AppendUint32(a.out, math.Float32bits(v.Float())) }
	case "double":
		return func(v parquet.Value) { a.out = binary.LittleEndian.AppendUint64(a.out, math.Float64bits(v.Double())) }
	case "enum":
		return func(v parquet.Value) { a.long(int64(slices.Index(t.Symbols, string(v.ByteArray())))) }
	case "fixed":
		return func(v parquet.Value) { a.out = append(a.out, v.ByteArray()...) }
	}
	return func(v parquet.Value) { a.out = appendAvroBytes(a.out, v.ByteArray()) }
}

// union reverses table.union.
func (a *assembler) union(t *format.Avro, definition, depth int) func() {
	null := slices.IndexFunc(t.Branches, func(b *format.Avro) bool { return b.Type == "null" })
	definition++
	if null >= 0 && len(t.Branches) > 2 { // the group of the members is optional too
		definition++
	}
	branches := make([]func(), len(t.Branches))
	bounds := []int{a.leaves}
	for i, b := range t.Branches {
		if i != null {
			branches[i] = a.node(b, definition, depth)
		}
		bounds = append(bounds, a.leaves)
	}
	first := bounds[0]
	end := a.leaves
	return func() {
		for i, assemble := range branches {
			if i != null && a.columns[bounds[i]][0].DefinitionLevel() >= definition {
				a.long(int64(i))
				a.skip(first, bounds[i])
				assemble()
				a.skip(bounds[i+1], end)
				return
			}
		}
		a.long(int64(null))
		a.skip(first, end)
	}
}

// repeated writes each element as a block of its own, because their number is not known before the last.
func (a *assembler) repeated(t *format.Avro, definition, depth int) func() {
	first := a.leaves
	key := func() {}
	if t.Type == "map" {
		key = a.node(&format.Avro{Type: "string"}, definition, depth)
	}
	element := a.node(t.Elem, definition, depth)
	end := a.leaves
	return func() {
		more := a.columns[first][0].DefinitionLevel() >= definition
		if !more {
			a.skip(first, end)
		}
		for ; more; more = len(a.columns[first]) > 0 && a.columns[first][0].RepetitionLevel() >= depth {
			a.long(1)
			key()
			element()
		}
		a.long(0)
	}
}
