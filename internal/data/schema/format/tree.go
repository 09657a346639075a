package format

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/text/rawjson"
	"ottla.dev/ottla/internal/text/textfile"
)

// Object is a JSON object that keeps the order of its members. A value is nil, a bool, a
// json.Number, a string, an []any or an Object.
type Object []Member

// Member is a member of an Object.
type Member struct {
	Name  string
	Value any
}

// Lookup returns the value of a member.
func (o Object) Lookup(name string) (value any, ok bool) {
	for _, m := range o {
		if m.Name == name {
			return m.Value, true
		}
	}
	return nil, false
}

// Get returns the value of a member, or nil.
func (o Object) Get(name string) any {
	v, _ := o.Lookup(name)
	return v
}

// String returns the value of a member that is a string, or "".
func (o Object) String(name string) string {
	s, _ := o.Get(name).(string)
	return s
}

// Int returns the value of a member that is an integer, or 0.
func (o Object) Int(name string) int {
	n, _ := o.Get(name).(json.Number)
	i, _ := strconv.Atoi(string(n))
	return i
}

// With returns the object with a member appended.
func (o Object) With(name string, value any) Object { return append(o, Member{name, value}) }

func (o Object) without(names ...string) Object {
	return slices.DeleteFunc(slices.Clone(o), func(m Member) bool { return slices.Contains(names, m.Name) })
}

// The errors of valid JSON that exceeds a limit.
var (
	errTooDeep    = fmt.Errorf("nested more than %d levels deep", MaxDepth)
	errHugeNumber = errors.New("number out of range")
)

// ParseTree parses one JSON value of at most MaxDepth levels.
func ParseTree(text string) (any, error) {
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	v, err := readTree(d, 0)
	if errors.Is(err, errTooDeep) || errors.Is(err, errHugeNumber) {
		return nil, fmt.Errorf("invalid JSON in %s: %w", textfile.Position([]byte(text), int(d.InputOffset())), err)
	}
	if _, end := d.Token(); err != nil || end != io.EOF {
		return nil, cmp.Or(textfile.JSONError([]byte(text)), err, errors.New("invalid JSON"))
	}
	return v, nil
}

func readTree(d *json.Decoder, depth int) (any, error) {
	if depth > MaxDepth {
		return nil, errTooDeep
	}
	token, err := d.Token()
	if n, ok := token.(json.Number); ok {
		// Exact arithmetic on a number such as 1e999999 is slow.
		_, exponent, _ := strings.Cut(strings.ToLower(string(n)), "e")
		if len(n) > 400 || len(strings.TrimLeft(exponent, "+-0")) > 3 {
			return nil, errHugeNumber
		}
	}
	if _, nested := token.(json.Delim); err != nil || !nested {
		return token, err
	}
	list := []any{}
	object := Object{}
	index := map[any]int{}
	for d.More() {
		var name any
		if token == json.Delim('{') {
			if name, err = d.Token(); err != nil {
				return nil, err
			}
		}
		v, err := readTree(d, depth+1)
		if err != nil {
			return nil, err
		}
		if s, ok := name.(string); !ok {
			list = append(list, v)
		} else if i, repeated := index[s]; repeated {
			object[i].Value = v
		} else {
			index[s] = len(object)
			object = object.With(s, v)
		}
	}
	_, err = d.Token()
	if token == json.Delim('{') {
		return object, err
	}
	return list, err
}

// AppendTree appends a value as JSON without white space. It also accepts an int.
func AppendTree(dst []byte, v any) []byte {
	switch v := v.(type) {
	case nil:
		return append(dst, "null"...)
	case string:
		return rawjson.AppendString(dst, v, rawjson.JacksonText)
	case []any:
		dst = append(dst, '[')
		for i, e := range v {
			if i > 0 {
				dst = append(dst, ',')
			}
			dst = AppendTree(dst, e)
		}
		return append(dst, ']')
	case Object:
		dst = append(dst, '{')
		for i, m := range v {
			if i > 0 {
				dst = append(dst, ',')
			}
			dst = rawjson.AppendString(dst, m.Name, rawjson.JacksonText)
			dst = AppendTree(append(dst, ':'), m.Value)
		}
		return append(dst, '}')
	}
	return fmt.Append(dst, v)
}

func treeText(v any) string { return string(AppendTree(nil, v)) }

// sortedTree returns a copy of v in which the members of every object are sorted by name.
func sortedTree(v any) any {
	switch v := v.(type) {
	case []any:
		out := make([]any, len(v))
		for i, e := range v {
			out[i] = sortedTree(e)
		}
		return out
	case Object:
		out := make(Object, len(v))
		for i, m := range v {
			out[i] = Member{m.Name, sortedTree(m.Value)}
		}
		slices.SortFunc(out, func(a, b Member) int { return strings.Compare(a.Name, b.Name) })
		return out
	}
	return v
}
