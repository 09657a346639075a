package sql

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/text/rawjson"
)

// Arrays and objects are text, so each function that looks into one reads it. This file keeps a query from reading the
// same text again and again, in two ways:
//
//   - In sum(i.price * i.quantity), one pass over the object i finds both members. It also follows whole paths, such as
//     j->'a'->'b'->>'c', whose inner objects would otherwise be read once for each level.
//   - In FROM orders o, unnest(o.items) i, the rows of an order repeat o.items. cardinality(o.items) remembers its last
//     arguments and its result, so it counts once for each order. Equal calls in several expressions share that memory.
//
// Both recognize their last input by comparing strings, which takes no time if they share their memory. Neither changes
// the plan, so they also serve stored plans.

// sharedWork is what the compiled expressions of one run have in common. A nil *sharedWork shares nothing.
type sharedWork struct {
	objects map[*column][]*objectReader // by the first column in their expressions
	calls   map[callKey]*lastCall
}

func firstColumn(e *expr) *column {
	if found := e.find(func(e *expr) bool { return e.col != nil }); found != nil {
		return found.col
	}
	return nil
}

// objectReader finds all members that a query selects from the value of an expression.
type objectReader struct {
	*rawjson.Selector
	of   *expr
	text string // the last object that was read, or ""
}

func (s *sharedWork) readerOf(e *expr) *objectReader {
	if s == nil {
		s = new(sharedWork)
	}
	key := firstColumn(e)
	if i := slices.IndexFunc(s.objects[key], func(r *objectReader) bool { return r.of.equal(e) }); i >= 0 {
		return s.objects[key][i]
	}
	if s.objects == nil {
		s.objects = map[*column][]*objectReader{}
	}
	r := &objectReader{Selector: rawjson.NewSelector(), of: e}
	s.objects[key] = append(s.objects[key], r)
	return r
}

// read reports whether v is an object whose members the reader has found.
func (r *objectReader) read(v value.Value) bool {
	if v.Kind != value.Object {
		return false
	}
	if v.S != r.text && !r.Read(v.S, true) {
		r.text = ""
		return false
	}
	r.text = v.S
	return true
}

func memberPathOf(e *expr) (function.MemberPath, bool) {
	if len(e.args) < 2 || slices.ContainsFunc(e.args[1:], func(a *expr) bool { return a.op != opConst }) {
		return function.MemberPath{}, false
	}
	return function.MemberPathOf(e.op, each(e.args[1:], func(a *expr) value.Value { return a.val }))
}

// members compiles one or more nested calls that select members by constant names. It returns nil for any other
// expression.
func (c compiler) members(e *expr) eval {
	var calls []*expr
	var paths []function.MemberPath
	base := e
	for ; ; base = base.args[0] {
		p, ok := memberPathOf(base)
		if !ok || p.IsText && base != e {
			break
		}
		calls = append(calls, base)
		paths = append(paths, p)
	}
	if len(calls) == 0 {
		return nil
	}

	m := &memberAccess{object: c.compile(base), reader: c.shared.readerOf(base), read: paths[0].Read, furthest: -1}
	m.general = func(value.Row) value.Value { return m.current }
	id := rawjson.Root
	for i, call := range slices.Backward(calls) {
		m.general = c.callWith(call, slices.Concat([]eval{m.general}, c.all(call.args[1:])), nil)
		for _, name := range paths[i].Names {
			id = m.reader.Add(id, name, paths[i].AnyCase)
			m.ids = append(m.ids, id)
		}
	}
	m.reader.text = "" // its last result lacks the new paths
	return func(row value.Row) value.Value { return c.problems.limitBuilt(e, m.eval(row)) }
}

// memberAccess selects the member at a path from the value of an expression.
type memberAccess struct {
	object eval
	reader *objectReader
	ids    []int // in reader, of the path up to each of its names
	read   func(raw string) value.Value

	// general makes the calls one by one on current, the value of object. It defines the results, and also notes which
	// members exist, for the warning of problems.watch.
	general eval
	current value.Value
	// furthest is how far any object has had the path: 2 for each name, and 1 if an object followed that lacks the next.
	furthest int
}

func (m *memberAccess) eval(row value.Row) value.Value {
	v := m.object(row)
	if !m.reader.read(v) {
		return m.evalGeneral(v)
	}
	raw := v.S
	names := len(m.ids)
	for ; names > 0; names-- {
		if found := m.reader.Found(m.ids[names-1]); found.Exists() {
			raw = found.Raw(v.S)
			break
		}
	}
	reached := 2 * names
	if names < len(m.ids) && (names == 0 || raw[0] == '{') {
		reached++
	}
	switch {
	case reached > m.furthest: // only such an object can change a warning
		m.furthest = reached
		return m.evalGeneral(v)
	case names == len(m.ids):
		return m.read(raw)
	case strings.HasPrefix(raw, value.TaggedDocument): // it may be an object, into which the reader does not look
		return m.evalGeneral(v)
	}
	return value.Value{}
}

func (m *memberAccess) evalGeneral(v value.Value) value.Value {
	m.current = v
	return m.general(nil)
}

// leastRemembered is the bytes of text in the arguments from which a call is remembered.
const leastRemembered = 32

// callKey identifies the calls that share a lastCall. Its first two fields make that correct, because functions have no
// side effects. The others keep calls apart that would rarely have equal arguments.
type callKey struct {
	op       string
	integers integerRange
	column   *column
	size     int
	last     value.Value // the last argument, if it is a constant
}

// lastCall has the arguments of the last call with long arguments and, unless that has failed, its result.
type lastCall struct {
	args      []value.Value
	result    value.Value
	succeeded bool
}

func (s *sharedWork) lastCallOf(e *expr) *lastCall {
	if s == nil || len(e.args) == 0 {
		return new(lastCall)
	}
	key := callKey{e.op, rangeOf(e.typ), firstColumn(e), e.size, e.args[len(e.args)-1].val}
	if s.calls == nil {
		s.calls = map[callKey]*lastCall{}
	}
	if s.calls[key] == nil {
		s.calls[key] = new(lastCall)
	}
	return s.calls[key]
}

// repeats reports whether the last call has succeeded with these arguments. Otherwise it starts a new call.
func (l *lastCall) repeats(args ...value.Value) bool {
	same := l.succeeded && slices.Equal(l.args, args)
	l.args = append(l.args[:0], args...) // even if they are equal, so that the next comparison finds the same memory
	l.succeeded = same
	return same
}

func (l *lastCall) succeed(result value.Value) {
	l.result = result
	l.succeeded = true
}
