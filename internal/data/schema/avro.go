package schema

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/avro"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/data/twos"
	"ottla.dev/ottla/internal/text/rawjson"
	"ottla.dev/ottla/internal/text/textfile"
)

// avroSchema is a parsed Avro schema that converts between Avro binary and JSON. Decimals are JSON
// strings such as "12.50", because Avro's own JSON encoding shows their raw bytes, which are
// unreadable. A union value is written bare, or as {"type": value} if it could be mistaken for
// another branch of the union.
type avroSchema struct {
	writer *avro.Schema
	reader *avro.Schema // decodes logical types (times, decimals, …) as their underlying numbers and bytes
	root   *avro.SchemaNode
	named  map[string]*avro.SchemaNode // by full name
	typed  bool                        // writes typed JSON; see typed.go

	standard bool // writes the JSON of Avro's specification

	onQuotedDecimal func(n *avro.SchemaNode, text string) // is told by coerce; may be nil
}

// logical lists the logical types that the Avro library would otherwise convert to Go types when
// decoding.
var logical = []string{
	"decimal", "big-decimal", "date", "duration", "uuid", "time-millis", "time-micros", "timestamp-millis",
	"timestamp-micros", "timestamp-nanos",
	"local-timestamp-millis", "local-timestamp-micros", "local-timestamp-nanos",
}

// Avro parses the Avro schema in the file at path. See the package comment for the results.
func Avro(path string, read ReadFile) (
	toJSON, fromJSON func([]byte) ([]byte, error), fields map[string]textfile.Type, err error,
) {
	text, err := readText(read, path)
	if err != nil {
		return nil, nil, nil, err
	}
	s, err := parseAvro(withoutComments(text))
	if err != nil {
		return nil, nil, nil, fmt.Errorf("%s: %w", path, err)
	}
	return s.toJSON, s.fromJSON, s.columns(), nil
}

func parseAvro(text []byte) (_ *avroSchema, err error) {
	var bare []avro.SchemaOpt
	for _, name := range logical {
		bare = append(bare, avro.CustomType{LogicalType: name})
	}
	s := avroSchema{named: make(map[string]*avro.SchemaNode)}
	if s.writer, err = avro.Parse(string(text)); err == nil {
		s.reader, err = avro.Parse(string(text), bare...)
	}
	if err != nil {
		return nil, cmp.Or(textfile.CheckJSON(text), err)
	}
	s.root = s.writer.Root()
	s.index(s.root, "")
	return &s, nil
}

// withoutComments removes the comments that Avro's Java parser allows in a schema, such as a
// licence header. Line numbers stay the same.
func withoutComments(text []byte) []byte {
	return regexp.MustCompile(`(?s)"(?:[^"\\]|\\.)*"|//[^\r\n]*|/\*.*?\*/`).
		ReplaceAllFunc(text, func(token []byte) []byte {
			if token[0] == '"' {
				return token
			}
			return append(bytes.Repeat([]byte("\n"), bytes.Count(token, []byte("\n"))), ' ')
		})
}

// columns returns the CSV column type of each field of the root record. A field whose union allows
// several kinds of value is omitted, so its column type is inferred from the data.
func (s *avroSchema) columns() map[string]textfile.Type {
	if s.root.Type == "array" {
		return nil
	}
	types := make(map[string]textfile.Type)
	for i := range s.root.Fields {
		f := &s.root.Fields[i]
		branches := f.Type.Branches
		if len(branches) == 0 {
			branches = []avro.SchemaNode{f.Type}
		}
		found := make(map[textfile.Type]bool)
		for j := range branches {
			switch b := s.resolve(&branches[j]); {
			case b.Type == "null":
			case b.Type == "boolean":
				found[textfile.Boolean] = true
			case (b.Type == "string" || b.Type == "bytes" || b.Type == "fixed") && !isDecimal(b):
				found[textfile.Text] = true
			default: // includes enums: an empty cell is null, and a symbol is passed through as text
				found[textfile.Number] = true
			}
		}
		for t := range found {
			if len(found) == 1 {
				types[f.Name] = t
			}
		}
	}
	return types
}

