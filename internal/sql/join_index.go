package sql

import (
	"math"
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/sql/function"
)

// This file keeps a join of a query that ends from comparing every pair of rows when its condition is no plain
// equality. For
//
//	ON s.email = c.email OR s.ip BETWEEN c.first_ip AND c.last_ip
//
// it finds two lookups, one for each branch, and computes an engine.Span for each row and lookup. The operator pairs
// only rows whose spans overlap, and still tests the whole condition. So a lookup may find too many rows, but never too
// few: wherever a comparison could convert a value, warn or fail, the rows get different classes, and are compared.

// joinLookup is what a conjunction requires of a pair of rows. Operands are indexed by their sides.
type joinLookup struct {
	equalities []joinEquality // those with arrays come last, and only the last one is used
	// bounds[side] is an inequality whose lower operand is on that side. Its operands are nil if there is none.
	bounds [2][2]*expr
	// distance is set if bounds[left] stands for abs(a - b) <= distance, and not for an inequality.
	distance *expr
	filters  [2][]*expr // the conditions on one side
	unused   int        // the number of the conditions that are neither filters nor inequalities in bounds
}

type joinEquality struct {
	operands [2]*expr
	arrays   [2]bool // the operand is an array, of which any element may be equal
	nullSafe bool    // NULL equals NULL
	// loose is set if nullSafe is, and 5 equals "5". Their spans are then equal, but so are those of "5" and "05".
	loose *reading
}

func (e joinEquality) hasArray() bool { return e.arrays != [2]bool{} }

func (l joinLookup) hasBound(side int) bool { return l.bounds[side][left] != nil }

func (l joinLookup) hasArrayOn(side int) bool {
	return slices.ContainsFunc(l.equalities, func(e joinEquality) bool { return e.arrays[side] })
}

// isNarrow reports whether a lookup limits the partners from both ends.
func (l joinLookup) isNarrow() bool {
	return len(l.equalities) > 0 || l.distance != nil || l.hasBound(left) && l.hasBound(right)
}

func (l joinLookup) compares() bool { return l.isNarrow() || l.hasBound(left) || l.hasBound(right) }

func areNarrow(lookups []joinLookup) bool {
	return lookups != nil && !slices.ContainsFunc(lookups, func(l joinLookup) bool { return !l.isNarrow() })
}

// hasIndex reports whether each pair that the join compares is found by a comparison of its rows.
func (j *join) hasIndex() bool {
	lookups := j.lookupsFor(j.conds)
	return lookups != nil && !slices.ContainsFunc(lookups, func(l joinLookup) bool { return !l.compares() })
}

// maxLookups limits the spans of a row, apart from those of arrays.
const maxLookups = 32

// lookupsFor returns lookups of which one finds each pair that meets the conditions, or nil if it knows none.
func (j *join) lookupsFor(conds []*expr) []joinLookup {
	l := j.lookupFor(conds)
	var best []joinLookup
	if l.compares() || len(l.filters[left])+len(l.filters[right]) > 0 {
		best = []joinLookup{l}
	}
	for _, e := range conds {
		if len(l.equalities) > 0 || j.on(left)(e) || j.on(right)(e) {
			continue
		}
		branches := j.lookupsForAny(alternativesOf(e))
		if areNarrow(branches) {
			return branches
		}
		if branches != nil && !l.compares() {
			best = branches
		}
	}
	return best
}

// alternativesOf returns the branches of OR, or the equalities that IN stands for. It returns nil for other conditions.
func alternativesOf(e *expr) []*expr {
	switch e.op {
	case "or":
		return disjuncts(e)
	case "in":
		return each(e.args[1:], func(entry *expr) *expr { return apply("=", e.span, e.args[0], entry) })
	}
	return nil
}

func (j *join) lookupsForAny(branches []*expr) (all []joinLookup) {
	for _, branch := range branches {
		lookups := j.lookupsFor(conjuncts(branch))
		if lookups == nil || len(all)+len(lookups) > maxLookups {
			return nil
		}
		all = append(all, lookups...)
	}
	return all
}

