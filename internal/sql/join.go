package sql

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
)

// The indexes of a join's sides.
const (
	left = iota
	right
)

// join is the plan node that joins two inputs. Take
//
//	FROM orders o JOIN payments p ON p.id = o.id AND p.at BETWEEN o.at AND o.at + INTERVAL '5 minutes'
//
// push splits the conditions into equalities, which become the key under which the operator stores rows, and the rest,
// which are tested for each pair. Here two of these bound p.at - o.at, which makes it an interval join: a live query
// can drop an order once the watermark of payments is 5 minutes past it. Without such a bound, a live join must keep
// all rows; see follow.
type join struct {
	base
	inputs    [2]node
	preserved [2]bool // the side keeps its unmatched rows, as the left side of a LEFT JOIN does
	conds     []*expr // after push, without the equalities
	// ordered means that the order of this join's tables has been decided, so push does not call reordered again.
	ordered bool
	// guards means that the join selects the rows for which a subquery is evaluated, so conditions that can fail must
	// not move below it; see domain.
	guards bool

	equalities   []*expr
	keys         [2][]*expr // for each side, its operand of each equality
	times        [2]*expr   // nil without a time bound
	lower, upper int64      // of times[right] − times[left]
	untyped      bool       // lower and upper are integers, and the times may be dates; see inDays
	windowed     bool       // the times are bounds of windows
	unbounded    bool       // in a live query, rows are kept until they are retracted
	updating     bool       // the result changes with the inputs; see engine.UpdatingJoin
	retracts     [2]bool    // the side has retractions
	lags         [2]int64   // the results of bound for the times; added to each side's watermark
	from         [2][]*column
	leftOwners   map[int]bool // the IDs of the nodes of the left side, once side has needed them

	// correctsByTime marks an interval join or a temporal join with corrections. Their state has its own format, so the
	// field makes a runner without that format reject the plan.
	correctsByTime bool
}

// on returns a test for expressions that use only the columns of one side.
func (j *join) on(side int) func(*expr) bool {
	return func(e *expr) bool { return e.only(func(c *column) bool { return j.side(c) == side }) }
}

// side returns the input that a column comes from. It goes by the column's owner, because no layout exists before
// prune.
func (j *join) side(c *column) int {
	if j.leftOwners == nil {
		j.leftOwners = ownersIn(j.inputs[left])
	}
	if j.leftOwners[c.owner] {
		return left
	}
	return right
}

func (b *base) nodeID() int { return b.id }

// ownersIn returns the IDs of n and of the nodes below it.
func ownersIn(n node) map[int]bool {
	owners := map[int]bool{}
	walk(n, func(n node) {
		if owner, ok := n.(interface{ nodeID() int }); ok {
			owners[owner.nodeID()] = true
		}
	})
	return owners
}

// sideOf returns the side whose columns e uses, or false if it uses both or none.
func (j *join) sideOf(e *expr) (int, bool) {
	onLeft := j.on(left)(e)
	onRight := j.on(right)(e)
	if onLeft {
		return left, !onRight
	}
	return right, onRight
}

func (j *join) push(above []*expr) node {
	// In an inner join, WHERE and ON mean the same.
	if j.isInner() {
		j.conds = slices.Concat(j.conds, above)
		above = nil
	}
	if j.isInner() && !j.ordered {
		if better := j.reordered(); better != nil {
			return better.push(nil)
		}
	}
	// Move each condition that uses only one side into that side, where that keeps the result.
	j.conds = factored(j.conds)
	above = factored(above)
	for side := range j.inputs {
		var fromAbove, fromOn []*expr
		if !j.preserved[1-side] { // the side is never padded with NULL
			fromAbove, above = split(above, j.on(side))
		}
		if !j.preserved[side] { // the side's unmatched rows are dropped anyway, so ON may filter it early
			fromOn, j.conds = split(j.conds, func(e *expr) bool {
				// Below the join, the condition would also see the rows that no outer row asks for.
				mayFailEarly := j.guards && e.needsGuard()
				return j.on(side)(e) && !mayFailEarly
			})
		}
		j.inputs[side] = j.inputs[side].push(slices.Concat(fromOn, fromAbove))
	}

	// An equality between the two sides becomes a part of the key.
	j.equalities, j.conds = split(j.conds, func(e *expr) bool {
		if e.op != "=" {
			return false
		}
		first, firstOK := j.sideOf(e.args[0])
		second, secondOK := j.sideOf(e.args[1])
		if !firstOK || !secondOK || first == second {
			return false
		}
		j.keys[first] = append(j.keys[first], e.args[0])
		j.keys[second] = append(j.keys[second], e.args[1])
		return true
	})
	j.findInterval()
	return filtered(j, above)
}

