package function

import (
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/data/value"
)

// The functions that || and - mean for jsonb.
const (
	JSONConcat = "jsonb_concat"
	JSONDelete = "jsonb_delete"
)

const errScalar = ArgumentError("a scalar has no members or elements")

func jsonEditors() []Signature {
	const sample = sampleDocument
	change := params{JSON, Array, JSON, Boolean}
	all := []Signature{
		{
			Name:    JSONConcat,
			Params:  params{JSON, JSON},
			Returns: "jsonb",
			Run:     joinDocuments,
			Syntax:  "jsonb || jsonb",
			Doc:     "Merges two objects, or joins other values as arrays",
			Example: "'[1]'::jsonb || '2'",
			Result:  "[1,2]",
		},
		{
			Name: JSONDelete, Params: params{JSON, Any}, Returns: "jsonb", Run: deleteMembers,
			Syntax:  "jsonb - text, jsonb - text[], jsonb - integer",
			Doc:     "Removes members, equal strings of an array, or the element at an index",
			Example: sample + " - 'a'", Result: "{}",
		},
		{
			Name: "#-", Aliases: []string{"jsonb_delete_path"}, Params: params{JSON, Array}, Returns: "jsonb",
			Run: func(a []value.Value) (value.Value, error) { return editPath(a[0], a[1], removeItem) },
			Doc: "Removes the value at a path", Example: sample + " #- '{a,0}'", Result: `{"a":[2]}`,
		},
		{
			Name: "jsonb_set", Params: change, Optional: 1, Returns: "jsonb", Run: setItem,
			Doc:     "Replaces the value at a path, or adds it unless the last argument is false",
			Example: "jsonb_set(" + sample + ", '{a,0}', '5')", Result: `{"a":[5,2]}`,
		},
		{
			Name: "jsonb_insert", Params: change, Optional: 1, Returns: "jsonb", Run: insertItem,
			Doc:     "Adds a member, or an element before the one at a path, or with true after it",
			Example: "jsonb_insert(" + sample + ", '{a,0}', '5')", Result: `{"a":[5,1,2]}`,
		},
		{
			Name: "jsonb_pretty", Params: params{JSON}, Returns: "text",
			Run: func(a []value.Value) (value.Value, error) { return limited(string(appendPretty(nil, a[0], "\n"))) },
			Doc: "The text, with a line for each item", Example: "length(jsonb_pretty('[1]'))", Result: "9",
		},
	}
	return append(all, both(flavor.editors)...)
}

func (f flavor) editors() []Signature {
	return []Signature{{
		Name: f.name() + "_strip_nulls", Params: params{JSON}, Returns: f.name(),
		Run:     func(a []value.Value) (value.Value, error) { return f.stripNulls(a[0]) },
		Doc:     "Removes the members that are null, at any depth",
		Example: `jsonb_strip_nulls('{"a": null, "b": [null]}')`, Result: `{"b":[null]}`,
	}}
}

func joinDocuments(a []value.Value) (value.Value, error) {
	if a[0].Kind == value.Object && a[1].Kind == value.Object {
		return asJSONB.layout().rebuilt(value.Object, append(a[0].Members(), a[1].Members()...))
	}
	var all []value.Member
	for _, v := range a {
		if v.Kind == value.Array {
			all = append(all, v.Members()...)
		} else {
			all = append(all, value.Member{Value: v})
		}
	}
	return compactLayout().rebuilt(value.Array, all)
}

// deleteMembers also subtracts numbers, as any other arithmetic takes the numbers of documents.
func deleteMembers(a []value.Value) (value.Value, error) {
	v := a[0]
	switch {
	case v.IsNumber() && a[1].IsNumber():
		return value.Arithmetic('-', v, a[1])
	case !isContainer(v):
		return value.Value{}, errScalar
	case a[1].Kind == value.Bigint && v.Kind == value.Array:
		return editPath(v, a[1], removeItem)
	case a[1].Kind != value.Text && a[1].Kind != value.Array:
		return value.Value{}, value.ErrKind
	}
	names := newValueSet(elements(a[1]))
	return compactLayout().rebuilt(v.Kind, slices.DeleteFunc(v.SortedMembers(), func(m value.Member) bool {
		key := m.Value
		if v.Kind == value.Object {
			key = value.String(m.Name)
		}
		return key.Kind == value.Text && names.has(key)
	}))
}

