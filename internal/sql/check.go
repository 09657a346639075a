package sql

import (
	"slices"
	"time"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
)

// Say a field has 5 in one record and "5" in another. GROUP BY would make two groups of them, and ORDER BY would put
// "10" before 9. Reading all such text as numbers is no remedy, because the versions "1.10" and "1.1" differ. So the
// planner's last pass puts a check below each step that groups, orders or joins by a value without a type. The check
// passes its rows on unchanged, and fails the query while it has seen both a class of values and text that spells it.
//
// A join needs the check less often, because it matches integers with their usual text; see joinKey. In a view, each
// task has its own check, so the rows are repartitioned by a key that is the same for 5 and "5".
//
// A check below a window or a temporal join also fails the query at a row without a time. check_run.go has the
// operator, and check_record.go checks the records themselves.

// check is the plan node that tests the keys and the time of the step above it.
type check struct {
	planned
	input  node
	layout []*column
	keys   []*expr
	time   *expr // nil if it may be NULL
	// state is the name of the store of the step above, in a persistent query.
	state string
	// join identifies the join whose two sides share their counts. It is 0 for any other step.
	join, side int
}

func (c *check) prune([]*column) []*column        { return c.layout }
func (c *check) describe(*Query) (string, []node) { return "", []node{c.input} }

func (c *check) stored() (string, fields) {
	return "check", fields{
		"input":  &c.input,
		"layout": &c.layout,
		"keys":   &c.keys,
		"time":   &c.time,
		"state":  &c.state,
		"join":   &c.join,
		"side":   &c.side,
	}
}

// addChecks is the last pass of the planner. It follows prune, so that no other pass needs to know the checks.
func (q *Query) addChecks() {
	for i, n := range nodesOf[node](q.root) {
		switch n := n.(type) {
		case *aggregate:
			q.insertKeys(&n.input, check{layout: n.from, keys: n.comparedValues(), state: n.store})
		case *sort:
			written := n.order[:len(n.order)-n.tieKeys]
			keys := withoutDomain(slices.Concat(n.partition, written))
			q.insertKeys(&n.input, check{layout: n.from, keys: keys, state: n.store})
		case *over:
			keys := withoutDomain(slices.Concat(n.partition, n.order))
			q.insert(&n.input, check{layout: n.from, keys: keys, state: n.store})
		case *window:
			q.insert(&n.input, check{layout: n.from, keys: n.keys, time: n.ownTime(), state: n.store})
		case *combine:
			q.insert(&n.input, check{layout: n.from, time: n.time})
		case *join:
			q.checkJoin(n, i+1, [2]*expr{})
		case *temporalJoin:
			q.checkJoin(&n.join, i+1, n.times)
		case *filter:
			if s, ok := n.input.(*scan); ok && s.readsUndeclared() {
				s.guards, _ = split(n.conds, func(e *expr) bool { return e.only(isAlwaysReadable) })
			}
		}
	}
	q.noteListing()
	// A runner of an earlier release rejects this field, so a plan whose results it cannot change goes without.
	needed := !q.Persistent || dependsOnChecks(q.root)
	for _, s := range q.scans {
		s.checked = needed
	}
}

// isChecked reports whether n is part of a plan that addChecks has seen, and that needs its checks.
func isChecked(n node) bool {
	return slices.ContainsFunc(nodesOf[*scan](n), func(s *scan) bool { return s.checked })
}

// dependsOnChecks reports whether a plan can meet a value or a record that does not fit its operation.
func dependsOnChecks(root node) bool {
	scans := nodesOf[*scan](root)
	readsFields := func(s *scan) bool { return slices.ContainsFunc(s.layout, (*column).isField) }
	return slices.ContainsFunc(scans, (*scan).readsUndeclared) ||
		timed(root) && slices.ContainsFunc(scans, readsFields) ||
		len(nodesOf[*check](root)) > 0 ||
		(&Plan{root: root}).hasExpr(func(e *expr) bool { return e.untyped != nil || e.isImplicitCast() })
}

// insertKeys is insert for a step that may let the join below it leave out pairs; see join_reduce.go. The check must
// see all values, so it goes to the inputs of such a join.
func (q *Query) insertKeys(place *node, c check) {
	j, keys := joinBelow(*place, c.keys)
	if j == nil || q.options.Follow || !j.hasIndex() {
		q.insert(place, c)
		return
	}
	ofLeft, others := split(keys, j.on(left))
	ofRight, ofBoth := split(others, j.on(right))
	if len(ofBoth) > 0 {
		q.insert(place, c)
		return
	}
	q.insert(&j.inputs[left], check{layout: j.from[left], keys: ofLeft})
	q.insert(&j.inputs[right], check{layout: j.from[right], keys: ofRight})
}

// insert puts a check at a place of the plan, unless all its keys have types and its time cannot be missing.
func (q *Query) insert(place *node, c check) {
	if c.join == 0 {
		c.keys, _ = split(c.keys, mayMixKinds)
		if x := exchangeBelow(*place); x != nil && len(c.keys) > 0 {
			for i, key := range x.keys {
				if mayMixKinds(key) {
					x.partitionLoosely(i)
				}
			}
		}
	}
	if c.time != nil {
		c.time = sourceOfTime(c.time)
		// With null_on_error, the step itself skips such a row with a warning. A record has its timestamp.
		if !q.raises || c.time.col != nil && c.time.col.pseudo == "_timestamp" && !hasOuterJoin(*place) {
			c.time = nil
		} else {
			skipTombstones(*place, c.time)
		}
	}
	if len(c.keys) > 0 || c.time != nil {
		c.input = *place
		*place = &c
	}
}

