package function

import (
	"bytes"
	"slices"
	"strconv"

	"ottla.dev/ottla/internal/data/value"
)

func jsonFunctions() []Signature {
	const sample = `'{"a": [1, 2]}'::jsonb`
	pair := params{JSON, Any}
	return []Signature{
		{Name: ".", Params: params{Any, Text}, Run: member(false)}, // by an unquoted name
		{Name: `."`, Params: params{Any, Text}, Run: member(true)},
		{Name: "::json", Params: params{Any}, Returns: "json", Run: castToJSON},
		{
			Name: "->", Params: pair, Returns: "jsonb", Run: subscript("->"),
			Doc: "A member, or an element from 0 or from the end", Example: sample + "->'a'", Result: "[1,2]",
		},
		{
			Name: "->>", Params: pair, Returns: "text", Run: subscript("->>"),
			Doc: "The same as text", Example: sample + "->'a'->>-1", Result: "2",
		},
		{
			Name: "#>", Params: params{JSON, Array}, Returns: "jsonb", Run: atPath(false, elements),
			Doc: "The value at a path", Example: sample + " #> '{a,0}'", Result: "1",
		},
		{
			Name: "#>>", Params: params{JSON, Array}, Returns: "text", Run: atPath(true, elements),
			Doc: "The same as text", Example: sample + " #>> '{a,0}'", Result: "1",
		},
		{
			Name: "json_extract_path", Aliases: []string{"jsonb_extract_path"}, Params: params{JSON, Text},
			Variadic: true, Returns: "jsonb", Run: atPath(false, nil),
			Doc: "The value at a path", Example: "jsonb_extract_path(" + sample + ", 'a', '1')", Result: "2",
		},
		{
			Name: "json_extract_path_text", Aliases: []string{"jsonb_extract_path_text"}, Params: params{JSON, Text},
			Variadic: true, Returns: "text", Run: atPath(true, nil),
			Doc: "The same as text", Example: "jsonb_extract_path_text(" + sample + ", 'a', '1')", Result: "2",
		},
		{
			Name: "@>", Params: params{JSON, JSON}, Returns: "boolean", Run: containment(0, 1),
			Doc:     "Whether the first has all members or elements of the second; also for arrays",
			Example: sample + ` @> '{"a": [2]}'`, Result: "true",
		},
		{
			Name: "<@", Params: params{JSON, JSON}, Returns: "boolean", Run: containment(1, 0),
			Doc: "The reverse", Example: "ARRAY[1] <@ ARRAY[1, 2]", Result: "true",
		},
		{
			Name: "?", Params: params{JSON, Text}, Returns: "boolean", Run: hasNames(false),
			Doc: "Whether it has a member, or an element that is this text", Example: sample + " ? 'a'", Result: "true",
		},
		{
			Name: "?|", Params: params{JSON, Array}, Returns: "boolean", Run: hasNames(false),
			Doc: "The same for any of several", Example: sample + " ?| ARRAY['a', 'b']", Result: "true",
		},
		{
			Name: "?&", Params: params{JSON, Array}, Returns: "boolean", Run: hasNames(true),
			Doc: "The same for all", Example: sample + " ?& ARRAY['a', 'b']", Result: "false",
		},
		{
			Name: "json_build_object", Aliases: []string{"jsonb_build_object"}, Params: params{Any}, Optional: 1,
			Variadic: true, Returns: "jsonb", TakesNull: true, Run: buildObject,
			Doc:     "An object of alternating names and values",
			Example: "json_build_object('a', 1, 'b', NULL)", Result: `{"a":1,"b":null}`,
		},
		{
			Name: "json_object", Aliases: []string{"jsonb_object"}, Params: params{Array, Array}, Optional: 1,
			Returns: "jsonb", Run: objectOfArrays,
			Doc:     "An object of alternating names and values, or of an array of names and an array of values",
			Example: "json_object(ARRAY['a', 'x', 'b', 'y'])", Result: `{"a":"x","b":"y"}`,
		},
		{
			Name: "json_build_array", Aliases: []string{"jsonb_build_array"}, Params: params{Any}, Optional: 1,
			Variadic: true, Returns: "jsonb", TakesNull: true, Run: makeArray,
			Doc: "An array of any kinds", Example: "json_build_array(1, 'a')", Result: `[1,"a"]`,
		},
		{
			Name: "to_json", Aliases: []string{"to_jsonb"}, Params: params{Any}, Returns: "jsonb", Run: identity,
			Doc: "The value as JSON", Example: "to_json(ARRAY[1])", Result: "[1]",
		},
		{
			Name: "json_typeof", Aliases: []string{"jsonb_typeof"}, Params: params{JSON}, Returns: "text", Run: typeOf,
			Doc:     "`object`, `array`, `string`, `number` or `boolean`; JSON's null is NULL",
			Example: "jsonb_typeof(" + sample + ")", Result: "object",
		},
		{
			Name: "json_array_length", Aliases: []string{"jsonb_array_length"}, Params: params{JSON},
			Returns: "integer", Run: jsonLength,
			Doc: "The number of elements", Example: "jsonb_array_length(" + sample + "->'a')", Result: "2",
		},
	}
}

func member(exact bool) Implementation {
	return func(a []value.Value) (value.Value, error) {
		v, _ := a[0].Member(a[1].S, exact)
		return v, nil
	}
}

func castToJSON(a []value.Value) (value.Value, error) {
	if a[0].Kind != value.Text {
		return a[0], nil
	}
	return checked(value.ParseJSON(a[0].S))
}

