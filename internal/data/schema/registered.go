package schema

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/text/textfile"
)

// Registered converts data with a schema from a registry. The data is what follows the schema ID in
// the wire format.
type Registered struct {
	decode.Codec
	FromJSON func([]byte) ([]byte, error) // the inverse of Native
	Fields   map[string]textfile.Type     // as the package comment describes

	FromStandard func([]byte) ([]byte, error) // the inverse of Standard
	// RecordName is the full name of the Avro type or first Protobuf message, or the title of a JSON Schema.
	RecordName string
	// Doubt explains a value that FromStandard reads otherwise than a person would, or returns "". It may be nil.
	Doubt func(text []byte) string

	source format.Schema
	avro   *avroSchema // nil for the other formats
}

type decodeFunc = func(data []byte) ([]byte, *decode.Schema, error)

// typedSizeFactor estimates the bytes of typed JSON for each byte of binary data.
const typedSizeFactor = 4

// validText replaces invalid UTF-8, which Avro's strings and those of proto2 can contain.
func validText(s string) value.Value { return value.String(strings.ToValidUTF8(s, "\ufffd")) }

// NewRegistered compiles a schema of one of the registry's types; "" is Avro. deps holds its direct
// and indirect references, each after its own.
func NewRegistered(schemaType, text string, deps []format.Dependency) (*Registered, error) {
	switch schemaType {
	case "", format.TypeAvro:
		return registeredAvro(text, deps)
	case format.TypeProtobuf:
		return registeredProtobuf(text, deps)
	case format.TypeJSON:
		return registeredJSON(text, deps)
	}
	return nil, fmt.Errorf("unsupported schema type %q", schemaType)
}

func registeredAvro(text string, deps []format.Dependency) (*Registered, error) {
	root, err := format.ParseAvro(text, deps)
	if err != nil {
		return nil, err
	}
	whole := format.AppendTree(nil, selfContained(root, map[*format.Avro]bool{}, false))
	s, err := parseAvro(whole)
	if err != nil {
		return nil, err
	}
	legacy := *s
	legacy.typed = true
	standard := *s
	standard.standard = true
	r := &Registered{FromJSON: s.fromJSON, FromStandard: s.fromStandardJSON, Fields: s.columns(), RecordName: root.Name}
	r.Doubt = s.quotedDecimals(whole)
	r.source = root
	r.avro = s
	r.Codec = decode.Codec{
		Format:   decode.Avro,
		Schema:   avroNodes{}.node(root).schema,
		Decode:   avroDecoder(root, s.read),
		Native:   s.decodeAll,
		Standard: standard.decodeAll,
		Legacy:   legacy.decodeAll,
	}
	if root.Type != "bytes" {
		return r, nil
	}

	// Serializers write bytes at the top level without a length, also those of a decimal.
	r.Decode = avroDecoder(root, func(b []byte) (any, error) { return b, nil })
	r.Native = func(b []byte) ([]byte, error) { return s.appendValue(nil, s.root, b) }
	r.Standard = func(b []byte) ([]byte, error) { return standard.appendValue(nil, s.root, b) }
	withoutLength := func(b []byte, err error) ([]byte, error) {
		_, n := binary.Varint(b)
		return b[n:], err
	}
	r.FromJSON = func(text []byte) ([]byte, error) { return withoutLength(s.fromJSON(text)) }
	r.FromStandard = func(text []byte) ([]byte, error) { return withoutLength(s.fromStandardJSON(text)) }
	if s.root.LogicalType == "" {
		r.Legacy = r.Native
	}
	return r, nil
}