// place is the end of a path: an index among the items of an object or array.
type place struct {
	items    []value.Member
	index    int  // where the item is, or where it would be added
	found    bool // there is an item
	name     string
	inObject bool
}

func (p place) with(v value.Value, index int) []value.Member {
	return slices.Insert(p.items, index, value.Member{Name: p.name, Value: v})
}

// edit returns the new items of the object or array at the end of a path.
type edit func(p place) ([]value.Member, error)

func removeItem(p place) ([]value.Member, error) {
	if p.found {
		return slices.Delete(p.items, p.index, p.index+1), nil
	}
	return p.items, nil
}

func setItem(a []value.Value) (value.Value, error) {
	return editPath(a[0], a[1], func(p place) ([]value.Member, error) {
		if p.found {
			p.items[p.index].Value = a[2]
		} else if optional(a, 3, value.Bool(true)).IsTrue() {
			return p.with(a[2], p.index), nil
		}
		return p.items, nil
	})
}

func insertItem(a []value.Value) (value.Value, error) {
	return editPath(a[0], a[1], func(p place) ([]value.Member, error) {
		switch {
		case p.found && p.inObject:
			return nil, ArgumentError("the member exists; replace it with jsonb_set")
		case p.found && optional(a, 3, value.Bool(false)).IsTrue():
			return p.with(a[2], p.index+1), nil
		}
		return p.with(a[2], p.index), nil
	})
}

func editPath(v, path value.Value, change edit) (value.Value, error) {
	if !isContainer(v) {
		return value.Value{}, errScalar
	}
	return editSteps(v, elements(path), change)
}

// editSteps leaves the document as it is if a step before the last finds nothing.
func editSteps(v value.Value, steps []value.Value, change edit) (value.Value, error) {
	switch {
	case len(steps) == 0:
		return v, nil
	case steps[0].IsNull() || isContainer(steps[0]):
		return invalid("invalid path: expected names and indexes")
	case !isContainer(v):
		return v, nil
	}
	p, err := locate(v, output(steps[0]))
	switch {
	case err != nil:
	case len(steps) == 1:
		p.items, err = change(p)
	case p.found:
		p.items[p.index].Value, err = editSteps(p.items[p.index].Value, steps[1:], change)
	}
	if err != nil {
		return value.Value{}, err
	}
	return compactLayout().rebuilt(v.Kind, p.items)
}

func locate(v value.Value, step string) (place, error) {
	p := place{items: v.SortedMembers(), name: step, inObject: v.Kind == value.Object}
	if p.inObject {
		p.index = slices.IndexFunc(p.items, func(m value.Member) bool { return m.Name == step })
		p.found = p.index >= 0
		if !p.found {
			p.index = len(p.items)
		}
		return p, nil
	}
	index, err := strconv.ParseInt(step, 10, 32)
	if err != nil {
		return p, argumentErrorf("invalid path: %.20q is no index of an array", step)
	}
	length := int64(len(p.items))
	if index < 0 {
		index += length
	}
	p.found = 0 <= index && index < length
	p.index = int(min(max(index, 0), length))
	return p, nil
}

func (f flavor) stripNulls(v value.Value) (_ value.Value, err error) {
	if f.isSpelledString(v) { // PostgreSQL writes strings again, but not numbers
		return v.Normal(), nil
	}
	if !isContainer(v) {
		return v, nil
	}
	members := slices.DeleteFunc(f.members(v), func(m value.Member) bool {
		return v.Kind == value.Object && m.Value.IsJSONNull()
	})
	for i, m := range members {
		if members[i].Value, err = f.stripNulls(m.Value); err != nil {
			return value.Value{}, err
		}
	}
	return compactLayout().rebuilt(v.Kind, members)
}

// appendPretty takes the line break and indentation of the value's own line.
func appendPretty(dst []byte, v value.Value, newline string) []byte {
	if !isContainer(v) {
		return value.AppendJSONB(dst, v)
	}
	brackets := "[]"
	if v.Kind == value.Object {
		brackets = "{}"
	}
	const indentation = 4
	inner := newline + strings.Repeat(" ", indentation)
	dst = append(dst, brackets[0])
	for i, m := range v.SortedMembers() {
		if len(dst) > MaxText {
			break
		}
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = append(dst, inner...)
		if v.Kind == value.Object {
			dst = append(value.AppendDocumentString(dst, m.Name), ": "...)
		}
		dst = appendPretty(dst, m.Value, inner)
	}
	return append(append(dst, newline...), brackets[1])
}
