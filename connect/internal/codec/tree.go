package codec

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/data/schema/format"
)

// jsonUnion names the struct that stands for a oneOf, with one field for each branch.
const jsonUnion = "io.confluent.connect.json.OneOf"

// A treeCodec converts between values and JSON trees: the documents of JSON Schema, and Avro's
// defaults.
type treeCodec struct {
	options
	latin1  bool // bytes are code points, as in Avro, instead of base64
	numeric bool // decimals are numbers instead of bytes
	values  *allowance
	// rejectsUnknown makes it an error if an object has a value for which its struct has no field.
	rejectsUnknown bool
}

var errUndeclared = errors.New("the schema does not declare it; register a schema that does, or set the converter's " +
	convert.UnknownFieldsProperty + "=ignore to leave it out")

func hasStringKeys(s *connect.Schema) bool {
	return s.Key.Type == connect.TypeString && !s.Key.Optional
}

func (c treeCodec) tree(s *connect.Schema, v any) (any, error) {
	switch v := v.(type) {
	case nil, bool, string:
		return v, nil
	case float32:
		return floatTree(float64(v), 32), nil
	case float64:
		return floatTree(v, 64), nil
	case connect.Decimal:
		d, err := rescaled(v, scaleOf(s))
		if c.numeric {
			return json.Number(d.String()), err
		}
		return c.bytesText(d.Bytes()), err
	case []byte:
		return c.bytesText(v), nil
	case []any:
		if s.Type == connect.TypeArray {
			return mapSlice(v, func(e any) (any, error) { return c.child(s.Value, e) })
		}
	case connect.Map:
		if s.Type == connect.TypeMap {
			return c.mapTree(s, v)
		}
	case *connect.Struct:
		return c.structTree(s, v)
	}
	n, err := integerOf(s, v)
	return json.Number(strconv.FormatInt(n, 10)), err
}