// difference is a linear form of a comparison: one term from each side of a join, each with a sign, plus a constant.
// p.at <= o.at + 5 becomes +p.at - o.at - 5.
type difference struct {
	terms    [2]*expr
	signs    [2]int64
	constant int64
	numeric  bool // a constant was a number, so the terms may be doubles
	interval bool // a constant was an interval
	shifted  bool // there was a constant
}

// add adds sign × e, and reports whether the sum keeps its form.
func (d *difference) add(j *join, e *expr, sign int64) bool {
	side, oneSided := j.sideOf(e)
	switch {
	case e.op == opConst:
		d.constant = d.constant + sign*e.val.N
		d.shifted = true
		d.numeric = d.numeric || e.val.Kind == value.Bigint
		d.interval = d.interval || e.val.Kind == value.Interval
		// A month has no fixed length, so it cannot bound the difference in milliseconds.
		_, fixed := e.val.FixedMillis()
		return (fixed || e.val.Kind == value.Bigint) && value.ValidInterval(e.val.N)
	case (e.op == "+" || e.op == "-") && (!oneSided || e.args[0].op == opConst || e.args[1].op == opConst):
		// A sum of two values of one side, such as a.start + a.length, is not taken apart: it is that side's term.
		second := sign
		if e.op == "-" {
			second = -sign
		}
		return d.add(j, e.args[0], sign) && d.add(j, e.args[1], second)
	case !oneSided || d.terms[side] != nil:
		return false
	}
	d.terms[side] = e
	d.signs[side] = sign
	return true
}

// findInterval looks for two conditions that bound the difference of two times from both ends. The
// conditions are still tested, so the interval may be wider than they are.
func (j *join) findInterval() {
	var lowers, uppers []difference
	for _, e := range j.conds {
		if !isOrdering(e.op) {
			continue
		}
		// Rewrite the comparison as d ≤ 0. It is a bound if d is right − left + constant, or left − right +
		// constant.
		var d difference
		sign := map[byte]int64{'<': 1, '>': -1}[e.op[0]]
		// The product of the signs is -1 only if each side has a term, and one is subtracted from the other.
		if !d.add(j, e.args[0], sign) || !d.add(j, e.args[1], -sign) || d.signs[left]*d.signs[right] != -1 {
			continue
		}
		if d.numeric {
			d.constant-- // widens the interval by 1, for the rounding of doubles
		}
		if d.signs[right] > 0 {
			uppers = append(uppers, d)
		} else {
			lowers = append(lowers, d)
		}
	}

	// Take the first pair of a lower and an upper bound on the same two terms.
	j.lower = engine.Start
	j.upper = engine.End
	for _, l := range lowers {
		for _, u := range uppers {
			// Without a constant, the terms could be of any kind.
			same := l.terms[left].equal(u.terms[left]) && l.terms[right].equal(u.terms[right])
			if (l.shifted || u.shifted) && same && !countsDays(l, u) {
				j.times = l.terms
				j.untyped = (l.numeric || u.numeric) && !l.terms[left].typ.IsNumber() && !l.terms[right].typ.IsNumber()
				j.convertTimes(l.interval || u.interval)
				j.lower = l.constant
				j.upper = -u.constant
				return
			}
		}
	}
}

// follow chooses how a live join limits its state: by windows, by a time interval, or not at all.
func (j *join) follow(b *binder) bool {
	j.retracts = [2]bool{j.inputs[left].follow(b), j.inputs[right].follow(b)}
	if j.retracts != [2]bool{} { // a retraction can come at any time, and must find all partners of its row
		return j.keepRows()
	}

	bounded := func(times [2]*expr, claim bool) (ok bool) {
		if j.lags[left], ok = j.inputs[left].bound(times[left], claim); ok {
			j.lags[right], ok = j.inputs[right].bound(times[right], claim)
		}
		return ok
	}
	// A join on the bound of a window is an interval join in which the two times are equal.
	for i := range j.equalities {
		if times := [2]*expr{j.keys[left][i], j.keys[right][i]}; bounded(times, false) {
			j.times = times
			j.lower = 0
			j.upper = 0
			j.windowed = true
			j.untyped = false
			return false
		}
	}
	// With claim, the scans derive their watermarks from these times. A scan can follow only one time, so the join
	// claims it only after finding no window to join on.
	if j.times[left] != nil && bounded(j.times, true) {
		return false
	}
	// The join must keep all rows. A persistent query has a runner's disk for that. Any other live query may do so only
	// if it already keeps groups for ever.
	if !b.persistent && !keepsGroups(j.inputs[left]) && !keepsGroups(j.inputs[right]) {
		b.failLive(j.span, "this join needs a time bound, or its state would grow forever: join on window_end, "+
			"add a condition such as b._timestamp BETWEEN a._timestamp AND a._timestamp + INTERVAL '5 minutes', "+
			"or create a materialized view")
	}
	return j.keepRows()
}

