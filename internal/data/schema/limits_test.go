package schema

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/data/value"
)

// selecting returns a function that selects some paths of one record.
func selecting(r *Registered, data []byte, names ...string) func() bool {
	d := subject{Registered: r}.decoder()
	selection := d.Select(len(names), func(*decode.Schema) ([]decode.Path, bool) { return parsePaths(names), true })
	record := framed(data)
	d.Value(record) // looks the schema up
	row := make(value.Row, len(names))
	return func() bool { return selection.Read(record, row) }
}

func TestLimitsHoldInSkippedFields(t *testing.T) {
	avro := mustRegister(t, format.TypeAvro, `{"type":"record","name":"R","fields":[{"name":"id","type":"int"},
		{"name":"nulls","type":{"type":"array","items":"null"}},{"name":"ints","type":{"type":"array","items":"int"}},
		{"name":"next","type":["null","R"]}]}`)
	protobuf := mustRegister(t, format.TypeProtobuf, `syntax = "proto3"; message R { int32 id = 1; R next = 2; }`)
	count := func(n int64) string { return string(binary.AppendVarint(nil, n)) }
	deepAvro := func(levels int) string { return strings.Repeat("\x00\x00\x00\x02", levels-1) + "\x00\x00\x00\x00" }
	deepProtobuf := func(levels int) string {
		var m []byte
		for range levels - 1 {
			m = protowire.AppendBytes([]byte{2<<3 | 2}, m)
		}
		return "\x00" + string(m)
	}
	for name, c := range map[string]struct {
		*Registered
		data  string
		valid bool
	}{
		"many nulls":            {avro, "\x00" + count(maxEmptyItems) + "\x00\x00\x00", true},
		"too many nulls":        {avro, "\x00" + count(maxEmptyItems) + count(1) + "\x00\x00\x00", false},
		"a block with its size": {avro, "\x00\x00" + count(-2) + count(2) + "\x02\x04\x00\x00", true},
		"a huge count":          {avro, "\x00\x00" + count(1<<62) + "\x00\x00", false},
		"the lowest count":      {avro, "\x00\x00" + count(-1<<63) + "\x00\x00\x00", false},
		"deep Avro":             {avro, deepAvro(value.MaxDepth - 1), true},
		"too deep Avro":         {avro, deepAvro(value.MaxDepth), false},
		"deep Protobuf":         {protobuf, deepProtobuf(value.MaxDepth - 1), true},
		"too deep Protobuf":     {protobuf, deepProtobuf(value.MaxDepth + 1), false},
		"a huge length":         {protobuf, "\x00\x12" + string(binary.AppendUvarint(nil, 1<<63)), false},
	} {
		_, _, err := c.Decode([]byte(c.data))
		if selected := selecting(c.Registered, []byte(c.data), "id")(); (err == nil) != c.valid || selected != c.valid {
			t.Errorf("%s: the whole value has the error %v, and the selection reports %v", name, err, selected)
		}
	}
	if _, err := avro.Native([]byte(deepAvro(maxAvroDepth + 1))); err == nil {
		t.Error("native JSON has no limit of depth")
	}
}

// wide returns schemas with a number of fields of the usual types, and a record.
func wide(t testing.TB, fields int) (schemas map[string]*Registered, text []byte) {
	var avro, protobuf, members []string
	for i := range fields {
		avro = append(avro, fmt.Sprintf(`{"name":"f%d","type":%q}`, i, []string{"long", "string", "double"}[i%3]))
		protobuf = append(protobuf, fmt.Sprintf("%s f%d = %d;", []string{"int64", "string", "double"}[i%3], i, i+1))
		members = append(members, fmt.Sprintf(`"f%d":%s`, i, []string{"123456", `"some text"`, "12.25"}[i%3]))
	}
	return map[string]*Registered{
		"Avro": mustRegister(t, format.TypeAvro, `{"type":"record","name":"R","fields":[`+strings.Join(avro, ",")+"]}"),
		"Protobuf": mustRegister(t, format.TypeProtobuf,
			`syntax = "proto3"; message R {`+strings.Join(protobuf, "")+"}"),
	}, []byte("{" + strings.Join(members, ",") + "}")
}

func TestSelectionsDoNotAllocate(t *testing.T) {
	schemas, text := wide(t, 300)
	for name, r := range schemas {
		data, _ := r.FromJSON(text)
		read := selecting(r, data, "f0", "f100", "f299")
		if allocations := testing.AllocsPerRun(10, func() { read() }); allocations > 0 || !read() {
			t.Errorf("%s: %v allocations", name, allocations)
		}
	}
}

func BenchmarkRecords(b *testing.B) {
	for _, fields := range []int{12, 1200} {
		schemas, text := wide(b, fields)
		for name, r := range schemas {
			data, _ := r.FromJSON(text)
			read := selecting(r, data, "f1", "f8")
			for operation, run := range map[string]func(){
				"select": func() { read() },
				"typed":  func() { r.Decode(data) },
				"native": func() { r.Native(data) },
				"encode": func() { r.FromJSON(text) },
			} {
				b.Run(fmt.Sprint(name, "/", operation, "/", fields), func(b *testing.B) {
					for b.Loop() {
						run()
					}
				})
			}
		}
	}
}
