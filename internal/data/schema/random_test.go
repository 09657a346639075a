package schema

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/avro"
	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/data/value"
)

// These tests compare the readers and writers with the formats' libraries, and selections with whole values, on random
// records and on damaged copies of them.

var avroSchemas = []string{
	`{"type":"record","name":"Row","namespace":"shop","fields":[
		{"name":"id","type":"long"},{"name":"ID","type":"int","default":-3},{"name":"ok","type":"boolean","default":true},
		{"name":"name","type":["null","string"],"default":null},{"name":"f","type":"float","default":1.5},
		{"name":"d","type":["double","null"],"default":2},{"name":"raw","type":"bytes","default":"\u00ff"},
		{"name":"two","type":{"type":"fixed","name":"Two","size":2},"default":"ab"},
		{"name":"color","type":{"type":"enum","name":"Color","symbols":["RED","GREEN"]},"default":"GREEN"},
		{"name":"tags","type":{"type":"array","items":"string"},"default":[]},
		{"name":"attrs","type":{"type":"map","values":["null","long","Color"]},"default":{}},
		{"name":"address","type":{"type":"record","name":"Address","fields":[
			{"name":"zip","type":"int"},{"name":"City","type":"string","default":"x"}]}},
		{"name":"any","type":["null","int","double","string","Address",{"type":"array","items":"null"}],"default":null},
		{"name":"next","type":["null","Row"],"default":null}]}`,
	`{"type":"record","name":"Logical","fields":[
		{"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},
		{"name":"big","type":["null",{"type":"fixed","name":"Big","size":13,"logicalType":"decimal","precision":30,"scale":4}]},
		{"name":"day","type":{"type":"int","logicalType":"date"}},
		{"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}},
		{"name":"micros","type":{"type":"long","logicalType":"local-timestamp-micros"}},
		{"name":"nanos","type":{"type":"long","logicalType":"timestamp-nanos"}},
		{"name":"clock","type":{"type":"int","logicalType":"time-millis"}},
		{"name":"fine","type":{"type":"long","logicalType":"time-micros"}},
		{"name":"uuid","type":{"type":"string","logicalType":"uuid"}},
		{"name":"span","type":{"type":"fixed","name":"Span","size":12,"logicalType":"duration"}},
		{"name":"doc","type":{"type":"string","connect.name":"io.debezium.data.Json"}},
		{"name":"zoned","type":["null",{"type":"string","connect.name":"io.debezium.time.ZonedTimestamp"}]},
		{"name":"variable","type":{"type":"record","name":"VariableScaleDecimal","namespace":"io.debezium.data",
			"fields":[{"name":"scale","type":"int"},{"name":"value","type":"bytes"}]}}]}`,
	`"string"`,
	`["null",{"type":"map","values":{"type":"array","items":"double"}}]`,
}

var protoSchemaTexts = []string{
	`syntax = "proto3"; package shop;
	message Row { int64 id = 1; int32 ID_ = 2 [json_name = "Other"]; bool ok = 3; optional string name = 4; float f = 5;
		double d = 6; bytes raw = 7; Color color = 8; repeated string tags = 9; map<string, Address> attrs = 10;
		Address address = 12; Row next = 11; repeated sint32 packed = 13; repeated fixed64 loose = 14 [packed = false];
		oneof choice { string first_choice = 15; Address second = 16; uint64 third = 17; }
		map<sint64, Color> by_number = 18; map<bool, double> by_flag = 19; map<uint64, bytes> by_size = 20;
		repeated Address all = 21; sfixed32 s32 = 22; uint32 u32 = 23; fixed32 far = 100000; repeated float floats = 24; }
	message Address { int32 zip = 1; string City = 2; } enum Color { RED = 0; GREEN = 1; }`,
	`syntax = "proto3"; import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
	import "google/protobuf/duration.proto"; import "google/protobuf/struct.proto"; import "google/type/date.proto";
	message Known { google.protobuf.Timestamp at = 1; google.protobuf.Int64Value count = 2;
		google.protobuf.StringValue name = 3; google.protobuf.Duration span = 4; google.protobuf.Value doc = 5;
		repeated google.protobuf.Timestamp times = 6; map<string, google.protobuf.DoubleValue> attrs = 7;
		google.type.Date day = 8; google.protobuf.NullValue nothing = 9; repeated Known all = 10; Known next = 11; }`,
	`syntax = "proto2"; message Old { required int32 id = 1; optional string name = 2 [default = "x"];
		optional group Address = 3 { required int32 zip = 1; optional string City = 2; }
		repeated group Item = 4 { optional sint64 n = 1; } repeated int32 loose = 5; map<string, Old> attrs = 6;
		optional Old next = 7; extensions 10 to 20; } extend Old { optional int32 extra = 11; optional string b = 10; }`,
}

