package payload

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	"ottla.dev/ottla/internal/text/rawjson"
)

// maxProtobufDepth limits the recursion into bytes that parse as nested messages.
const maxProtobufDepth = 32

// Kind is the type of a JSON value.
type Kind string

// The kinds.
const (
	Object  Kind = "object"
	Array   Kind = "array"
	String  Kind = "string"
	Number  Kind = "number"
	Literal Kind = "literal" // true, false or null
)

// Tree is a JSON value.
type Tree struct {
	Name     string // in its parent: a field's name, or an index
	Kind     Kind
	Value    string  // of a string, unquoted; of a number, as it was written
	Children []*Tree // in the order in which they were written
}

// parse parses valid JSON.
func parse(text string) *Tree {
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	return parseValue(d, "")
}

func parseValue(d *json.Decoder, name string) *Tree {
	token, err := d.Token()
	if err != nil {
		return nil
	}
	switch v := token.(type) {
	case string:
		return &Tree{Name: name, Kind: String, Value: v}
	case json.Number:
		return &Tree{Name: name, Kind: Number, Value: string(v)}
	case bool:
		return &Tree{Name: name, Kind: Literal, Value: strconv.FormatBool(v)}
	case nil:
		return &Tree{Name: name, Kind: Literal, Value: "null"}
	}

	t := &Tree{Name: name, Kind: Array}
	if token == json.Delim('{') {
		t.Kind = Object
	}
	for d.More() {
		name := strconv.Itoa(len(t.Children))
		if t.Kind == Object {
			key, _ := d.Token() // an error recurs in the value
			name, _ = key.(string)
		}
		child := parseValue(d, name)
		if child == nil {
			return nil
		}
		t.Children = append(t.Children, child)
	}
	_, _ = d.Token() // the closing bracket
	return t
}

// Find returns the value at a path of names joined by dots, or nil. A name may itself contain dots.
func (t *Tree) Find(path string) *Tree {
	if t == nil {
		return nil
	}
	for _, child := range t.Children {
		if child.Name == path {
			return child
		}
		if rest, ok := strings.CutPrefix(path, child.Name+"."); ok {
			if found := child.Find(rest); found != nil {
				return found
			}
		}
	}
	return nil
}

// String returns the Value of a scalar, or compact JSON.
func (t *Tree) String() string {
	if t.Kind != Object && t.Kind != Array {
		return t.Value
	}
	return t.JSON()
}

// JSON returns compact JSON.
func (t *Tree) JSON() string { return string(t.appendJSON(nil)) }

func (t *Tree) appendJSON(b []byte) []byte {
	brackets := "[]"
	switch t.Kind {
	case String:
		return append(b, Quote(t.Value)...)
	case Number, Literal:
		return append(b, t.Value...)
	case Object:
		brackets = "{}"
	case Array:
	}
	b = append(b, brackets[0])
	for i, child := range t.Children {
		if i > 0 {
			b = append(b, ',')
		}
		if t.Kind == Object {
			b = append(append(b, Quote(child.Name)...), ':')
		}
		b = child.appendJSON(b)
	}
	return append(b, brackets[1])
}

// Quote returns a JSON string.
func Quote(s string) string { return string(rawjson.AppendString(nil, s, rawjson.Go)) }

func protobufJSON(data []byte) ([]byte, error) {
	t := protobufMessage(data, 0)
	if t == nil {
		return nil, errors.New("invalid Protobuf message")
	}
	return t.appendJSON(nil), nil
}

// protobufMessage decodes a message without its schema, or returns nil. A repeated field appears
// once for each element, and bytes are shown as text, as a message or as hex, whichever fits first.
func protobufMessage(data []byte, depth int) *Tree {
	message := &Tree{Kind: Object}
	for len(data) > 0 {
		number, kind, size := protowire.ConsumeField(data)
		if size < 0 || depth > maxProtobufDepth {
			return nil
		}
		_, _, tag := protowire.ConsumeTag(data)
		field := &Tree{Kind: Number}
		value := data[tag:size]
		var n uint64
		switch kind {
		case protowire.VarintType:
			n, _ = protowire.ConsumeVarint(value)
		case protowire.Fixed64Type:
			n, _ = protowire.ConsumeFixed64(value)
		case protowire.Fixed32Type:
			short, _ := protowire.ConsumeFixed32(value)
			n = uint64(short)
		case protowire.BytesType:
			// A nested message often starts with 0x0a, the tag of its field 1, which is also a line feed.
			value, _ = protowire.ConsumeBytes(value)
			if IsText(value) && (len(value) == 0 || value[0] >= ' ') {
				field = &Tree{Kind: String, Value: string(value)}
			} else if field = protobufMessage(value, depth+1); field == nil {
				field = &Tree{Kind: String, Value: "0x" + hex.EncodeToString(value)}
			}
		default:
			return nil
		}
		field.Name = strconv.Itoa(int(number))
		if field.Kind == Number {
			field.Value = strconv.FormatUint(n, 10)
		}
		message.Children = append(message.Children, field)
		data = data[size:]
	}
	return message
}
