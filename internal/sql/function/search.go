package function

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
)

// This file finds the items of one array or document in another. A call cannot be canceled, so it must not compare
// all pairs of two long lists.

// valueSet tests for values that are not distinct from those of a list.
type valueSet struct {
	few  []value.Value
	keys map[string]bool // nil for a short list
}

func newValueSet(all []value.Value) valueSet {
	const mostFew = 16
	if len(all) <= mostFew {
		return valueSet{few: all}
	}
	keys := make(map[string]bool, len(all))
	for _, v := range all {
		keys[string(value.AppendKey(nil, v))] = true
	}
	return valueSet{keys: keys}
}

func (s valueSet) has(v value.Value) bool {
	if s.keys != nil {
		return s.keys[string(value.AppendKey(nil, v))]
	}
	return slices.ContainsFunc(s.few, func(other value.Value) bool { return equal(v, other) })
}

// maxSearched limits the bytes that one containment compares. That takes about a second.
const maxSearched = 64 << 20

const errLongSearch = ArgumentError("the documents have too many objects or arrays to compare all pairs")

// containmentSearch counts the bytes that it has compared.
type containmentSearch struct{ searched int }

func containment(outer, inner int) Implementation {
	return func(a []value.Value) (value.Value, error) {
		var s containmentSearch
		var found bool
		if a[outer].Kind == value.Array && !isContainer(a[inner]) {
			found = s.hasElements(a[outer], []value.Member{{Value: a[inner]}})
		} else {
			found = s.contains(a[outer], a[inner])
		}
		if s.searched > maxSearched {
			return value.Value{}, errLongSearch
		}
		return value.Bool(found), nil
	}
}

func (s *containmentSearch) contains(whole, part value.Value) bool {
	if whole.Kind != part.Kind || !isContainer(part) {
		return equal(whole, part)
	}
	if part.Kind == value.Array {
		return s.hasElements(whole, part.Members())
	}
	sought := part.SortedMembers()
	found := map[string]value.Value{}
	for _, m := range sought {
		found[m.Name] = value.Value{}
	}
	for it := whole.Items(); it.Next(); {
		if _, isSought := found[it.Name()]; isSought {
			found[it.Name()] = it.Document()
		}
	}
	return !slices.ContainsFunc(sought, func(m value.Member) bool { return !s.contains(found[m.Name], m.Value) })
}

// hasElements reports whether each part is contained in an element of an array.
func (s *containmentSearch) hasElements(array value.Value, parts []value.Member) bool {
	var scalars, containers []value.Value
	for it := array.Items(); it.Next(); {
		if element := it.Document(); isContainer(element) {
			containers = append(containers, element)
		} else {
			scalars = append(scalars, element)
		}
	}
	set := newValueSet(scalars)
	return !slices.ContainsFunc(parts, func(part value.Member) bool {
		if !isContainer(part.Value) {
			return !set.has(part.Value)
		}
		return !s.isInAny(containers, part.Value)
	})
}

func (s *containmentSearch) isInAny(containers []value.Value, part value.Value) bool {
	for _, whole := range containers {
		if s.searched += len(whole.S) + len(part.S); s.searched > maxSearched {
			return false
		}
		if s.contains(whole, part) {
			return true
		}
	}
	return false
}

func hasNames(all bool) Implementation {
	return func(a []value.Value) (value.Value, error) {
		names := elements(a[0])
		if a[0].Kind == value.Object {
			names = nil
			for it := a[0].Items(); it.Next(); {
				names = append(names, value.String(it.Name()))
			}
		}
		set := newValueSet(names)
		for _, name := range elements(a[1]) {
			if !name.IsNull() && set.has(name) != all {
				return value.Bool(!all), nil
			}
		}
		return value.Bool(all), nil
	}
}

func hasElements(a []value.Value) (value.Value, error) {
	whole := newValueSet(elements(a[0]))
	return value.Bool(!slices.ContainsFunc(elements(a[1]), func(part value.Value) bool {
		return part.IsNull() || !whole.has(part)
	})), nil
}

func overlap(a []value.Value) (value.Value, error) {
	others := newValueSet(elements(a[1]))
	return value.Bool(slices.ContainsFunc(elements(a[0]), func(v value.Value) bool {
		return !v.IsNull() && others.has(v)
	})), nil
}