var selectedPaths = []string{
	"", "id", "Id", `"Id"`, "ID", "ok", "name", "f", "d", "raw", "two", "color", "tags", "attrs", "attrs.a",
	"attrs.a.zip",
	"address", "address.zip", "ADDRESS.city", "address.none", "any", "any.zip", "next", "next.id", "next.next.name",
	"next.address", "id.x", "price", "big", "day", "day.year", "at", "micros", "nanos", "clock", "fine", "uuid", "span",
	"doc", "doc.a", "zoned", "variable", "packed", "loose", "first_choice", "second", "second.zip", "third",
	"by_number",
	"all", "u32", "far", "count", "times", "nothing", "item", "none",
}

// generator writes random JSON, most of which fits a schema.
type generator struct{ *rand.Rand }

func (g generator) oneOf(choices ...string) string { return choices[g.IntN(len(choices))] }

// rarely returns one of the odd choices in a few calls, and otherwise the usual one.
func (g generator) rarely(usual string, odd ...string) string {
	if g.IntN(40) == 0 {
		return g.oneOf(odd...)
	}
	return usual
}

func (g generator) integer(bits int) string {
	n := g.Int64() >> (64 - bits + g.IntN(bits))
	return g.rarely(fmt.Sprint(n*int64(1-2*g.IntN(2))), "-0", "1e2", "1.0", "1.5", "01", "2147483648", "-2147483648",
		"9223372036854775807", "-9223372036854775808", "18446744073709551615", "null", `"7"`, "true")
}

func (g generator) float() string {
	return g.rarely(
		g.oneOf(fmt.Sprint(g.NormFloat64()), fmt.Sprintf("%.2f", 1000*g.Float64()), "0", "-0.0", "3", "1e-7",
			"1e21", "0.000001", "123456789.123456", "1e15"), `"NaN"`, `"-Infinity"`, "1e39", "1e999", `"1.5"`, "null",
	)
}

func (g generator) text() string {
	return g.rarely(
		g.oneOf(`""`, `"a"`, `"b"`, `"größe"`, `"\"\\\n\b\u007f\u2028<"`, `"\ud83d\ude00"`, `"{\"a\": 1.50}"`,
			`"0.1234567890123456789"`, `"6BA7B810-9dad-11d1-80b4-00c04fd430c8"`, `"`+strings.Repeat("long", 40)+`"`),
		`"\ud83d"`, "\"\xff\"", "1.50", "false", "null",
	)
}

// join returns an array or object. Sometimes it shuffles, drops or repeats items.
func (g generator) join(brackets string, items []string) string {
	if len(items) > 0 {
		i := g.IntN(len(items))
		switch g.IntN(16) {
		case 0, 1:
			g.Shuffle(len(items), func(i, j int) { items[i], items[j] = items[j], items[i] })
		case 2, 3:
			items = slices.Delete(items, i, i+1)
		case 4:
			items = append(items, g.rarely(items[i], `"unknown":1`, ""))
		}
	}
	return brackets[:1] + strings.Join(items, g.oneOf(",", ",", " , ")) + brackets[1:]
}

func (g generator) several(brackets string, depth int, item func() string) string {
	var items []string
	for range g.IntN(max(4-depth, 1)) {
		items = append(items, item())
	}
	return g.join(brackets, items)
}

