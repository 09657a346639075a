package s3

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/compress"

	"ottla.dev/ottla/internal/data/columnar"
	"ottla.dev/ottla/internal/data/schema/format"
)

const (
	rowGroupBytes = 32 << 20 // before compression; a row group is built in memory
	maxBlockCells = 32 << 10
	// footerSchema is the name of the Avro schema in a file's footer. It is not parquet.avro.schema, because Java's
	// reader could then expect the two-level lists of its own writer.
	footerSchema = "ottla.avro.schema"
)

// parquetCodec returns a codec and what it adds to the names of objects.
func parquetCodec(name string) (_ compress.Codec, extension string) {
	switch name {
	case "snappy":
		return &parquet.Snappy, ".snappy"
	case "gzip":
		return &parquet.Gzip, ".gz"
	case "brotli":
		return &parquet.Brotli, ".br"
	case "lz4":
		return &parquet.Lz4Raw, ".lz4raw"
	case "zstd":
		return &parquet.Zstd, ".zstd"
	}
	return &parquet.Uncompressed, ""
}

// writeParquet converts records in Avro's encoding. It may call records twice. metadata has further names and values for
// the footer.
func writeParquet(
	w io.Writer, records func() io.Reader, l *layout, codec string, forEngines bool, metadata ...string,
) error {
	t, err := newTable(l.avro, forEngines, nil)
	if err == nil && t.narrowings != nil {
		var wide []int
		if wide, err = t.wideColumns(records()); err == nil {
			t, err = newTable(l.avro, forEngines, wide)
		}
	}
	if err != nil {
		return err
	}
	compression, _ := parquetCodec(codec)
	out := columnar.NewWriter(w, parquet.NewSchema(l.avro.Name, t.root), len(t.columns), compression)
	out.SetKeyValueMetadata(footerSchema, l.text)
	for pair := range slices.Chunk(metadata, 2) {
		out.SetKeyValueMetadata(pair[0], pair[1])
	}
	size := 0
	columns := out.ColumnWriters()
	err = t.eachBlock(records(), func(bytes int) error {
		size = size + bytes
		for i, values := range t.columns {
			if _, err := columns[i].WriteRowValues(values); err != nil {
				return err
			}
			size = size + 8*len(values)
		}
		if size < rowGroupBytes {
			return nil
		}
		size = 0
		return out.Flush()
	})
	if err != nil {
		return err
	}
	return out.Close()
}

// eachBlock calls use with each block of records in t.columns. bytes is the block's size in Avro's encoding.
func (t *table) eachBlock(records io.Reader, use func(bytes int) error) error {
	return eachBlock(records, max(1, maxBlockCells/len(t.columns)), func(count int, data []byte) error {
		t.data = data
		for i := range t.columns {
			t.columns[i] = t.columns[i][:0]
		}
		for range count {
			t.shred(0, 0)
		}
		return use(len(data))
	})
}

// A table is the Parquet schema for an Avro schema. It splits records into columns; they come from
// this process's encoder and need no checks.
type table struct {
	root    parquet.Node
	shred   shredder
	data    []byte
	columns [][]parquet.Value

	forEngines bool  // ottla.parquet.types=logical
	wide       []int // the columns that must not be narrowed
	narrowings []narrowing
}

// A shredder consumes one value and appends to its columns, at the levels that its parents have
// reached.
type shredder func(repetition, definition int)

func newTable(a *format.Avro, forEngines bool, wide []int) (t *table, err error) {
	if a.Type != "record" {
		return nil, errors.New("ParquetFormat needs a struct; wrap the value with the HoistField transform")
	}
	t = &table{forEngines: forEngines, wide: wide}
	t.root, t.shred, err = t.node(a, 0)
	return t, err
}

func (t *table) long() int64 {
	n, size := binary.Varint(t.data)
	t.data = t.data[size:]
	return n
}

func (t *table) take(n int) []byte {
	b := t.data[:n]
	t.data = t.data[n:]
	return b
}

func (t *table) nulls(first, end, repetition, definition int) {
	for c := first; c < end; c++ {
		t.columns[c] = append(t.columns[c], parquet.Value{}.Level(repetition, definition, c))
	}
}

// node adds the columns of a type that is inside depth arrays and maps.
func (t *table) node(a *format.Avro, depth int) (parquet.Node, shredder, error) {
	switch a.Type {
	case "record":
		return t.record(a, depth)
	case "union":
		return t.union(a, depth)
	case "array", "map":
		return t.repeated(a, depth+1)
	}
	node, read := t.primitive(a)
	node, err := t.logicalType(a, node)
	if err != nil {
		return nil, nil, err
	}
	if a.Props.String("logicalType") == "decimal" && isString(node.Type().LogicalType()) {
		read = decimalText(read, a.Props.Int("scale"))
	}
	c := len(t.columns)
	t.columns = append(t.columns, nil)
	return node, func(repetition, definition int) {
		t.columns[c] = append(t.columns[c], read().Level(repetition, definition, c))
	}, nil
}