// selfContained returns the JSON tree of a schema in which each named type, including those of its
// references, is defined where it is first used. Aliases and the defaults of enums are included only for a reader's
// schema, because stored schemas may have invalid ones, and only schema resolution uses them.
func selfContained(a *format.Avro, defined map[*format.Avro]bool, ofReader bool) any {
	if a.Type == "union" {
		branches := []any{}
		for _, b := range a.Branches {
			branches = append(branches, selfContained(b, defined, ofReader))
		}
		return branches
	}
	if defined[a] {
		return a.Name
	}
	o := append(format.Object{}.With("type", a.Type), a.Props...)
	if a.Name != "" {
		namespace, name := format.SplitName(a.Name)
		o = o.With("name", name).With("namespace", namespace)
		defined[a] = true
	}
	if ofReader {
		o = withAliases(o, a.Aliases)
	}
	list := []any{}
	switch a.Type {
	case "array":
		return o.With("items", selfContained(a.Elem, defined, ofReader))
	case "map":
		return o.With("values", selfContained(a.Elem, defined, ofReader))
	case "fixed":
		return o.With("size", a.Size)
	case "enum":
		for _, symbol := range a.Symbols {
			list = append(list, symbol)
		}
		if ofReader && a.Default != "" {
			o = o.With("default", a.Default)
		}
		return o.With("symbols", list)
	case "record":
		for _, f := range a.Fields {
			field := format.Object{}.With("name", f.Name).With("type", selfContained(f.Type, defined, ofReader))
			if f.HasDefault {
				field = field.With("default", f.Default)
			}
			if ofReader {
				field = withAliases(field, f.Aliases)
			}
			list = append(list, field)
		}
		return o.With("fields", list)
	}
	return o
}

// registeredProtobuf reads any message of the file, and writes the first.
func registeredProtobuf(text string, deps []format.Dependency) (*Registered, error) {
	p, err := format.ParseProtobuf(text, deps)
	if err != nil {
		return nil, err
	}
	file := p.File()
	if file.Messages().Len() == 0 {
		return nil, errors.New("the schema defines no message")
	}
	c, err := newProtoCodec(file)
	if err != nil {
		return nil, err
	}
	first := file.Messages().Get(0)
	indexed := func(convert func(protoreflect.MessageDescriptor, []byte) ([]byte, error)) func([]byte) ([]byte, error) {
		return func(b []byte) ([]byte, error) {
			of, body, err := format.IndexedMessage(file, b)
			if err != nil {
				return nil, err
			}
			return convert(of, body)
		}
	}
	decoder := &protoDecoder{protoCodec: c, source: p, messages: map[protoreflect.MessageDescriptor]*decode.Schema{}}
	standard := c
	standard.camelCase = true
	fromJSON := func(text []byte) ([]byte, error) {
		body, err := c.fromJSON(first, text)
		return append([]byte{0}, body...), err
	}
	return &Registered{
		Codec: decode.Codec{
			Format:   decode.Protobuf,
			Schema:   decoder.messageSchema(first),
			Decode:   decoder.decode,
			Native:   indexed(c.toJSON),
			Standard: indexed(standard.toJSON),
			Legacy:   indexed(c.toTypedJSON),
		},
		FromJSON:     fromJSON,
		FromStandard: fromJSON,
		RecordName:   string(first.FullName()),
		Fields:       protoColumns(first),
		source:       p,
	}, nil
}

// registeredJSON validates what it writes, and reads any JSON.
func registeredJSON(text string, deps []format.Dependency) (*Registered, error) {
	s, err := format.ParseJSON(text, deps)
	if err != nil {
		return nil, err
	}
	compact := func(b []byte) ([]byte, error) {
		var out bytes.Buffer
		err := json.Compact(&out, b)
		return out.Bytes(), err
	}
	codec := decode.Codec{Format: decode.JSONSchema, Native: compact, Standard: compact, Legacy: compact}
	codec.Decode, codec.Schema = jsonDecoder(s)
	r := &Registered{Codec: codec, FromJSON: func(b []byte) ([]byte, error) {
		v, err := parse(b)
		if err != nil {
			return nil, err
		}
		if err := s.Compiled.Validate(v); err != nil {
			_, reasons, _ := strings.Cut(err.Error(), "\n") // the first line names an internal URL
			return nil, fmt.Errorf("the JSON does not match the schema: %s", strings.Join(strings.Fields(reasons), " "))
		}
		return compact(b)
	}}
	r.FromStandard = r.FromJSON
	r.source = s
	root, _ := s.Tree.(format.Object)
	r.RecordName = root.String("title")
	if root.String("type") != "array" {
		r.Fields = map[string]textfile.Type{}
		types := map[string]textfile.Type{
			"string": textfile.Text, "integer": textfile.Number, "number": textfile.Number, "boolean": textfile.Boolean,
		}
		properties, _ := root.Get("properties").(format.Object)
		for _, m := range properties {
			property, _ := m.Value.(format.Object)
			if t, ok := types[property.String("type")]; ok {
				r.Fields[m.Name] = t
			}
		}
	}
	return r, nil
}
