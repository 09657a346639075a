package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
)

// Tools send lists of thousands of keys in four forms: a IN (1, 2), (a, b) IN ((1, 2), (3, 4)), a = 1 OR a = 2, and
// a = ANY (ARRAY[1, 2]). This file finds a row's entry by its hash, so that a row does not cost the list's length.
// It changes no plan, so the runners of all releases can run a view with such a list.

const (
	// minHashedEntries is the length from which a list is hashed.
	minHashedEntries = 16
	// maxHashedEntries limits the entries in all hash tables of one list, and thereby their memory.
	maxHashedEntries = 1 << 20
)

// equality compares the first argument of = or IN with the constant argument at an index.
type equality struct {
	of    *expr
	index int
}

func (q equality) operand() *expr  { return q.of.args[0] }
func (q equality) constant() *expr { return q.of.args[q.index] }

// isFixed reports whether e is a constant, or one of the calls of a constant that comparedAsJSON leaves unfolded.
func isFixed(e *expr) bool {
	return e.op == opConst || (e.op == function.JSONOrder || e.op == "to_jsonb") && e.args[0].op == opConst
}

// equalitiesOf returns the parts of a condition such as a = 1 AND b = 2, or nil for any other condition.
func equalitiesOf(e *expr) (all []equality) {
	for i, part := range conjuncts(e) {
		// A hashed list evaluates all operands, so an earlier equality could not guard a later operand.
		if part.op != "=" || !isFixed(part.args[1]) || i > 0 && part.needsGuard() {
			return nil
		}
		all = append(all, equality{part, 1})
	}
	return all
}

// alternatives compiles the operands of OR. Many consecutive operands that compare the same expressions with
// constants become one function. The binder has turned IN with rows into such operands.
func (c compiler) alternatives(args []*expr) (all []eval) {
	if len(args) < minHashedEntries {
		return each(args, c.boolean)
	}
	entries := each(args, equalitiesOf)
	sameOperand := func(a, b equality) bool { return a.operand().equal(b.operand()) }
	for start := 0; start < len(args); {
		end := start + 1
		for end < len(args) && slices.EqualFunc(entries[start], entries[end], sameOperand) {
			end++
		}
		if entries[start] != nil && end-start >= minHashedEntries {
			all = append(all, c.hashed(entries[start:end]))
		} else {
			all = append(all, each(args[start:end], c.boolean)...)
		}
		start = end
	}
	return all
}

// longIn compiles an IN with many constants. It returns nil for any other IN.
func (c compiler) longIn(e *expr) eval {
	if len(e.args) <= minHashedEntries {
		return nil
	}
	var entries [][]equality
	rest := []*expr{e.args[0]}
	for i := 1; i < len(e.args); i++ {
		if isFixed(e.args[i]) {
			entries = append(entries, []equality{{e, i}})
		} else {
			rest = append(rest, e.args[i])
		}
	}
	switch {
	case len(entries) < minHashedEntries:
		return nil
	case len(rest) == 1:
		return c.hashed(entries)
	}
	// The entries that are not constant are still compared in turn.
	return firstDecisive(true, []eval{c.hashed(entries), c.in(e.with(rest))})
}

// hashedList finds whether the values of some operands equal all constants of any entry.
//
// A field without a type may be a number in one row and text in the next, and compiler.coerce converts the constants
// to suit it. So the list builds its hash tables for each combination of kinds when a row first has that combination.
type hashedList struct {
	compiler
	entries   [][]equality // each has one equality for each operand
	constants []value.Row  // of the entries
	groups    map[string][]*entryGroup
	buf       []byte
}

// entryGroup has the entries that are compared with a row in the same way.
type entryGroup struct {
	example int // an entry
	// fields are the operands that can be compared. Each of the other equalities is NULL or false, so an entry that
	// matches in these fields can at most make the result NULL.
	fields []int
	byKey  map[string]int
}

func (c compiler) hashed(entries [][]equality) eval {
	l := &hashedList{compiler: c, entries: entries, groups: map[string][]*entryGroup{}}
	l.constants = each(entries, func(entry []equality) value.Row {
		return each(entry, func(q equality) value.Value { return c.compile(q.constant())(nil) })
	})
	operands := c.all(each(entries[0], equality.operand))
	values := make(value.Row, len(operands))
	return func(row value.Row) value.Value {
		for i, operand := range operands {
			values[i] = operand(row)
		}
		return l.contains(values)
	}
}

func (l *hashedList) contains(values value.Row) value.Value {
	groups := l.groupsFor(values)
	// Rows have had so many combinations of kinds that no further tables are built.
	if groups == nil {
		return l.search(values)
	}
	result := value.Bool(false)
	for _, g := range groups {
		l.buf = l.buf[:0]
		for _, field := range g.fields {
			v, _ := l.coerced(g.example, field, values[field])
			l.buf = value.AppendKey(l.buf, v)
		}
		entry, found := g.byKey[string(l.buf)]
		// Only a match in all fields is true.
		if found && len(g.fields) == len(values) {
			return value.Bool(true)
		}
		if found {
			if v := l.matches(entry, values); v.IsNull() { // with a warning if the kinds differ
				result = v
			}
		}
	}
	return result
}