func (t *table) primitive(a *format.Avro) (parquet.Node, func() parquet.Value) {
	text := func() parquet.Value { return parquet.ByteArrayValue(t.take(int(t.long()))) }
	switch a.Type {
	case "boolean":
		return parquet.Leaf(parquet.BooleanType), func() parquet.Value {
			return parquet.BooleanValue(t.take(1)[0] != 0)
		}
	case "int":
		return parquet.Leaf(parquet.Int32Type), func() parquet.Value { return parquet.Int32Value(int32(t.long())) }
	case "long":
		return parquet.Leaf(parquet.Int64Type), func() parquet.Value { return parquet.Int64Value(t.long()) }
	case "float":
		return parquet.Leaf(parquet.FloatType), func() parquet.Value {
			return parquet.FloatValue(math.Float32frombits(binary.LittleEndian.Uint32(t.take(4))))
		}
	case "double":
		return parquet.Leaf(parquet.DoubleType), func() parquet.Value {
			return parquet.DoubleValue(math.Float64frombits(binary.LittleEndian.Uint64(t.take(8))))
		}
	case "string":
		return parquet.String(), text
	case "enum":
		return parquet.Enum(), func() parquet.Value { return parquet.ByteArrayValue([]byte(a.Symbols[t.long()])) }
	case "fixed":
		return parquet.Leaf(parquet.FixedLenByteArrayType(a.Size)), func() parquet.Value {
			return parquet.FixedLenByteArrayValue(t.take(a.Size))
		}
	}
	return parquet.Leaf(parquet.ByteArrayType), text
}

func (t *table) record(a *format.Avro, depth int) (parquet.Node, shredder, error) {
	if len(a.Fields) == 0 {
		return nil, nil, errors.New(
			"a struct without fields cannot be written as Parquet; remove it with the ReplaceField transform")
	}
	g := columnar.NewGroup()
	fields := make([]shredder, len(a.Fields))
	for i, f := range a.Fields {
		node, shred, err := t.node(f.Type, depth)
		if err != nil {
			return nil, nil, fmt.Errorf("field %s: %w", f.Name, err)
		}
		g.Add(f.Name, node)
		fields[i] = shred
	}
	return g, func(repetition, definition int) {
		for _, shred := range fields {
			shred(repetition, definition)
		}
	}, nil
}

// union makes null and one other type an optional value, and several types a group with an optional
// member for each.
func (t *table) union(a *format.Avro, depth int) (parquet.Node, shredder, error) {
	g := columnar.NewGroup()
	branches := make([]shredder, len(a.Branches))
	bounds := []int{len(t.columns)} // branch i has the columns from bounds[i] to bounds[i+1]
	for i, b := range a.Branches {
		if b.Type != "null" {
			node, shred, err := t.node(b, depth)
			if err != nil {
				return nil, nil, err
			}
			g.Add("member"+strconv.Itoa(len(g.Fields())), parquet.Optional(node))
			branches[i] = shred
		}
		bounds = append(bounds, len(t.columns))
	}
	// inner is the definition level that an optional group adds
	node := parquet.Node(g)
	inner := 0
	switch nullable := slices.ContainsFunc(a.Branches, func(b *format.Avro) bool { return b.Type == "null" }); {
	case len(g.Fields()) == 0:
		return nil, nil, errors.New("a union without types cannot be written as Parquet")
	case nullable && len(g.Fields()) == 1:
		node = g.Group["member0"]
	case nullable:
		node = parquet.Optional(g)
		inner = 1
	}
	first := bounds[0]
	end := len(t.columns)
	return node, func(repetition, definition int) {
		i := t.long()
		if branches[i] == nil {
			t.nulls(first, end, repetition, definition)
			return
		}
		t.nulls(first, bounds[i], repetition, definition+inner)
		branches[i](repetition, definition+inner+1)
		t.nulls(bounds[i+1], end, repetition, definition+inner)
	}, nil
}

func (t *table) repeated(a *format.Avro, depth int) (parquet.Node, shredder, error) {
	first := len(t.columns)
	key := shredder(func(int, int) {})
	if a.Type == "map" {
		_, key, _ = t.node(&format.Avro{Type: "string"}, depth) // a string cannot fail
	}
	element, value, err := t.node(a.Elem, depth)
	if err != nil {
		return nil, nil, err
	}
	node := parquet.List(element)
	end := len(t.columns)
	if a.Type == "map" {
		node = parquet.Map(parquet.String(), element)
	}
	return node, func(repetition, definition int) {
		n := t.long()
		if n == 0 {
			t.nulls(first, end, repetition, definition)
		}
		for ; n > 0; n = t.long() {
			for range n {
				key(repetition, definition+1)
				value(repetition, definition+1)
				repetition = depth
			}
		}
	}, nil
}
