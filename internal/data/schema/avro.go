package schema

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/avro"

	"ottla.dev/ottla/internal/text/textfile"
)

// avroSchema is a parsed Avro schema that converts between Avro binary and JSON. Decimals are JSON
// strings such as "12.50", because Avro's own JSON encoding shows their raw bytes, which are
// unreadable. A union value is written bare, or as {"type": value} if it could be mistaken for
// another branch of the union.
type avroSchema struct {
	writer *avro.Schema
	root   *avro.SchemaNode
	named  map[string]*avro.SchemaNode // by full name
	node   *avroNode                   // of root

	// These are set in a copy, for one call of coerce.
	reading    *decimalReading
	keepsTypes bool // only decimals are converted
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

func parseAvro(text []byte) (*avroSchema, error) {
	writer, err := avro.Parse(string(text))
	if err != nil {
		return nil, cmp.Or(textfile.CheckJSON(text), err)
	}
	s := &avroSchema{writer: writer, root: writer.Root(), named: make(map[string]*avro.SchemaNode)}
	s.index(s.root, "")
	s.node = s.compile()
	return s, nil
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
	out, err := s.node.toJSON(b, nativeStyle)
	if len(b) > headerSize && b[0] == 0 && (err != nil || b[1] == 0) { // assumes that schema IDs are below 2^24
		if framed, ferr := s.node.toJSON(b[headerSize:], nativeStyle); ferr == nil {
			return framed, nil
		}
	}
	return out, err
}

func (s *avroSchema) fromJSON(b []byte) ([]byte, error) {
	if data := s.node.fromJSON(b, true); data != nil {
		return data, nil
	}
	return s.coerceAndEncode(b)
}

// coerceAndEncode is fromJSON for a text at which avroWriter has given up.
func (s *avroSchema) coerceAndEncode(b []byte) ([]byte, error) {
	given, parseErr := parse(b)
	if _, quoted := given.(string); parseErr != nil || !quoted && (s.root.Type == "string" || s.root.Type == "bytes") {
		given = string(b) // a plain string key or value is given without quotes
	}
	converter := *s
	converter.reading = &decimalReading{}
	coerced, err := json.Marshal(converter.coerce(s.root, given))
	if err = cmp.Or(converter.reading.formatted, err); err != nil {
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
	if data := s.node.fromJSON(b, false); data != nil {
		return data, nil
	}
	return s.encodeByLibrary(b)
}

func (s *avroSchema) encodeByLibrary(b []byte) ([]byte, error) {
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
			return s.coerceBare(n, v)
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
		if n.Type == "string" && !s.keepsTypes {
			return fmt.Sprint(v)
		}
	case string:
		if isDecimal(n) {
			return s.coerceDecimal(n, v)
		}
	}
	return v
}
