// Package jsonpath evaluates JSONPath expressions on the structs, maps and arrays of a record.
//
// It has the dialect of Jayway's Java library, which Confluent's transforms use. Libraries for
// RFC 9535 give other results: here a filter on an object tests the object itself and not its
// members, and the number 1 equals the string "1". Compile rejects what is not supported: slices,
// unions, object literals, and functions other than length. A Path is safe for concurrent use.
//
// To run the main tests of this package:
//
//	go test ./connect/internal/jsonpath ./connect/transform
package jsonpath

import (
	"errors"
	"fmt"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/reshape"
)

// ErrMissing means that a value lacks a field or an element that the path names.
var ErrMissing = errors.New("a field of the path is missing or null")

// Path is a compiled expression.
type Path struct {
	steps    []step
	relative bool // it starts at the value that a filter tests, and not at the root
}

type stepKind int8

const (
	memberStep stepKind = iota
	indexStep
	lengthStep
	// The following steps can select any number of values.
	wildcardStep
	descendantStep
	filterStep
)

type step struct {
	kind  stepKind
	name  string
	index int // negative from the end
	test  condition
}

// Definite reports whether the path selects at most one value.
func (p *Path) Definite() bool {
	for _, s := range p.steps {
		if s.kind >= wildcardStep {
			return false
		}
	}
	return true
}

// Read returns the value that a definite path selects, and for any other path a []any of the values.
func (p *Path) Read(root any) (any, error) { return p.read(root, root) }

func (p *Path) read(current, root any) (any, error) {
	if !p.relative {
		current = root
	}
	for i, s := range p.steps {
		if s.kind >= wildcardStep {
			return selectAll(p.steps[i:], current, root)
		}
		var found bool
		if current, found = s.selectOne(current); !found {
			return nil, ErrMissing
		}
	}
	return current, nil
}

// selectAll applies steps of which the first can select several values. From there on, a missing
// field selects nothing and is no error.
func selectAll(steps []step, start, root any) (any, error) {
	if _, isArray := start.([]any); steps[0].kind == filterStep && !isArray && !isObject(start) {
		if start == nil {
			return nil, ErrMissing
		}
		return nil, fmt.Errorf("a filter needs a struct, a map or an array, but found %s", convert.Describe(start))
	}
	values := []any{start}
	for _, s := range steps {
		selected := []any{}
		for _, v := range values {
			selected = s.appendSelected(selected, v, root)
		}
		values = selected
	}
	return values, nil
}

func (s step) selectOne(v any) (_ any, found bool) {
	switch s.kind {
	case indexStep:
		array, _ := v.([]any)
		i := s.index
		if i < 0 {
			i += len(array)
		}
		if i < 0 || i >= len(array) {
			return nil, false
		}
		return array[i], true
	case lengthStep:
		if _, isArray := v.([]any); !isArray && !isObject(v) {
			return nil, true
		}
		return int64(len(children(v))), true
	}
	return Member(v, s.name)
}

func (s step) appendSelected(dst []any, v, root any) []any {
	switch s.kind {
	case wildcardStep:
		return append(dst, children(v)...)
	case descendantStep:
		if member, found := Member(v, s.name); found {
			dst = append(dst, member)
		}
		for _, child := range children(v) {
			dst = s.appendSelected(dst, child, root)
		}
	case filterStep:
		candidates, _ := v.([]any)
		if isObject(v) {
			candidates = []any{v}
		}
		for _, candidate := range candidates {
			if s.test(candidate, root) {
				dst = append(dst, candidate)
			}
		}
	default:
		if selected, found := s.selectOne(v); found {
			dst = append(dst, selected)
		}
	}
	return dst
}

// Member returns a field of a struct or an entry of a map.
func Member(v any, name string) (_ any, found bool) {
	switch v := v.(type) {
	case *connect.Struct:
		if i := v.Schema.Index(name); i >= 0 {
			return reshape.Field(v, i, false), true
		}
	case connect.Map:
		return v.Get(name)
	}
	return nil, false
}

func isObject(v any) bool {
	switch v.(type) {
	case *connect.Struct, connect.Map:
		return true
	}
	return false
}

// children returns the elements of an array, or the values of a struct or a map.
func children(v any) (values []any) {
	switch v := v.(type) {
	case []any:
		return v
	case *connect.Struct:
		for i := range v.Values {
			values = append(values, reshape.Field(v, i, false))
		}
	case connect.Map:
		for _, e := range v {
			values = append(values, e.Value)
		}
	}
	return values
}