// keepRows makes a live join keep its rows without a time bound, and reports whether its result changes.
func (j *join) keepRows() bool {
	j.times = [2]*expr{}
	j.lags = [2]int64{}
	j.lower = engine.Start
	j.upper = engine.End
	j.untyped = false
	j.unbounded = true
	// No watermark shows when an outer row can no longer match. So it is emitted at once with NULLs, and retracted when
	// a partner arrives.
	j.updating = j.retracts != [2]bool{} || j.preserved != [2]bool{}
	return j.updating
}

// keepsGroups reports whether n or a node below it has groups that never close.
func keepsGroups(n node) bool {
	return slices.ContainsFunc(nodesOf[*aggregate](n), func(a *aggregate) bool { return a.updating })
}

func (j *join) bound(e *expr, claim bool) (int64, bool) {
	// A later result may contain a stored row, which can be behind the watermark by as much as the interval
	// reaches.
	for side, reach := range [2]int64{-j.upper, j.lower} {
		// A padded row has no time, so its group would never close; a window drops it.
		isPadded := j.preserved[1-side]
		if j.times[side] != nil && unconverted(e).equal(unconverted(j.times[side])) &&
			(claim || (j.windowed && !isPadded)) {
			return min(0, reach), true
		}
	}
	return 0, false
}

func (j *join) prune(needed []*column) []*column {
	needed = withColumns(withColumns(needed, j.conds...), j.equalities...)
	for side := range j.inputs {
		// The join stores its input rows, so they should carry no unneeded columns.
		j.inputs[side] = exactLayout(j.inputs[side])
		ofSide := slices.DeleteFunc(slices.Clone(needed), func(c *column) bool { return j.side(c) != side })
		j.from[side] = j.inputs[side].prune(ofSide)
	}
	return slices.Concat(j.from[left], j.from[right])
}

func (j *join) describe(q *Query) (string, []node) {
	text := map[[2]bool]string{
		{false, false}: "Join",
		{true, false}:  "Left join",
		{false, true}:  "Right join",
		{true, true}:   "Full join",
	}[j.preserved]
	if len(j.equalities) == 0 && j.times[left] == nil && (q.options.Follow || !j.hasIndex()) {
		text += " of every pair of rows"
	}
	if conds := slices.Concat(j.equalities, j.conds); len(conds) > 0 {
		text += " on " + q.text(" AND ", conds)
	}
	if j.unbounded {
		return text + q.state("the rows of both inputs", "", false), j.inputs[:]
	}
	held := "the rows of open windows"
	if q.options.Follow && !j.windowed {
		held = fmt.Sprintf("left rows for %s, right rows for %s", interval(max(j.upper, 0)), interval(max(-j.lower, 0)))
	}
	text += describeCorrection(j.correction)
	return text + q.state("the rows of the input that ends first", held, true), j.inputs[:]
}

func (j *join) start(r *run, out sink) {
	// The number 1 and the text "1" are different keys, so such rows are never compared, and would silently fail to
	// join. Collecting the kinds of all keys allows a warning.
	classes := [2][]uint16{make([]uint16, len(j.equalities)), make([]uint16, len(j.equalities))}
	r.summaries = append(r.summaries, func() []string { return j.mismatches(r.query, classes) })

	operator := engine.Join[value.Row, value.Row, value.Row]
	if j.updating {
		operator = engine.UpdatingJoin
	} else if j.correction.Keep > 0 {
		operator = j.correctedOperator
	}
	if r.env.Bounded {
		operator = j.boundedOperator(r)
	}
	combine, paired := j.combiner(r)
	leftSink, rightSink := operator(r.stateOf(&j.base), engine.Joining[value.Row, value.Row, value.Row]{
		Left:    j.describeSide(r, left, classes[left]),
		Right:   j.describeSide(r, right, classes[right]),
		Lower:   j.lower,
		Upper:   j.upper,
		Combine: combine,
		Paired:  paired,
	}, out)
	// A large table on one side can skip the rows whose keys the other side lacks; see join_filter.go.
	leftSink = j.filterByKeys(r, left, leftSink)
	rightSink = j.filterByKeys(r, right, rightSink)
	j.inputs[left].start(r, engine.Shift(j.lags[left], j.countingErrors(r, left, leftSink)))
	j.inputs[right].start(r, engine.Shift(j.lags[right], j.countingErrors(r, right, rightSink)))
}

// countingErrors counts the errors in the keys and the time of a side.
func (j *join) countingErrors(r *run, side int, in sink) sink {
	exprs := slices.Clip(j.keys[side]) // append must not write to the plan, which tasks share
	if j.times[side] != nil {
		exprs = append(exprs, j.times[side])
	}
	return r.countingErrors(j.from[side], exprs, in)
}