func (g generator) avro(n *avroNode, depth int) string {
	switch n.kind {
	case avroNull:
		return "null"
	case avroBoolean:
		return g.oneOf("true", "false")
	case avroInt:
		return g.integer(32)
	case avroLong:
		return g.integer(64)
	case avroFloat, avroDouble:
		return g.float()
	case avroString:
		if n.schema.Kind == value.Timestamp {
			return g.rarely(`"2026-01-02T03:04:05.678Z"`, `"never"`)
		}
		return g.text()
	case avroBytes, avroFixed:
		if n.isDecimal {
			return g.rarely(g.oneOf("12.5", "-0.01", "0", "1234567.89", `"128"`, `"-1.28"`), "1.234", "1e2", `"\u0001"`,
				"12345678", "12345678901234567890123456.1234", "-123456789012345678901234567", `"1e2"`, `".5"`)
		}
		return g.rarely(`"`+strings.Repeat(g.oneOf("a", `\u0000`, "é"), max(n.source.Size, 1))+`"`, `"€"`, `""`)
	case avroEnum:
		return g.rarely(`"`+g.oneOf(n.names...)+`"`, `"BLUE"`)
	case avroUnion:
		i := g.IntN(len(n.children))
		if depth > 2 {
			i = 0
		}
		v := g.avro(n.children[i], depth)
		return g.rarely(g.oneOf(v, v, "{"+n.labels[i]+v+"}"), `{"Address":`+v+"}", "{"+n.labels[i]+v+`,"zip":1}`)
	case avroArray:
		return g.several("[]", depth, func() string { return g.avro(n.children[0], depth+1) })
	case avroMap:
		return g.several("{}", depth, func() string { return g.text() + ":" + g.avro(n.children[0], depth+1) })
	}
	var members []string
	for i, field := range n.children {
		v := g.avro(field, depth+1)
		if n.names[i] == "scale" {
			v = g.rarely("2", "5000", "-3")
		}
		members = append(members, n.labels[i]+v)
	}
	return g.join("{}", members)
}

func (g generator) message(m protoreflect.MessageDescriptor, depth int) string {
	switch m.Name() {
	case "Timestamp":
		return g.rarely(`"2026-01-02T03:04:05`+g.oneOf("Z", ".5Z", ".000012Z", ".123456789+02:00")+`"`,
			`"0000-01-01T00:00:00Z"`, `"2026-01-02T03:04:05.1234567891Z"`, `"1970-01-01T00:00:00Z"`, "1")
	case "Duration":
		return g.oneOf(`"1.5s"`, `"-90000s"`)
	case "Value":
		return g.oneOf("null", "1", `{"a":[true, "x"]}`)
	case "Date":
		return g.oneOf(`{"year":2026,"month":2,"day":3}`, `{"year":2026}`)
	}
	if wrapped := wrappedField(m); wrapped != nil {
		return g.element(wrapped, depth)
	}
	var members []string
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		if f.Cardinality() == protoreflect.Required || g.IntN(3+3*depth) == 0 && depth < 4 {
			name := g.oneOf(f.TextName(), f.JSONName())
			members = append(members, fmt.Sprintf("%q:%s", name, g.rarely(g.field(f, depth+1), "null")))
		}
	}
	return g.join("{}", members)
}

func (g generator) field(f protoreflect.FieldDescriptor, depth int) string {
	switch {
	case f.IsList():
		return g.several("[]", depth, func() string { return g.element(f, depth) })
	case f.IsMap():
		return g.several("{}", depth, func() string {
			return `"` + strings.Trim(g.element(f.MapKey(), depth), `"`) + `":` + g.element(f.MapValue(), depth)
		})
	}
	return g.element(f, depth)
}

func (g generator) element(f protoreflect.FieldDescriptor, depth int) string {
	switch kind := f.Kind().String(); kind {
	case "message", "group":
		return g.message(f.Message(), depth)
	case "string":
		return g.text()
	case "bytes":
		return g.rarely(g.oneOf(`""`, `"AA=="`, `"+/8="`, `"-_8"`), `"A"`, `"+_8="`)
	case "bool":
		return g.oneOf("true", "false")
	case "float", "double":
		return g.float()
	case "enum":
		return g.rarely(g.oneOf(`"`+string(f.Enum().Values().Get(0).Name())+`"`, "1", "-7"), `"BLUE"`, `"1"`)
	default:
		n := g.integer(32)
		if strings.HasSuffix(kind, "64") {
			n = g.integer(64)
		}
		if kind[0] == 'u' || kind[0] == 'f' {
			n = g.rarely(strings.TrimPrefix(n, "-"), n, "18446744073709551615")
		}
		return g.oneOf(n, n, `"`+n+`"`)
	}
}

