package function

import (
	"bytes"
	"slices"
	"strconv"

	"ottla.dev/ottla/internal/data/value"
)

// This file has the functions whose results have changed since a release. A stored plan keeps the old ones, because
// a view must compute the same row again to retract it. In them, JSON's null is NULL, and json is jsonb.

func releasedFunctions() []Signature {
	all := []Signature{
		{Name: "->", Params: params{JSON, Any}, Run: subscript("->")},
		{Name: "->>", Params: params{JSON, Any}, Run: subscript("->>")},
		{Name: "#>", Params: params{JSON, Array}, Run: atPath(false, elements)},
		{Name: "#>>", Params: params{JSON, Array}, Run: atPath(true, elements)},
		{Name: "to_char", Params: params{Number, Setting}, New: numberToCharWithAllDigits},
		{Name: "to_char", Params: params{Moment, Setting}, New: toChar},
		{Name: "to_char", Params: params{Clock, Setting}, New: toChar},
		{Name: "to_timestamp", Params: params{Number}, Run: fromEpochSeconds},
		{Name: "to_timestamp", Params: params{Text, Setting}, New: parsing(value.Timestamp)},
		{Name: "to_date", Params: params{Text, Setting}, New: parsing(value.Date)},
		{
			Name: "string_to_array", Params: params{Text, Text},
			Run: func(a []value.Value) (value.Value, error) { return textArray(splitText(a[0].S, a[1].S)) },
		},
	}
	for _, prefix := range []string{"json", "jsonb"} {
		list := Signature{Params: params{Any}, Optional: 1, Variadic: true, TakesNull: true}
		path := Signature{Params: params{JSON, Text}, Variadic: true}
		all = append(all,
			Signature{Name: prefix + "_agg", Params: params{Any}, TakesNull: true, fold: newList(joinedArray)},
			Signature{
				Name: prefix + "_object_agg", Params: params{Any, Any}, TakesNull: true, fold: newList(joinedObject),
			},
			path.as(prefix+"_extract_path", atPath(false, nil)),
			path.as(prefix+"_extract_path_text", atPath(true, nil)),
			list.as(prefix+"_build_object", buildObject),
			list.as(prefix+"_build_array", makeArray),
			Signature{Name: prefix + "_object", Params: params{Array, Array}, Optional: 1, Run: objectOfArrays},
		)
	}
	for i := range all {
		all[i].Name += releasedSuffix
	}
	return all
}

// unspelledFunctions returns the functions that extract a value from json, as the stored plans without spelledSuffix
// compute them.
func unspelledFunctions() []Signature {
	const f = asUnspelled
	all := slices.Concat(f.operators(), f.pathFunctions(), f.sets(), f.editors())
	all = slices.DeleteFunc(all, func(s Signature) bool {
		return s.Name == "json_object_keys" || slices.Contains(s.Columns, RecordColumn)
	})
	for i := range all {
		all[i].Name += unspelledSuffix
	}
	return all
}

func (s Signature) as(name string, run Implementation) Signature {
	s.Name = name
	s.Run = run
	return s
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

func castToJSON(a []value.Value) (value.Value, error) {
	if a[0].Kind != value.Text {
		return a[0], nil
	}
	return checked(value.ParseJSON(a[0].S))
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
	return inPairs(elements(a[0]), elements(a[1]), buildObject)
}

func joinedObject(rows rowSource) (value.Value, error) {
	var b objectBuilder
	for args := range rows {
		if !b.add(args[0], args[1]) {
			break
		}
	}
	return b.object()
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
		b.err = ErrTooLarge
	}
	return b.err == nil
}

func (b *objectBuilder) object() (value.Value, error) {
	if b.err != nil {
		return value.Value{}, b.err
	}
	return Container("{" + string(bytes.Join(b.members, []byte{','})) + "}")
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
