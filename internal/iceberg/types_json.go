package iceberg

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
)

// This file has the JSON form of types and fields. It walks a nested type itself: if package json called the methods
// at each level, it would read and copy each level again for all levels above it.

func (f Field) MarshalJSON() ([]byte, error) { return appendField(nil, &f) }

func (t Type) MarshalJSON() ([]byte, error) { return appendType(nil, &t) }

func (f *Field) UnmarshalJSON(data []byte) error {
	return readField(json.NewDecoder(bytes.NewReader(data)), f)
}

func (t *Type) UnmarshalJSON(data []byte) error {
	return readType(json.NewDecoder(bytes.NewReader(data)), t)
}

func appendString(dst []byte, text string) []byte {
	encoded, _ := json.Marshal(text) // a string always encodes
	return append(dst, encoded...)
}

func appendField(dst []byte, f *Field) (_ []byte, err error) {
	dst = fmt.Appendf(dst, `{"id":%d,"name":`, f.ID)
	dst = appendString(dst, f.Name)
	dst = fmt.Appendf(dst, `,"required":%t,"type":`, f.Required)
	dst, err = appendType(dst, &f.Type)
	if err != nil {
		return nil, err
	}
	if f.Doc != "" {
		dst = appendString(append(dst, `,"doc":`...), f.Doc)
	}
	if len(f.Extra) == 0 {
		return append(dst, '}'), nil
	}
	members, err := json.Marshal(f.Extra)
	if err != nil {
		return nil, err
	}
	return append(append(dst, ','), members[1:]...), nil
}

func appendType(dst []byte, t *Type) (_ []byte, err error) {
	if t.IsPrimitive() {
		return appendString(dst, t.String()), nil
	}
	dst = fmt.Appendf(dst, `{"type":"%s"`, t.Kind)
	switch t.Kind {
	case Struct:
		dst, err = appendFields(dst, t.Fields)
	case List:
		dst, err = appendChild(dst, "element", t.Element)
		dst = strconv.AppendBool(append(dst, `,"element-required":`...), t.Element.Required)
	case Map:
		dst, err = appendChild(dst, "key", t.Key)
		if err == nil {
			dst, err = appendChild(dst, "value", t.Value)
		}
		dst = strconv.AppendBool(append(dst, `,"value-required":`...), t.Value.Required)
	}
	return append(dst, '}'), err
}

func appendFields(dst []byte, fields []Field) (_ []byte, err error) {
	dst = append(dst, `,"fields":[`...)
	for i := range fields {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst, err = appendField(dst, &fields[i])
		if err != nil {
			return nil, err
		}
	}
	return append(dst, ']'), nil
}

// appendChild appends the ID and the type of a list's element, or of a map's key or value.
func appendChild(dst []byte, role string, child *Field) ([]byte, error) {
	dst = fmt.Appendf(dst, `,"%s-id":%d,"%[1]s":`, role, child.ID)
	return appendType(dst, &child.Type)
}

// readMembers calls read at the value of each member of an object that has been opened, and closes the object.
func readMembers(d *json.Decoder, read func(name string) error) error {
	for d.More() {
		token, err := d.Token()
		if err != nil {
			return err
		}
		name, _ := token.(string) // the decoder accepts nothing else here
		if err := read(name); err != nil {
			return err
		}
	}
	_, err := d.Token()
	return err
}

func readField(d *json.Decoder, f *Field) error {
	token, err := d.Token()
	if err != nil {
		return err
	}
	if token != json.Delim('{') {
		return invalid("a field must be an object")
	}
	*f = Field{}
	return readMembers(d, func(name string) error {
		switch name {
		case "id":
			return d.Decode(&f.ID)
		case "name":
			return d.Decode(&f.Name)
		case "required":
			return d.Decode(&f.Required)
		case "type":
			return readType(d, &f.Type)
		case "doc":
			return d.Decode(&f.Doc)
		}
		if f.Extra == nil {
			f.Extra = Extra{}
		}
		var value json.RawMessage
		err := d.Decode(&value)
		f.Extra[name] = value
		return err
	})
}

// readType leaves t without a kind for null.
func readType(d *json.Decoder, t *Type) error {
	token, err := d.Token()
	if err != nil {
		return err
	}
	*t = Type{}
	if name, ok := token.(string); ok {
		*t, err = ParseType(name)
		if err != nil {
			// The table can still be loaded, so that an error can name its format version.
			*t = Type{Kind: Other, Name: name}
		}
		return nil
	}
	if token == nil {
		return nil
	}
	if token != json.Delim('{') {
		return invalid("a type must be a string or an object")
	}
	var nested nestedType
	if err := readMembers(d, func(name string) error { return nested.read(d, name) }); err != nil {
		return err
	}
	*t, err = nested.build()
	return err
}

// nestedType has the members of the JSON form of a struct, a list or a map. They may come in any order.
type nestedType struct {
	kind                string
	fields              []Field
	element, key, value childType
}

type childType struct {
	id       *int
	required *bool
	typ      Type
}

func (n *nestedType) read(d *json.Decoder, name string) error {
	switch name {
	case "type":
		return d.Decode(&n.kind)
	case "fields":
		return n.readFields(d)
	case "element":
		return readType(d, &n.element.typ)
	case "element-id":
		return d.Decode(&n.element.id)
	case "element-required":
		return d.Decode(&n.element.required)
	case "key":
		return readType(d, &n.key.typ)
	case "key-id":
		return d.Decode(&n.key.id)
	case "value":
		return readType(d, &n.value.typ)
	case "value-id":
		return d.Decode(&n.value.id)
	case "value-required":
		return d.Decode(&n.value.required)
	}
	return d.Decode(new(json.RawMessage))
}

func (n *nestedType) readFields(d *json.Decoder) error {
	token, err := d.Token()
	if err != nil || token == nil {
		return err
	}
	if token != json.Delim('[') {
		return invalid("the fields of a struct must be an array")
	}
	n.fields = []Field{}
	for d.More() {
		n.fields = append(n.fields, Field{})
		if err := readField(d, &n.fields[len(n.fields)-1]); err != nil {
			return err
		}
	}
	_, err = d.Token()
	return err
}

func (n *nestedType) build() (t Type, err error) {
	switch n.kind {
	case "struct":
		return Type{Kind: Struct, Fields: n.fields}, nil
	case "list":
		t.Kind = List
		t.Element, err = n.element.field("element")
	case "map":
		t.Kind = Map
		n.key.required = new(true)
		t.Key, err = n.key.field("key")
		if err == nil {
			t.Value, err = n.value.field("value")
		}
	default:
		err = invalid("unknown nested type %q", n.kind)
	}
	return t, err
}

func (c childType) field(role string) (*Field, error) {
	if c.id == nil || c.typ.Kind == 0 || c.required == nil {
		return nil, invalid("the %s of a list or map lacks its ID, its type, or whether it is required", role)
	}
	return &Field{ID: *c.id, Name: role, Required: *c.required, Type: c.typ}, nil
}