// index records the named types under n in s.named and replaces references to them with their full
// names. In Avro, the first occurrence of a name is its definition.
func (s *avroSchema) index(n *avro.SchemaNode, namespace string) {
	switch n.Type {
	case "record", "error", "enum", "fixed":
		s.named[fullName(n)] = n
		namespace = n.Namespace
	default:
		if full := namespace + "." + n.Type; s.named[full] != nil {
			n.Type = full
		}
	}
	for i := range n.Fields {
		s.index(&n.Fields[i].Type, namespace)
	}
	for i := range n.Branches {
		s.index(&n.Branches[i], namespace)
	}
	for _, of := range []*avro.SchemaNode{n.Items, n.Values} {
		if of != nil {
			s.index(of, namespace)
		}
	}
}

func fullName(n *avro.SchemaNode) string {
	if n.Namespace == "" || strings.Contains(n.Name, ".") {
		return n.Name
	}
	return n.Namespace + "." + n.Name
}

// resolve returns the definition of n if n is a reference to a named type, and n otherwise.
func (s *avroSchema) resolve(n *avro.SchemaNode) *avro.SchemaNode {
	if of := s.named[n.Type]; of != nil {
		return of
	}
	return n
}

// branch returns the branch of a union with the given type name or full name, or nil.
func (s *avroSchema) branch(union *avro.SchemaNode, name string) *avro.SchemaNode {
	for i := range union.Branches {
		if b := s.resolve(&union.Branches[i]); b.Type == name || b.Name != "" && fullName(b) == name {
			return b
		}
	}
	return nil
}

func isDecimal(n *avro.SchemaNode) bool { return n.LogicalType == "decimal" && n.OkLogicalType() }

func (s *avroSchema) toJSON(b []byte) ([]byte, error) {
	out, err := s.decodeAll(b)
	if len(b) > headerSize && b[0] == 0 && (err != nil || b[1] == 0) { // assumes that schema IDs are below 2^24
		if framed, ferr := s.decodeAll(b[headerSize:]); ferr == nil {
			return framed, nil
		}
	}
	return out, err
}

func (s *avroSchema) decodeAll(b []byte) ([]byte, error) {
	v, err := s.read(b)
	if err != nil {
		return nil, err
	}
	return s.appendValue(nil, s.root, v)
}

// read decodes all of b to the library's generic values.
func (s *avroSchema) read(b []byte) (any, error) {
	var v any
	rest, err := s.reader.Decode(b, &v, avro.TaggedUnions())
	if err == nil && len(rest) > 0 {
		err = fmt.Errorf("%d trailing bytes after the Avro value: it was written with a different schema", len(rest))
	}
	return v, err
}

// appendValue appends v to out as JSON. Record fields are written in schema order.
func (s *avroSchema) appendValue(out []byte, n *avro.SchemaNode, v any) (_ []byte, err error) {
	n = s.resolve(n)
	if s.typed {
		if out, ok, err := appendTypedAvro(out, n, v); ok {
			return out, err
		}
	}
	switch v := v.(type) {
	case map[string]any:
		if n.Type == "union" {
			for name, x := range v { // the map has exactly one entry
				of := s.branch(n, name)
				if of == nil {
					return nil, fmt.Errorf("the Avro union has no branch of type %s", name)
				}
				if s.typed || !s.standard && !s.ambiguous(n, of) {
					return s.appendValue(out, of, x)
				}
				out, err = s.appendMember(append(out, '{'), name, of, x)
			}
			return append(out, '}'), err
		}
		out = append(out, '{')
		comma := ""
		for i := range n.Fields {
			f := &n.Fields[i]
			if out, err = s.appendMember(append(out, comma...), f.Name, &f.Type, v[f.Name]); err != nil {
				return nil, err
			}
			comma = ","
		}
		if n.Type == "map" {
			for _, key := range slices.Sorted(maps.Keys(v)) {
				if out, err = s.appendMember(append(out, comma...), key, n.Values, v[key]); err != nil {
					return nil, err
				}
				comma = ","
			}
		}
		return append(out, '}'), nil
	case []any:
		out = append(out, '[')
		for i, x := range v {
			if i > 0 {
				out = append(out, ',')
			}
			if out, err = s.appendValue(out, n.Items, x); err != nil {
				return nil, err
			}
		}
		return append(out, ']'), nil
	case []byte:
		if isDecimal(n) && !s.standard {
			return appendJSON(out, decimal(v, n.Scale))
		}
		text := make([]rune, len(v)) // one character per byte
		for i, b := range v {
			text[i] = rune(b)
		}
		return appendJSON(out, string(text))
	case float32:
		return rawjson.AppendFloat(out, v), nil
	case float64:
		return rawjson.AppendFloat(out, v), nil
	}
	return appendJSON(out, v)
}