// damage returns a copy of data with one change.
func (g generator) damage(data []byte) []byte {
	data = slices.Clone(data)
	if len(data) == 0 {
		return data
	}
	i := g.IntN(len(data))
	switch g.IntN(6) {
	case 0:
		return data[:i]
	case 1:
		return slices.Delete(data, i, i+1)
	case 2:
		return slices.Insert(data, i, byte(g.IntN(256)))
	case 3:
		return slices.Insert(data, i, bytes.Repeat([]byte{0xff}, g.IntN(11))...)
	default:
		data[i] ^= 1 << g.IntN(8)
	}
	return data
}

// subject is a schema under test.
type subject struct {
	*Registered
	codec *protoCodec // nil for Avro
	first *protoMessage
	avro  *avro.Schema // without logical types
}

func subjects(t testing.TB) (all []subject) {
	for _, text := range avroSchemas {
		r := mustRegister(t, format.TypeAvro, text)
		plain := selfContained{plain: true}.text(r.source.(*format.Avro))
		all = append(all, subject{Registered: r, avro: avro.MustParse(string(plain))})
	}
	for _, text := range protoSchemaTexts {
		r := mustRegister(t, format.TypeProtobuf, text)
		file := r.source.(*format.Protobuf).File()
		c, _ := newProtoCodec(file, nil)
		all = append(all, subject{Registered: r, codec: c, first: c.message(file.Messages().Get(0))})
	}
	return all
}