// mayMixKinds reports whether e can be text in one row and a number in another.
func mayMixKinds(e *expr) bool {
	if isArithmetic(e.op) || e.op == opAsNumber || e.op == opAsKey || e.op == opAsPartition || e.op == opExactKey {
		return false
	}
	isText := e.col != nil && (e.col.pseudo == "_key" || e.col.pseudo == valueColumn)
	isRecord := e.col != nil && e.col.isField() && len(e.col.path) == 0
	return e.isUntyped() && !isText && !isRecord
}

// comparedValues returns the keys of a grouping, and the values that its calls order or tell apart.
func (a *aggregate) comparedValues() []*expr {
	var values []*expr
	for i, key := range a.keys {
		if a.columns[i].exactKey == nil {
			values = append(values, key)
		}
	}
	for _, call := range a.calls {
		args := rowArguments(call)
		if !call.distinct {
			args = args[len(args)-len(call.directions):]
		}
		// rowArguments has put each argument into a CASE with the call's FILTER.
		mixed, _ := split(args, func(filtered *expr) bool { return mayMixKinds(filtered.args[1]) })
		values = append(values, mixed...)
	}
	return values
}

// ownTime returns the time of a window, or nil if a partial aggregate has read the times of the rows.
func (w *window) ownTime() *expr {
	isOfPane := func(c *combine) bool { return w.time.col != nil && slices.Contains(c.columns, w.time.col) }
	if slices.ContainsFunc(nodesOf[*combine](w), isOfPane) {
		return nil
	}
	return w.time
}

// checkJoin lets a join match integers with their text, and adds the checks of both sides.
func (q *Query) checkJoin(j *join, id int, times [2]*expr) {
	isOpen := func(key *expr) bool { return key.typ.Kind == value.Null && key.op != opExactKey }
	var untyped []int
	for i := range j.keys[left] {
		if isOpen(j.keys[left][i]) || isOpen(j.keys[right][i]) {
			untyped = append(untyped, i)
		}
	}
	for side := range j.inputs {
		c := check{layout: j.from[side], time: times[side], state: j.store, join: id, side: side}
		j.keys[side] = slices.Clone(j.keys[side])
		for _, i := range untyped {
			key := j.keys[side][i]
			c.keys = append(c.keys, key)
			if x := exchangeBelow(j.inputs[side]); x != nil && len(x.keys) > 0 {
				x.partitionLoosely(i)
			}
			if key.typ.Kind == value.Null || key.typ.Kind == value.Text {
				j.keys[side][i] = converted(opAsKey, key, &reading{zone: time.UTC})
			}
		}
		if !q.insertBelowLookup(j.inputs[side], c) {
			q.insert(&j.inputs[side], c)
		}
	}
}

// exchangeBelow returns the repartition that has decided the tasks of the rows of n, or nil.
func exchangeBelow(n node) *exchange {
	for {
		if x, ok := n.(*exchange); ok {
			return x
		}
		inputs := inputsOf(n)
		if len(inputs) != 1 {
			return nil
		}
		n = *inputs[0]
	}
}

// partitionLoosely sends the values of one key that a comparison may find equal to the same partition.
func (x *exchange) partitionLoosely(key int) {
	x.keys[key] = converted(opAsPartition, x.keys[key], &reading{zone: time.UTC})
}

// sourceOfTime returns the part of a time that is NULL if the time is missing. The conversions around that part raise
// their own errors.
func sourceOfTime(e *expr) *expr {
	switch {
	case e.op == opToZone || e.op == opFromZone:
		return sourceOfTime(e.args[1])
	case e.op == opCast || e.op == function.ZonedCast || e.op == "to_timestamp" || untypedConversion(e.op) != nil:
		return sourceOfTime(e.args[0])
	}
	return e
}

// skipTombstones tells the scans below n whose field is a required time to drop their tombstones. A tombstone has no
// fields, but is no mistake.
func skipTombstones(n node, time *expr) {
	time = sourceOfTime(time)
	switch n := n.(type) {
	case *scan:
		n.skipsTombstones = n.skipsTombstones || !n.upserts && slices.Contains(n.layout, time.col) && time.col.isField()
	case *project:
		skipTombstones(n.input, time.substitute(n.columns, n.exprs))
	case *union:
		for i, input := range n.inputs {
			skipTombstones(input, time.substitute(n.columns, n.exprs[i]))
		}
	default:
		for _, input := range inputsOf(n) {
			skipTombstones(*input, time)
		}
	}
}

// rejectsMissingTime reports whether a condition is `time IS NOT NULL`. Such a row is in no session, so this condition
// may move below sessions.
func (w *window) rejectsMissingTime(e *expr) bool {
	return e.op == "not" && e.args[0].op == "is null" && sourceOfTime(e.args[0].args[0]).equal(sourceOfTime(w.time))
}