// combiner returns engine.Joining.Combine, which builds a pair's row and tests the conditions, and Paired, which counts
// the pair's errors. Only an updating join retracts pairs, so in any other join an error counts for good.
func (j *join) combiner(r *run) (combine func(a, b *value.Row) (value.Row, bool), paired func(int64, bool)) {
	leftWidth := len(j.from[left])
	width := len(j.from[left]) + len(j.from[right])
	matches := r.compiler(slices.Concat(j.from[left], j.from[right])).condition(j.conds...)
	var row value.Row // reused until a pair matches
	p := r.problems
	var raised int64 // by the last pair
	paired = func(pairs int64, retract bool) { p.countRow(pairs*raised, retract) }
	combine = func(a, b *value.Row) (result value.Row, ok bool) {
		if row == nil || a == nil || b == nil { // the missing side must be NULL, so take a new row
			row = make(value.Row, width)
		}
		if a != nil {
			copy(row, *a)
		}
		if b != nil {
			copy(row[leftWidth:], *b)
		}
		mark := p.raised
		matched := a == nil || b == nil || matches(row) // ON does not apply to a padded row
		raised = p.raised - mark
		if raised != 0 && !j.updating {
			p.countRow(raised, false)
		}
		if !matched {
			return nil, false
		}
		result = row
		row = nil
		return result, true
	}
	return combine, paired
}

// describeSide tells the operator how to get the key and the time of one side's rows. It also collects, in classes, a
// bit for each kind that a key has had.
func (j *join) describeSide(r *run, side int, classes []uint16) engine.JoinSide[value.Row] {
	c := r.compiler(j.from[side])
	keys := c.all(j.keys[side])
	time := func(value.Row) value.Value { return value.Time(0) } // without a bound, any time is within the interval
	if j.times[side] != nil {
		time = c.compile(j.times[side])
	}
	if j.untyped {
		time = j.inDays(r, side, time)
	}
	return engine.JoinSide[value.Row]{
		Codec:    value.RowCodec{Width: len(j.from[side])},
		Outer:    j.preserved[side],
		Retracts: j.retracts[side],
		Late:     r.lateRows("join", stepInput{j, side}, nil, nil),
		Key: func(dst []byte, row value.Row) ([]byte, int64, bool) {
			for i, key := range keys {
				v := key(row)
				if v.IsNull() { // NULL equals nothing
					return dst, 0, false
				}
				dst = value.AppendKey(dst, v)
				classes[i] |= 1 << v.Class()
			}
			v := time(row)
			t, ok := v.Floor()
			ok = ok && (v.IsNumber() || v.Class() == value.Timestamp || v.Kind == value.Interval)
			if !ok && !v.IsNull() {
				r.problems.report(j.times[side], errKind, "the row matched nothing", v)
			}
			return dst, t, ok
		},
	}
}

// mismatches returns a warning for each equality that compared different kinds.
func (j *join) mismatches(q *Query, classes [2][]uint16) (warnings []string) {
	if isChecked(j) { // its checks have raised an error for the kinds that could be equal
		return nil
	}
	kinds := func(set uint16) string {
		var names []string
		for k := value.Text; k <= value.UUID; k++ {
			if set&(1<<k) != 0 {
				names = append(names, strings.Replace(k.String(), "bigint", "number", 1)) // the class of all numbers
			}
		}
		return strings.Join(names, " or ")
	}
	for i, e := range j.equalities {
		// Both sides had keys, and not all of one and the same class. a&(a-1) is 0 if a has only one bit.
		if a, b := classes[left][i], classes[right][i]; a != 0 && b != 0 && (a != b || a&(a-1) != 0) {
			warnings = append(warnings, fmt.Sprintf(
				"%v in %s (%s with %s): such rows did not join; a cast makes them comparable",
				errIncomparable, q.text("", []*expr{e}), kinds(a), kinds(b)))
		}
	}
	return warnings
}

func (j *join) stored() (string, fields) {
	f := fields{
		"store": &j.store, "conditions": &j.conds, "equalities": &j.equalities, "lower": &j.lower, "upper": &j.upper,
		"correction": &j.correction,
		"updating":   &j.updating,
		"untyped":    &j.untyped,
		"by_time":    &j.correctsByTime,
	}
	for side, name := range [2]string{"left", "right"} {
		maps.Copy(f, fields{
			name:               &j.inputs[side],
			name + "_outer":    &j.preserved[side],
			name + "_keys":     &j.keys[side],
			name + "_time":     &j.times[side],
			name + "_lag":      &j.lags[side],
			name + "_retracts": &j.retracts[side],
			name + "_from":     &j.from[side],
		})
	}
	return "join", f
}