// subscript implements ->, ->> and []. As in PostgreSQL, [] counts from 1, and the arrows count from 0 or, with a
// negative index, from the end. The result is NULL, without a warning, if there is no such member or element.
func subscript(op string) Implementation {
	return func(a []value.Value) (v value.Value, err error) {
		if a[1].Kind == value.Text {
			v, _ = a[0].Member(a[1].S, true)
			return textIf(op == "->>", v)
		}
		index, ok := Integer.Convert(a[1])
		switch {
		case !ok:
			return v, value.ErrKind
		case op == "[]":
			return a[0].Element(max(index.N, 0) - 1), nil
		}
		return textIf(op == "->>", elementFromEitherEnd(a[0], index.N))
	}
}

func elementFromEitherEnd(v value.Value, index int64) value.Value {
	if index < 0 && v.Kind == value.Array {
		index += v.Len()
	}
	return v.Element(index)
}

func textIf(asText bool, v value.Value) (value.Value, error) {
	if !asText || v.IsNull() {
		return v, nil
	}
	return checked(value.Cast(v, value.Text))
}

// atPath follows the path in the further arguments, or that which pathOf finds in the second.
func atPath(asText bool, pathOf func(value.Value) []value.Value) Implementation {
	return func(a []value.Value) (value.Value, error) {
		v := a[0]
		path := a[1:]
		if pathOf != nil {
			path = pathOf(a[1])
		}
		for _, step := range path {
			name := output(step)
			if index, err := strconv.ParseInt(name, 10, 64); err == nil && v.Kind == value.Array {
				v = elementFromEitherEnd(v, index)
			} else {
				v, _ = v.Member(name, true)
			}
		}
		return textIf(asText, v)
	}
}

func containment(outer, inner int) Implementation {
	return func(a []value.Value) (value.Value, error) {
		part := a[inner]
		if a[outer].Kind == value.Array && part.Kind != value.Array && part.Kind != value.Object {
			return value.Bool(hasElement(a[outer], part)), nil
		}
		return value.Bool(contains(a[outer], part)), nil
	}
}

func hasElement(array, part value.Value) bool {
	return slices.ContainsFunc(elements(array), func(v value.Value) bool { return contains(v, part) })
}

func contains(whole, part value.Value) bool {
	if whole.Kind != part.Kind || part.Kind != value.Array && part.Kind != value.Object {
		return equal(whole, part)
	}
	for it := part.Items(); it.Next(); {
		if part.Kind == value.Array {
			if !hasElement(whole, it.Value()) {
				return false
			}
		} else if v, found := whole.Member(it.Name(), true); !found || !contains(v, it.Value()) {
			return false
		}
	}
	return true
}

func hasNames(all bool) Implementation {
	return func(a []value.Value) (value.Value, error) {
		for _, name := range elements(a[1]) {
			if name.IsNull() {
				continue
			}
			_, found := a[0].Member(name.S, true)
			found = found || slices.ContainsFunc(elements(a[0]), func(v value.Value) bool { return equal(v, name) })
			if found != all {
				return value.Bool(found), nil
			}
		}
		return value.Bool(all), nil
	}
}

// objectBuilder builds an object. A later member replaces an earlier one of the same name.
type objectBuilder struct {
	members [][]byte
	places  map[string]int
	size    int
	err     error
}

// add reports false after an error.
func (b *objectBuilder) add(name, v value.Value) bool {
	if name.IsNull() || name.Kind == value.Array || name.Kind == value.Object {
		b.err = ArgumentError("invalid name of a member: expected a scalar that is not NULL")
		return false
	}
	name, _ = value.Cast(name, value.Text)
	if b.places == nil {
		b.places = map[string]int{}
	}
	place, found := b.places[name.S]
	if !found {
		place = len(b.members)
		b.places[name.S] = place
		b.members = append(b.members, nil)
	}
	text := value.AppendTyped(append(value.AppendQuoted(nil, name.S), ':'), v)
	b.size += len(text) - len(b.members[place])
	b.members[place] = text
	if b.size > MaxText {
		b.err = value.ErrOverflow
	}
	return b.err == nil
}

func (b *objectBuilder) object() (value.Value, error) {
	if b.err != nil {
		return value.Value{}, b.err
	}
	return container("{" + string(bytes.Join(b.members, []byte{','})) + "}")
}

func buildObject(a []value.Value) (value.Value, error) {
	if len(a)%2 != 0 {
		return invalid("odd number of arguments: expected names and values")
	}
	var b objectBuilder
	for pair := range slices.Chunk(a, 2) {
		if !b.add(pair[0], pair[1]) {
			break
		}
	}
	return b.object()
}

func objectOfArrays(a []value.Value) (value.Value, error) {
	if len(a) == 1 {
		return buildObject(elements(a[0]))
	}
	names := elements(a[0])
	values := elements(a[1])
	if len(names) != len(values) {
		return invalid("the arrays of names and values differ in length")
	}
	var pairs []value.Value
	for i, name := range names {
		pairs = append(pairs, name, values[i])
	}
	return buildObject(pairs)
}

func mergeObjects(a []value.Value) (value.Value, error) {
	var b objectBuilder
	for _, object := range a {
		for it := object.Items(); it.Next(); {
			b.add(value.String(it.Name()), it.Value())
		}
	}
	return b.object()
}

func typeOf(a []value.Value) (value.Value, error) {
	switch v := a[0]; {
	case v.IsNumber():
		return value.String("number"), nil
	case v.Kind == value.Array, v.Kind == value.Object, v.Kind == value.Boolean:
		return value.String(v.Kind.String()), nil
	}
	return value.String("string"), nil
}

func jsonLength(a []value.Value) (value.Value, error) {
	if a[0].Kind != value.Array {
		return value.Value{}, value.ErrKind
	}
	return cardinality(a)
}