// lookupFor returns the lookup of a conjunction, which ignores its ORs.
func (j *join) lookupFor(conds []*expr) (l joinLookup) {
	var bounds [2][][2]*expr
	var ofArrays []joinEquality
	for _, e := range conds {
		if side, ok := j.sideOf(e); ok {
			l.filters[side] = append(l.filters[side], e)
			continue
		}
		l.unused++
		if equality, ok := j.equalityOf(e); ok && equality.hasArray() {
			ofArrays = []joinEquality{equality}
		} else if ok {
			l.equalities = append(l.equalities, equality)
		} else if operands, lower, ok := j.inequalityOf(e); ok {
			bounds[lower] = append(bounds[lower], operands)
		}
	}
	l.equalities = append(l.equalities, ofArrays...)
	l.chooseBounds(bounds)
	for i := 0; !l.isNarrow() && i < len(conds); i++ {
		if operands, distance := j.distanceOf(conds[i]); distance != nil {
			l.bounds = [2][2]*expr{operands}
			l.distance = distance
		}
	}
	return l
}

// chooseBounds takes one inequality of each direction. It prefers two that share an operand, as those of BETWEEN do.
func (l *joinLookup) chooseBounds(bounds [2][][2]*expr) {
	for side, all := range bounds {
		if len(all) > 0 {
			l.bounds[side] = all[0]
			l.unused--
		}
	}
	for _, a := range bounds[left] {
		for _, b := range bounds[right] {
			if a[left].equal(b[left]) || a[right].equal(b[right]) {
				l.bounds = [2][2]*expr{a, b}
				return
			}
		}
	}
}

// bySide orders two operands by their sides, and returns the side of the first. It reports false unless each uses one
// side, and not the same.
func (j *join) bySide(a, b *expr) (operands [2]*expr, first int, ok bool) {
	first, firstOK := j.sideOf(a)
	second, secondOK := j.sideOf(b)
	operands[first] = a
	operands[1-first] = b
	return operands, first, firstOK && secondOK && first != second
}

// equalityOf matches =, IS NOT DISTINCT FROM, = ANY of an array, and the overlap of two arrays.
func (j *join) equalityOf(e *expr) (equality joinEquality, ok bool) {
	if e.op == "not" && e.args[0].op == "is distinct" {
		equality.nullSafe = true
		e = e.args[0]
		equality.loose = e.untyped
	}
	isAny := e.op == function.Quantified && e.args[2].val.S == "=" && !e.args[3].val.IsTrue()
	if e.op != "=" && e.op != "&&" && !isAny && !equality.nullSafe {
		return equality, false
	}
	var first int
	equality.operands, first, ok = j.bySide(e.args[0], e.args[1])
	equality.arrays[first] = e.op == "&&"
	equality.arrays[1-first] = e.op == "&&" || isAny
	return equality, ok
}

// inequalityOf matches <, <=, > and >=, and returns the side of the lower operand.
func (j *join) inequalityOf(e *expr) (operands [2]*expr, lower int, ok bool) {
	switch {
	case !isOrdering(e.op):
		return operands, 0, false
	case e.op[0] == '<':
		return j.bySide(e.args[0], e.args[1])
	}
	return j.bySide(e.args[1], e.args[0])
}

// distanceOf matches abs(a - b) < 5 and the like. distance is nil for other conditions.
func (j *join) distanceOf(e *expr) (operands [2]*expr, distance *expr) {
	if e.op != "<" && e.op != "<=" || e.args[0].op != "abs" || !e.args[1].val.IsNumber() {
		return operands, nil
	}
	if difference := e.args[0].args[0]; difference.op == "-" {
		if operands, _, ok := j.bySide(difference.args[0], difference.args[1]); ok {
			return operands, e.args[1]
		}
	}
	return operands, nil
}

// timeSpans returns the spans for the join's bounds on the difference of two times; see findInterval.
func (j *join) timeSpans(side int, of engine.JoinSide[value.Row]) func(value.Row, func(engine.Span)) {
	var span engine.Span
	return func(row value.Row, add func(engine.Span)) {
		var first int64
		span.Low, first, _ = of.Key(span.Low[:0], row)
		last := first
		if side == left {
			first, last = engine.MatchRange(first, j.lower, j.upper)
		}
		span.Low = store.AppendTime(span.Low[:0], first)
		span.High = store.AppendTime(span.High[:0], last)
		add(span)
	}
}

// compileSpans returns engine.BoundedSide.Spans for one side.
func (j *join) compileSpans(r *run, side int, lookups []joinLookup) func(value.Row, func(engine.Span)) {
	// The join reports the problems of a row when it tests its pairs, so these are only noticed.
	c := r.compiler(j.from[side])
	c.problems = &problems{source: r.query.source, byKey: map[problemKey]*problem{}}
	c.problems.callLimits = r.problems.callLimits
	var makers []*spanMaker
	for i, l := range lookups {
		m := &spanMaker{joinLookup: l, side: side, problems: c.problems, passes: c.condition(l.filters[side]...)}
		m.span.Lookup = i
		m.operands = each(l.equalities, func(e joinEquality) eval { return c.compile(e.operands[side]) })
		for lower, operands := range l.bounds {
			if l.hasBound(lower) {
				m.operands = append(m.operands, c.compile(operands[side]))
			}
		}
		m.values = make(value.Row, len(m.operands))
		makers = append(makers, m)
	}
	return func(row value.Row, add func(engine.Span)) {
		for _, m := range makers {
			m.spans(row, add)
		}
	}
}