// search is contains without hash tables.
func (l *hashedList) search(values value.Row) value.Value {
	result := value.Bool(false)
	for entry := 0; entry < len(l.entries) && !result.IsTrue(); entry++ {
		if v := l.matches(entry, values); v != value.Bool(false) {
			result = v
		}
	}
	return result
}

// matches returns the AND of an entry's equalities.
func (l *hashedList) matches(entry int, values value.Row) value.Value {
	result := value.Bool(true)
	for field, q := range l.entries[entry] {
		order, ok := l.compare(q.of, q.index, values[field], l.constants[entry][field])
		if !ok {
			result = value.Value{}
		} else if order != 0 {
			return value.Bool(false)
		}
	}
	return result
}

// coerced returns an operand's value and an entry's constant as compiler.compare orders them.
func (l *hashedList) coerced(entry, field int, v value.Value) (operand, constant value.Value) {
	constant = l.constants[entry][field]
	if v.Kind == constant.Kind || v.IsNull() || constant.IsNull() {
		return v, constant
	}
	q := l.entries[entry][field]
	if q.of.untyped != nil {
		operand, constant, _ = q.of.untyped.operands(v, constant) // after an error, their classes still differ
		return operand, constant
	}
	return l.coerce(q.operand(), v, constant), l.coerce(q.constant(), constant, v)
}

// appendKinds appends the properties of values by which a comparison converts them: a byte for the kind of each value,
// and then a byte for the form of each.
func appendKinds(dst []byte, values value.Row) []byte {
	const approximate = 0x80
	for _, v := range values {
		kind := byte(v.Kind)
		if isApproximate(v) {
			kind |= approximate
		}
		dst = append(dst, kind)
	}
	for _, v := range values {
		dst = append(dst, byte(keyFormOf(v)))
	}
	return dst
}

// groupsFor returns the hash tables for values of these kinds, or nil if they would exceed maxHashedEntries.
func (l *hashedList) groupsFor(values value.Row) []*entryGroup {
	l.buf = appendKinds(l.buf[:0], values)
	for field, v := range values { // only the attempt shows whether text that looks like a time is one
		operand, _ := l.coerced(0, field, v)
		l.buf = append(l.buf, byte(operand.Kind))
	}
	groups := l.groups[string(l.buf)]
	if groups == nil && (len(l.groups)+1)*len(l.entries) <= maxHashedEntries {
		groups = l.group(values)
		l.groups[string(l.buf)] = groups
	}
	return groups
}

func (l *hashedList) group(values value.Row) (groups []*entryGroup) {
	const incomparable = 0x40
	byKinds := map[string]*entryGroup{}
	var kinds, key []byte
	var fields []int
	for entry, constants := range l.constants {
		kinds = appendKinds(kinds[:0], constants)
		key = key[:0]
		fields = fields[:0]
		for field, v := range values {
			operand, constant := l.coerced(entry, field, v)
			// The result of this equality is the same for all such rows, so the field is left out of the hash key.
			if operand.IsNull() || operand.Class() != constant.Class() {
				kinds[field] |= incomparable
				continue
			}
			fields = append(fields, field)
			key = value.AppendKey(key, constant)
		}
		g := byKinds[string(kinds)]
		if g == nil {
			g = &entryGroup{example: entry, fields: slices.Clone(fields), byKey: map[string]int{}}
			byKinds[string(kinds)] = g
			groups = append(groups, g)
		}
		// An entry without NULL is preferred, because comparing it gives the warning of different kinds.
		if _, has := g.byKey[string(key)]; !has || !slices.ContainsFunc(constants, value.Value.IsNull) {
			g.byKey[string(key)] = entry
		}
	}
	return groups
}

// longAny compiles = ANY or <> ALL of a long constant array. It returns nil for any other call of function.Quantified.
func (c compiler) longAny(e *expr) eval {
	array := e.args[1].val
	op := e.args[2].val
	all := e.args[3].val
	if !function.IsMembership(op.S, all.IsTrue()) || array.Kind != value.Array || array.Len() < minHashedEntries {
		return nil
	}
	operand := c.compile(e.args[0])
	set := function.NewElementSet(array)
	return func(row value.Row) value.Value {
		v := operand(row)
		found, err := set.Has(v)
		switch {
		case err != nil:
			return c.problems.report(e, err, becomesNull, v, array, op, all)
		case found.IsNull():
			return found
		}
		// x <> ALL (…) is the negation of x = ANY (…).
		return value.Bool(found.IsTrue() != all.IsTrue())
	}
}