func (s *avroSchema) appendMember(out []byte, name string, of *avro.SchemaNode, v any) ([]byte, error) {
	out, err := appendJSON(out, name)
	if err != nil {
		return nil, err
	}
	return s.appendValue(append(out, ':'), of, v)
}

// ambiguous reports whether another branch of an Avro union has the same JSON type as the given
// branch.
func (s *avroSchema) ambiguous(union, of *avro.SchemaNode) bool {
	for i := range union.Branches {
		if b := s.resolve(&union.Branches[i]); b != of && jsonType(b) == jsonType(of) {
			return true
		}
	}
	return false
}

func jsonType(n *avro.SchemaNode) string {
	switch n.Type {
	case "int", "long", "float", "double":
		return "number"
	case "string", "bytes", "fixed", "enum":
		return "text"
	case "record", "error", "map":
		return "object"
	}
	return n.Type
}

func appendJSON(out []byte, v any) ([]byte, error) {
	text, err := rawjson.Marshal(v)
	return append(out, text...), err
}

// decimal formats an Avro decimal. b is the unscaled value in big-endian two's complement.
func decimal(b []byte, scale int) string { return exact.New(twos.Decode(b), scale).String() }

func (s *avroSchema) fromJSON(b []byte) ([]byte, error) {
	given, parseErr := parse(b)
	if _, quoted := given.(string); parseErr != nil || !quoted && (s.root.Type == "string" || s.root.Type == "bytes") {
		given = string(b) // a plain string key or value is given without quotes
	}
	coerced, err := json.Marshal(s.coerce(s.root, given))
	if err != nil {
		return nil, err
	}
	var v any
	if err := s.writer.DecodeJSON(coerced, &v, avro.RejectUnknownKeys(), avro.TaggedUnions()); err != nil {
		if parseErr != nil {
			return nil, parseErr
		}
		return nil, err
	}
	return s.writer.Encode(v)
}

// fromStandardJSON does not coerce values, because the decimal "12" is two bytes in Avro's specification.
func (s *avroSchema) fromStandardJSON(b []byte) ([]byte, error) {
	var v any
	if err := s.writer.DecodeJSON(b, &v, avro.RejectUnknownKeys(), avro.TaggedUnions()); err != nil {
		return nil, err
	}
	return s.writer.Encode(v)
}

func parse(b []byte) (v any, err error) {
	dec := json.NewDecoder(bytes.NewReader(b))
	dec.UseNumber()
	err = dec.Decode(&v)
	if _, end := dec.Token(); err != nil || !errors.Is(end, io.EOF) {
		return nil, cmp.Or(textfile.JSONError(b), err, errors.New("invalid JSON"))
	}
	return v, nil
}

// coerce converts user input to the types that the schema expects: numbers and booleans to strings
// (CSV has no types), and numeric strings to decimals.
func (s *avroSchema) coerce(n *avro.SchemaNode, v any) any {
	n = s.resolve(n)
	if n.Type == "union" {
		if m, ok := v.(map[string]any); ok && len(m) == 1 {
			for name, x := range m {
				if of := s.branch(n, name); of != nil {
					return map[string]any{name: s.coerce(of, x)}
				}
			}
		}
		others := slices.DeleteFunc(slices.Clone(n.Branches), func(b avro.SchemaNode) bool { return b.Type == "null" })
		if v == nil || len(others) != 1 {
			return v // let the Avro library choose the branch
		}
		return s.coerce(&others[0], v)
	}
	switch v := v.(type) {
	case map[string]any:
		for i := range n.Fields {
			f := &n.Fields[i]
			if x, ok := v[f.Name]; ok {
				v[f.Name] = s.coerce(&f.Type, x)
			}
		}
		if n.Type == "map" {
			for name, x := range v {
				v[name] = s.coerce(n.Values, x)
			}
		}
	case []any:
		if n.Type == "array" {
			for i, x := range v {
				v[i] = s.coerce(n.Items, x)
			}
		}
	case json.Number, bool:
		if n.Type == "string" {
			return fmt.Sprint(v)
		}
	case string:
		if isDecimal(n) && strings.Trim(v, "-.0123456789") == "" && json.Valid([]byte(v)) {
			if s.onQuotedDecimal != nil {
				s.onQuotedDecimal(n, v)
			}
			return json.Number(v)
		}
	}
	return v
}