// spanMaker computes the spans of one side for one lookup. Both ends of a span start with the keys of the equalities,
// and go on with the row's lower and upper bound.
type spanMaker struct {
	joinLookup
	side     int
	problems *problems
	passes   func(value.Row) bool
	operands []eval // of the equalities, and then of the bounds
	values   value.Row
	span     engine.Span
}

// aboveAllKeys is higher than the first byte of any key that appendKey appends.
const aboveAllKeys = 0xff

func (m *spanMaker) spans(row value.Row, add func(engine.Span)) {
	passes := m.passes(row)
	for i := 0; passes && i < len(m.operands); i++ {
		m.values[i] = m.operands[i](row)
	}
	last := len(m.equalities) - 1
	switch {
	case m.problems.hasAny():
		m.problems.reset()
		m.addForAll(add)
	case !passes:
	case last < 0 || !m.equalities[last].arrays[m.side] || m.values[last].IsNull():
		m.add(add)
	case m.values[last].Kind != value.Array:
		m.addForAll(add)
	default:
		for it := m.values[last].Items(); it.Next(); {
			m.values[last] = it.Value()
			m.add(add)
		}
	}
}

// addForAll adds a span whose class no span of the other side has, so that the row is compared with all of them.
func (m *spanMaker) addForAll(add func(engine.Span)) {
	m.span.Class = append(m.span.Class[:0], aboveAllKeys, byte(m.side))
	add(m.span)
}

// add adds the span of m.values, unless a NULL among them rules out a match.
func (m *spanMaker) add(add func(engine.Span)) {
	s := &m.span
	s.Class = s.Class[:0]
	s.Low = s.Low[:0]
	for i, v := range m.values {
		isEquality := i < len(m.equalities)
		switch {
		case isEquality && m.equalities[i].nullSafe: // for which different classes are simply unequal
			if how := m.equalities[i].loose; how != nil {
				v = how.partitionKey(v)
			}
		case v.IsNull():
			return
		case v.Kind == value.UUID: // text may be read as a UUID, which may change its case
			s.Class = append(s.Class, byte(v.Kind))
		default:
			s.Class = append(s.Class, byte(v.Class()))
		}
		if isEquality {
			s.Low = appendSpanKey(s.Low, v)
		}
	}
	s.High = append(s.High[:0], s.Low...)
	bounds := m.values[len(m.equalities):]
	if m.distance != nil {
		m.addDistance(bounds[0], add)
		return
	}
	// The values of the bounds that exist are in the order of bounds.
	ends := [2]int{left: 0, right: len(bounds) - 1}
	if m.hasBound(m.side) {
		s.Low = appendSpanKey(s.Low, bounds[ends[m.side]])
	}
	if m.hasBound(1 - m.side) {
		s.High = appendSpanKey(s.High, bounds[ends[1-m.side]])
	} else {
		s.High = append(s.High, aboveAllKeys)
	}
	add(*s)
}

// addDistance completes the span for abs(a - b) <= distance. The span of the left side has the whole distance.
func (m *spanMaker) addDistance(v value.Value, add func(engine.Span)) {
	const rounding = 1e-12 // far more than the relative error of a subtraction of doubles
	f := v.Float()
	if !v.IsNumber() || v.IsReal() || math.IsInf(f, 0) {
		m.addForAll(add)
		return
	}
	var reach float64
	if m.side == left {
		reach = max(m.distance.val.Float(), 0)
		reach += (reach + math.Abs(f)) * rounding
	}
	m.span.Low = appendSpanKey(m.span.Low, value.Float(f-reach))
	m.span.High = appendSpanKey(m.span.High, value.Float(f+reach))
	add(m.span)
}

// appendSpanKey appends a key that does not sort before the key of any lower value. A numeric is compared with a double
// as a double, so all numbers get the key of their nearest double.
func appendSpanKey(dst []byte, v value.Value) []byte {
	if v.IsNumber() {
		v = value.Float(v.Float())
	}
	return value.AppendSortKey(dst, v, false, true)
}
