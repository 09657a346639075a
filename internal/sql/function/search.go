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
type containmentSearch struct {
	searched int
	parts    map[string][]value.Member // see membersOf
}

func containment(outer, inner int) Implementation {
	s := containmentSearch{parts: map[string][]value.Member{}}
	return func(a []value.Value) (value.Value, error) {
		s.searched = 0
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
		return s.hasElements(whole, s.membersOf(part))
	}
	sought := s.membersOf(part)
	const usualMembers = 4 // so many need no allocation
	found := append(make([]value.Value, 0, usualMembers), make([]value.Value, len(sought))...)
	for it := whole.Items(); it.Next(); {
		if i, isSought := slices.BinarySearchFunc(sought, value.Member{Name: it.Name()}, value.CompareNames); isSought {
			found[i] = it.Document()
		}
	}
	for i, m := range sought {
		if !s.contains(found[i], m.Value) {
			return false
		}
	}
	return true
}

// membersOf returns the sorted members of a part. The part is usually a constant, so it remembers the first few.
func (s *containmentSearch) membersOf(part value.Value) []value.Member {
	const (
		mostParts = 64
		longest   = 1 << 10
	)
	members, known := s.parts[part.S]
	switch {
	case known:
	case len(s.parts) < mostParts && len(part.S) <= longest:
		part = part.Clone()
		members = part.SortedMembers()
		s.parts[part.S] = members
	default:
		members = part.SortedMembers()
	}
	return members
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
