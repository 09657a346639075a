package sql

import (
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/function"
)

// This file has the run-time state of GROUP BY. For SELECT k, count(*), sum(x) … GROUP BY k, each group has an
// accumulator with the value of k and two slots, one for each call. An aggregator evaluates the arguments for each row
// and passes them to package function, which does the arithmetic. It also encodes accumulators, so that the engine can
// spill them to disk or keep them in the store of a view.

// accumulator is the state of a group.
type accumulator struct {
	key   string // the encoded values of the group's keys
	slots []slot
}

// slot is the state of one call.
type slot = function.State

// size estimates the memory of the accumulator.
func (a *accumulator) size() int {
	const (
		accumulatorBytes = 48
		slotBytes        = 80
	)
	n := accumulatorBytes + len(a.key) + slotBytes*len(a.slots)
	for i := range a.slots {
		n += a.slots[i].Size()
	}
	return n
}

// aggregateCall is a compiled call of an aggregate function.
type aggregateCall struct {
	*expr
	fold       *function.Aggregate
	inputs     []eval // the arguments, and the keys of ORDER BY
	values     value.Row
	filter     func(value.Row) bool
	countsRows bool // it is count(*) without a filter, the most common call
}

// describeCall returns what package function must know of a call.
func (c compiler) describeCall(e *expr) function.Call {
	return function.Call{
		Name: e.op,
		Args: len(e.args) - 1 - len(e.directions), // the FILTER condition is not an argument
		Order: each(e.directions, func(d direction) function.Direction {
			return function.Direction{Descending: d.descending, NullsFirst: d.nullsFirst}
		}),
		Distinct: e.distinct,
		Version1: c.version1,
		SortKey:  c.sortKey,
		Decimal:  e.untyped != nil,
		Incomparable: func(a, b value.Value) {
			if e.op != "any_value" {
				c.problems.reportForGood(e, errIncomparable, isOrdered, a, b)
			}
		},
	}
}

// compile prepares the call for rows. Without it, the call can only merge states and return their results.
func (call *aggregateCall) compile(c compiler) {
	call.inputs = c.all(slices.Delete(slices.Clone(call.args), filterArgument, filterArgument+1))
	call.values = make(value.Row, len(call.inputs))
	conds := conjuncts(call.args[filterArgument])
	call.filter = c.condition(conds...)
	// The binder has turned count(*) into a count of the constant true. val is NULL for anything but a constant.
	call.countsRows = call.op == "count" && !call.distinct && !call.args[0].val.IsNull() && len(conds) == 0
}

func (call *aggregateCall) update(s *slot, c Change, sets function.Sets, p *problems) {
	if !call.filter(c.Value) {
		return
	}
	for i, input := range call.inputs {
		call.values[i] = input(c.Value)
	}
	if !call.fold.Update(s, call.values, c.Retract, sets) {
		p.report(call.expr, errKind, isSkipped, call.values...)
	}
}

func (call *aggregateCall) result(s *slot, sets function.Sets, p *problems) value.Value {
	v, err := call.fold.Result(s, sets)
	if err == nil {
		return p.limitBuilt(call.expr, v)
	}
	mark := p.raised
	p.report(call.expr, err, becomesNull)
	// p.failing is set in a query that goes on after an error, because a later change may correct the row.
	if p.failing != nil && p.raised != mark {
		// The error counts only while the result row is current, and it is not known here whether that row is being
		// added or retracted. So the error travels in the value, and countingResults counts it.
		return lost(p.cause)
	}
	return value.Value{}
}

// storedSets adapts the engine's sets of a group, such as the values seen by count(DISTINCT x), to function.Sets for
// one call. That interface returns no errors, so the first error of the store is kept in err.
type storedSets struct {
	sets *engine.Sets
	call int
	err  error
	// collecting is set in a query that ends. It has the calls, whose sets are then only added to, and scanned once.
	collecting []aggregateCall
}

// use prepares s for the calls of a group.
func (s *storedSets) use(sets *engine.Sets) {
	s.sets = sets
	s.err = nil
}

// number returns the engine's number for a set of the call. A call's first set has the call's index, as in the state of
// version 1 plans. A grouping has at most maxColumns calls, so the numbers do not collide.
func (s *storedSets) number(set int) int { return set*maxColumns + s.call }

func (s *storedSets) Update(set int, member, payload []byte, retract bool) (stored string, changed bool) {
	switch {
	case s.err != nil:
	case s.collecting != nil:
		changed, s.err = s.sets.Collect(s.call, s.collecting[s.call].distinct, member, payload)
	default:
		stored, changed, s.err = s.sets.Update(s.number(set), member, payload, retract)
	}
	return stored, changed
}

func (s *storedSets) Scan(set int, from []byte, f func(count int64, payload string) bool) {
	switch {
	case s.err != nil:
	case s.collecting != nil:
		once := func(payload string) bool { return f(1, payload) }
		s.err = s.sets.ScanCollected(s.call, s.collecting[s.call].distinct, once)
	default:
		s.err = s.sets.Scan(s.number(set), from, f)
	}
}

// aggregator applies rows to accumulators, and is their codec.
type aggregator struct {
	keys     []eval
	stars    []bool // for each key, whether it is a whole record, as in SELECT DISTINCT *
	calls    []aggregateCall
	folds    []*function.Aggregate // of the calls
	problems *problems
	key      value.Row // of the last row, so that each key is computed once
	buf      []byte
	sets     storedSets
	rows     arena
	summary  []slot // the buffer of addReduced

	raisedByKey int64 // the number of errors raised while computing the last row's key
}