func mapSlice[E any](list []E, f func(E) (any, error)) (_ []any, err error) {
	out := make([]any, len(list))
	for i, e := range list {
		if out[i], err = f(e); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func floatTree(f float64, bits int) any {
	if math.IsNaN(f) || math.IsInf(f, 0) {
		return string(jsonFloat(f, bits))
	}
	return jsonFloat(f, bits)
}

func (c treeCodec) bytesText(b []byte) string {
	if !c.latin1 {
		return base64.StdEncoding.EncodeToString(b)
	}
	runes := make([]rune, len(b))
	for i, x := range b {
		runes[i] = rune(x)
	}
	return string(runes)
}

func (c treeCodec) child(s *connect.Schema, v any) (any, error) {
	if v = c.orDefault(s, v); v == nil && !s.Optional {
		return nil, mismatch(s, nil)
	}
	return c.tree(s, v)
}

func (c treeCodec) mapTree(s *connect.Schema, m connect.Map) (any, error) {
	object := format.Object{}
	pairs, err := mapSlice(m, func(e connect.Entry) (any, error) {
		key, err := c.child(s.Key, e.Key)
		if err != nil {
			return nil, err
		}
		value, err := c.child(s.Value, e.Value)
		if hasStringKeys(s) {
			object = object.With(fmt.Sprint(key), value)
			return nil, err
		}
		return format.Object{}.With("key", key).With("value", value), err
	})
	if hasStringKeys(s) {
		return object, err
	}
	return pairs, err
}

func (c treeCodec) structTree(s *connect.Schema, st *connect.Struct) (any, error) {
	if _, err := structOf(s, st); err != nil {
		return nil, err
	}
	object := make(format.Object, 0, len(s.Fields))
	for i, f := range s.Fields {
		if s.Name == jsonUnion && st.Values[i] == nil {
			continue
		}
		value, err := c.child(f.Schema, st.Values[i])
		if err != nil {
			return nil, inField(f.Name, err)
		}
		if s.Name == jsonUnion {
			return value, nil
		}
		name := f.Name
		if c.latin1 {
			name = c.name(name)
		}
		object = object.With(name, value)
	}
	if s.Name == jsonUnion { // no branch is set
		if s.Optional {
			return nil, nil
		}
		return nil, mismatch(s, nil)
	}
	return object, nil
}

// value is the inverse of tree.
func (c treeCodec) value(s *connect.Schema, tree any) (any, error) {
	if tree == nil {
		if v := c.orDefault(s, nil); v != nil || s.Optional {
			return v, nil
		}
		return nil, mismatch(s, nil)
	}
	if s.Name == jsonUnion && s.Type == connect.TypeStruct {
		return c.unionValue(s, tree)
	}
	switch t := tree.(type) {
	case bool:
		if s.Type == connect.TypeBoolean {
			return t, nil
		}
	case json.Number:
		v, err := numberValue(s, string(t))
		if f, isFloat := v.(float64); isFloat && err == nil {
			return c.exact.float(f, string(t)), nil
		}
		return v, err
	case string:
		return c.stringValue(s, t)
	case []any:
		if s.Type == connect.TypeArray {
			return mapSlice(t, func(e any) (any, error) { return c.value(s.Value, e) })
		}
		if s.Type == connect.TypeMap {
			return c.mapValue(s, len(t), func(i int) (any, any) {
				pair, _ := t[i].(format.Object)
				return pair.Get("key"), pair.Get("value")
			})
		}
	case format.Object:
		if s.Type == connect.TypeStruct {
			return c.structValue(s, t)
		}
		if s.Type == connect.TypeMap {
			return c.mapValue(s, len(t), func(i int) (any, any) { return t[i].Name, t[i].Value })
		}
	}
	return nil, wrongJSON(s)
}

func wrongJSON(s *connect.Schema) error {
	return fmt.Errorf("the JSON value is not a valid %s", s.Type)
}

func numberValue(s *connect.Schema, text string) (any, error) {
	switch {
	case s.Name == connect.DecimalName:
		d, err := connect.ParseDecimal(text)
		if err != nil {
			return nil, err
		}
		return rescaled(d, scaleOf(s))
	case s.Type == connect.TypeFloat32:
		f, err := strconv.ParseFloat(text, 32)
		return float32(f), err
	case s.Type == connect.TypeFloat64:
		return strconv.ParseFloat(text, 64)
	case isInteger(s.Type):
		if n, err := strconv.ParseInt(text, 10, 64); err == nil {
			return fromInteger(s, n)
		}
		if f, _ := strconv.ParseFloat(text, 64); f == math.Trunc(f) && math.Abs(f) < 1<<53 {
			return fromInteger(s, int64(f))
		}
	}
	return nil, wrongJSON(s)
}

func (c treeCodec) stringValue(s *connect.Schema, text string) (any, error) {
	switch {
	case s.Type == connect.TypeString:
		return text, nil
	case s.Type == connect.TypeBytes && c.latin1:
		b := []byte{}
		for _, r := range text {
			b = append(b, byte(r))
		}
		return fromBytes(s, b), nil
	case s.Type == connect.TypeBytes:
		b, err := base64.StdEncoding.DecodeString(text)
		return fromBytes(s, b), err
	case text == "NaN" || text == "Infinity" || text == "-Infinity":
		return numberValue(s, text)
	}
	return nil, wrongJSON(s)
}

func (c treeCodec) mapValue(s *connect.Schema, n int, entry func(int) (key, value any)) (_ any, err error) {
	m := make(connect.Map, n)
	for i := range m {
		key, value := entry(i)
		if m[i].Key, err = c.value(s.Key, key); err != nil {
			return nil, err
		}
		if m[i].Value, err = c.value(s.Value, value); err != nil {
			return nil, err
		}
	}
	return m, nil
}

func (c treeCodec) structValue(s *connect.Schema, object format.Object) (_ any, err error) {
	if err := c.values.use(len(s.Fields)); err != nil {
		return nil, err
	}
	if err := c.checkDeclared(s, object); err != nil {
		return nil, err
	}
	st := connect.NewStruct(s)
	for i, f := range s.Fields {
		var tree any
		present := i < len(object) && object[i].Name == f.Name
		if present {
			tree = object[i].Value
		} else {
			tree, present = object.Lookup(f.Name)
		}
		if !present && c.fillAbsent && f.Schema.Default != nil {
			st.Values[i] = f.Schema.Default
		} else if st.Values[i], err = c.value(f.Schema, tree); err != nil {
			return nil, inField(f.Name, err)
		}
	}
	return st, nil
}

// checkDeclared lets an undeclared null pass, because nothing is lost without it.
func (c treeCodec) checkDeclared(s *connect.Schema, object format.Object) error {
	if !c.rejectsUnknown {
		return nil
	}
	for i, m := range object {
		inPlace := i < len(s.Fields) && s.Fields[i].Name == m.Name // the usual case, which needs no search
		if !inPlace && m.Value != nil && s.Index(m.Name) < 0 {
			return fmt.Errorf("property %.200q: %w", m.Name, errUndeclared)
		}
	}
	return nil
}

// unionValue takes the branch that fits and, for an object, has the most of its members.
func (c treeCodec) unionValue(s *connect.Schema, tree any) (any, error) {
	if err := c.values.use(len(s.Fields)); err != nil {
		return nil, err
	}
	object, _ := tree.(format.Object)
	st := connect.NewStruct(s)
	best := -1
	var undeclared error
	for i, f := range s.Fields {
		matches := 0
		for _, m := range object {
			if f.Schema.Index(m.Name) >= 0 {
				matches++
			}
		}
		switch v, err := c.value(f.Schema, tree); {
		case err == nil && matches > best:
			clear(st.Values)
			st.Values[i] = v
			best = matches
		case errors.Is(err, errUndeclared):
			undeclared = err
		}
	}
	if best < 0 && undeclared != nil {
		return nil, fmt.Errorf("the JSON value fits no branch of its schema; in one of them, %w", undeclared)
	}
	if best < 0 {
		return nil, fmt.Errorf("the JSON value fits none of the %d branches of its schema", len(s.Fields))
	}
	return st, nil
}