func mustRegister(t testing.TB, schemaType, text string) *Registered {
	r, err := NewRegistered(schemaType, text, nil)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func (s subject) randomJSON(g generator) []byte {
	if s.codec != nil {
		return []byte(g.message(s.first.of, 0))
	}
	return []byte(g.avro(s.Registered.avro.node, 0))
}

// checkWriter compares the writer with the library, and reports whether the library and the writer accept the text.
func (s subject) checkWriter(t *testing.T, text []byte) (valid, written bool) {
	check := func(got, want []byte, err error) {
		if s.codec == nil && err == nil { // the library writes the entries of a map in random order
			node := s.Registered.avro.node
			gotText, _ := node.toJSON(got, standardStyle)
			wantText, _ := node.toJSON(want, standardStyle)
			if len(got) == len(want) && gotText != nil && bytes.Equal(gotText, wantText) {
				return
			}
		}
		if got != nil && (err != nil || !bytes.Equal(got, want)) {
			t.Fatalf("%s\nis written as %x\nthe library has %x, %v", text, got, want, err)
		}
	}
	if s.codec != nil {
		got := s.codec.write(nil, s.first, text)
		want, err := s.codec.appendByLibrary(nil, s.first, text)
		check(got, want, err)
		return err == nil, got != nil
	}
	a := s.Registered.avro
	want, err := a.encodeByLibrary(text)
	check(a.node.fromJSON(text, false), want, err)
	got := a.node.fromJSON(text, true)
	want, err = a.coerceAndEncode(text)
	check(got, want, err)
	return err == nil, got != nil
}

// checkReader compares the reader with the library.
func (s subject) checkReader(t *testing.T, data []byte) {
	got, err := s.Standard(data)
	var want []byte
	var wantErr error
	if s.codec != nil {
		want, wantErr = s.protoJSON(data)
	} else {
		// Both texts are in the library's spelling. The library does not replace invalid UTF-8 until it prints.
		var v, again any
		rest, decodeErr := s.avro.Decode(data, &v, avro.TaggedUnions())
		if wantErr = errors.Join(decodeErr, checkTrailing(len(rest))); wantErr == nil && err == nil {
			err = s.avro.DecodeJSON(got, &again, avro.TaggedUnions())
			got = fmt.Append(nil, again)
			want = []byte(string([]rune(fmt.Sprint(v))))
		}
		if bytes.ContainsRune(want, '\ufffd') && err == nil { // the order of keys has changed
			return
		}
	}
	if wantErr != errLibraryPanic && ((err == nil) != (wantErr == nil) || err == nil && !bytes.Equal(got, want)) {
		t.Fatalf("%x\nis read as %s, %v\nthe library has %s, %v", data, got, err, want, wantErr)
	}
}

func (s subject) protoJSON(data []byte) ([]byte, error) {
	of, body, err := format.IndexedMessage(s.first.of.ParentFile(), data)
	if err != nil {
		return nil, err
	}
	m := dynamicpb.NewMessage(of)
	if err := unmarshal(proto.UnmarshalOptions{Resolver: s.codec.types}, body, m); err != nil {
		return nil, err
	}
	text, err := protojson.MarshalOptions{EmitDefaultValues: true, Resolver: s.codec.types}.Marshal(m)
	var compact bytes.Buffer
	json.Compact(&compact, text)
	return compact.Bytes(), err
}

// unmarshal recovers from the library's panic at a map entry that has its key twice, the second time with a wrong wire type.
func unmarshal(options proto.UnmarshalOptions, data []byte, m proto.Message) (err error) {
	defer func() {
		if recover() != nil {
			err = errLibraryPanic
		}
	}()
	return options.Unmarshal(data, m)
}

var errLibraryPanic = errors.New("the library has panicked")

func parsePaths(texts []string) (paths []decode.Path) {
	for i, text := range texts {
		path := decode.Path{Column: i}
		for name := range strings.FieldsFuncSeq(text, func(c rune) bool { return c == '.' }) {
			path.Steps = append(path.Steps, decode.Step{Name: strings.Trim(name, `"`), Exact: name[0] == '"'})
		}
		paths = append(paths, path)
	}
	return paths
}

func (s subject) decoder() *decode.Decoder {
	return decode.New(func(decode.Lookup) (*decode.Codec, error) { return &s.Codec, nil }, "t")
}

func framed(data []byte) *kgo.Record {
	return &kgo.Record{Value: append([]byte{0, 0, 0, 0, 1}, data...)}
}

// checkSelection compares a selection of random paths with the whole value.
func (s subject) checkSelection(t *testing.T, g generator, data []byte) {
	var names []string
	for range g.IntN(12) {
		names = append(names, g.oneOf(selectedPaths...))
	}
	paths := parsePaths(names)
	d := s.decoder()
	selection := d.Select(len(paths), func(*decode.Schema) ([]decode.Path, bool) { return paths, true })
	r := framed(data)
	whole, err := d.Value(r)
	row := make(value.Row, len(paths))
	read := selection.Read(r, row)
	if read != (err == nil && whole.Schema.IsStruct()) {
		t.Fatalf("%x: the selection of %q reports %v; the whole value is %s, %v", data, names, read, whole.Text, err)
	}
	for i := 0; read && i < len(paths); i++ {
		want := whole.Value()
		found := true
		for _, step := range paths[i].Steps {
			want, found = want.Member(step.Name, step.Exact)
		}
		if row[i] != want || selection.Found[i] != found {
			t.Fatalf("%s of %s: got %#v, %v; want %#v, %v",
				names[i], whole.Text, row[i], selection.Found[i], want, found)
		}
	}
}

func TestRandomRecords(t *testing.T) {
	const rounds = 500
	for i, s := range subjects(t) {
		t.Run(fmt.Sprint(s.RecordName, i), func(t *testing.T) {
			g := generator{rand.New(rand.NewPCG(1, uint64(i)))}
			valid := 0
			written := 0
			previous := []byte{0}
			for range rounds {
				text := s.randomJSON(g)
				s.checkWriter(t, g.damage(text))
				isValid, isWritten := s.checkWriter(t, text)
				if !isValid {
					continue
				}
				valid++
				if isWritten {
					written++
				}
				data, _ := s.FromJSON(text)
				records := [][]byte{data, g.damage(data), g.damage(data), g.damage(g.damage(data))}
				if s.codec != nil { // two messages in a row are merged
					records = append(records, slices.Concat(data, previous[1:]),
						slices.Concat(previous, data[1:], data[1:]))
					previous = data
				}
				for _, record := range records {
					s.checkReader(t, record)
					s.checkSelection(t, g, record)
				}
			}
			if valid < rounds/10 || written < valid/2 {
				t.Errorf("%d texts are valid, and the writer has encoded %d", valid, written)
			}
		})
	}
}

func FuzzRecords(f *testing.F) {
	all := subjects(f)
	g := generator{rand.New(rand.NewPCG(2, 0))}
	for i, s := range all {
		text := s.randomJSON(g)
		data, _ := s.FromJSON(text)
		f.Add(uint8(i), text)
		f.Add(uint8(i), data)
	}
	f.Fuzz(func(t *testing.T, schema uint8, data []byte) {
		s := all[int(schema)%len(all)]
		s.checkWriter(t, data)
		s.checkReader(t, data)
		s.checkSelection(t, generator{rand.New(rand.NewPCG(uint64(len(data)), 0))}, data)
	})
}