// newMerger returns an aggregator that only merges partial states and returns results. It has no keys, and takes no
// rows.
func newMerger(r *run, calls []*expr, needsSet func(*expr) bool) *aggregator {
	f := &aggregator{problems: r.problems}
	for _, e := range calls {
		call := r.compiler(nil).describeCall(e)
		call.Retracts = needsSet != nil && needsSet(e) // which matters only to calls that then need a set
		call.Bounded = r.env.Bounded
		fold := e.aggregate.NewAggregate(call)
		f.calls = append(f.calls, aggregateCall{expr: e, fold: fold})
		f.folds = append(f.folds, fold)
	}
	return f
}

// newAggregator returns an aggregator of rows with a layout. needsSet may be nil.
func newAggregator(
	r *run, layout []*column, keys []*expr, stars []bool, calls []*expr, needsSet func(*expr) bool,
) *aggregator {
	c := r.compiler(layout)
	f := newMerger(r, calls, needsSet)
	f.keys = c.all(keys)
	f.stars = stars
	f.key = make(value.Row, len(keys))
	for i := range f.calls {
		f.calls[i].compile(c)
	}
	return f
}

// appendKey appends the key of a row's group. It also leaves the key's values in f.key, where empty finds
// them: the engine always asks for a row's key before it asks for a new accumulator.
func (f *aggregator) appendKey(dst []byte, row value.Row) []byte {
	mark := f.problems.raised
	for i, key := range f.keys {
		f.key[i] = key(row)
		if i < len(f.stars) && f.stars[i] {
			dst = appendRecordKey(dst, f.key[i])
		} else {
			dst = value.AppendKey(dst, f.key[i])
		}
	}
	f.raisedByKey = f.problems.raised - mark
	return dst
}

// appendRecordKey is value.AppendKey for a whole record, as in SELECT DISTINCT *. The order of the fields does not
// matter, and a missing field equals a NULL field, so {"a":1,"b":null} and {"a":1} are one group.
func appendRecordKey(dst []byte, record value.Value) []byte {
	fields := map[string]value.Value{}
	if record.Kind == value.Object {
		for it := record.Items(); it.Next(); {
			fields[it.Name()] = it.Value()
		}
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if v := fields[name]; !v.IsNull() {
			dst = value.AppendKey(value.AppendKey(dst, value.String(name)), v)
		}
	}
	return append(dst, 0)
}

// empty returns the accumulator for the key of the last row.
func (f *aggregator) empty() accumulator {
	f.buf = value.RowCodec{}.Append(f.buf[:0], f.key)
	return accumulator{string(f.buf), make([]slot, len(f.calls))}
}

func (f *aggregator) appendKeyValues(row value.Row, acc *accumulator) value.Row {
	for data := acc.key; data != ""; {
		var v value.Value
		v, data, _ = value.Decode(data) // it was checked when the accumulator was decoded
		row = append(row, v)
	}
	return row
}

// add applies a row or its retraction to a group, and returns by how many bytes the accumulator grew.
func (f *aggregator) add(acc *accumulator, c Change, sets *engine.Sets) (grown int, err error) {
	f.sets.use(sets)
	mark := f.problems.raised
	for i := range f.calls {
		s := &acc.slots[i]
		if f.calls[i].countsRows {
			s.Count(c.Retract)
			continue
		}
		before := s.Size()
		f.sets.call = i
		f.calls[i].update(s, c, &f.sets, f.problems)
		grown += s.Size() - before
	}
	f.problems.countRow(f.raisedByKey+f.problems.raised-mark, c.Retract)
	return grown, f.sets.err
}

// merge adds the slots of later rows, and returns by how many bytes the accumulator grew.
func (f *aggregator) merge(acc *accumulator, from []slot) (grown int) {
	for i := range from {
		s := &acc.slots[i]
		before := s.Size()
		f.folds[i].Merge(s, &from[i])
		grown += s.Size() - before
	}
	return grown
}

// result returns the row of a group that is empty, or whose calls do not read their sets.
func (f *aggregator) result(acc *accumulator) value.Row {
	row, _ := f.resultWithSets(acc, nil) // only sets can fail
	return row
}

func (f *aggregator) resultWithSets(acc *accumulator, sets *engine.Sets) (value.Row, error) {
	f.sets.use(sets)
	row := f.appendKeyValues(f.rows.new(len(f.keys) + len(acc.slots))[:0], acc)
	for i := range acc.slots {
		f.sets.call = i
		if sets != nil && f.sets.collecting != nil && sets.MayHaveRepeated() {
			f.folds[i].Recount(&acc.slots[i], &f.sets)
		}
		row = append(row, f.calls[i].result(&acc.slots[i], &f.sets, f.problems))
	}
	return row, f.sets.err
}

// Append stores the key and the slots.
func (f *aggregator) Append(dst []byte, acc *accumulator) []byte {
	return f.appendSlots(append(dst, acc.key...), acc.slots)
}

func (f *aggregator) appendSlots(dst []byte, slots []slot) []byte {
	return function.AppendStates(dst, f.folds, slots)
}

func (f *aggregator) Decode(data string) (_ *accumulator, err error) {
	rest := data
	for i := 0; i < len(f.keys) && err == nil; i++ {
		_, rest, err = value.Decode(rest)
	}
	if err != nil {
		return nil, err
	}
	acc := &accumulator{strings.Clone(data[:len(data)-len(rest)]), make([]slot, len(f.calls))}
	return acc, f.decodeSlots(rest, acc.slots)
}

func (f *aggregator) decodeSlots(data string, slots []slot) error {
	return function.DecodeStates(data, f.folds, slots)
}
