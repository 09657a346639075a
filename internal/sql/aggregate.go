package sql

import (
	"maps"
	"math"
	"math/bits"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/value"
)

// aggregate is GROUP BY, or DISTINCT if it has no calls.
type aggregate struct {
	base
	input       node
	keys, calls []*expr
	columns     []*column // of the keys, then of the calls
	stars       []bool    // of DISTINCT: the keys that are whole records
	state       *column   // if it is set, the input has the partial states of a combine

	closing  closing // empty unless the query is live and groups by a window
	updating bool    // results are emitted at once, and retracted when they change
	retracts bool    // the input has retractions
	from     []*column
}

func (a *aggregate) push(conds []*expr) node {
	a.input = a.input.push(nil)
	return filtered(a, conds)
}

func (a *aggregate) follow(b *binder) bool {
	a.retracts = a.input.follow(b)
	a.closing = findClosing(a.input, a.keys)
	a.updating = len(a.closing) == 0
	// DISTINCT over an input without retractions emits each row once, and never takes it back.
	return a.updating && (a.retracts || len(a.calls) > 0)
}

func (a *aggregate) bound(e *expr, _ bool) (int64, bool) {
	if i := slices.Index(a.columns[:len(a.keys)], e.col); i >= 0 {
		return a.closing.bound(a.keys[i])
	}
	return 0, false
}

func (a *aggregate) prune([]*column) []*column {
	needed := withColumns(nil, slices.Concat(a.keys, a.closing.exprs())...)
	if a.state != nil {
		needed = append(needed, a.state)
	} else {
		needed = withColumns(needed, a.calls...)
	}
	a.from = a.input.prune(needed)
	return a.columns
}

func (a *aggregate) describe(q *Query) (string, []node) {
	text := "Aggregate " + q.text(", ", a.calls)
	held := "one row"
	switch {
	case len(a.calls) == 0:
		text = "Distinct " + q.text(", ", a.keys)
		held = "one row for each group"
	case len(a.keys) > 0:
		text = text + " by " + q.text(", ", a.keys)
		held = "one row for each group"
	}
	if slices.ContainsFunc(a.calls, a.needsSet) {
		held += ", and each distinct value"
	}
	text += describeCorrection(a.correction)
	return text + q.state(held, held+", until the window closes", !a.updating), []node{a.input}
}

// needsSet reports whether a call must remember all values: to recognize duplicates, or to find the next
// minimum or maximum when the current one is retracted.
func (a *aggregate) needsSet(call *expr) bool {
	return call.distinct || a.retracts && (call.op == "min" || call.op == "max")
}

func (a *aggregate) start(r *run, out sink) {
	f := newAggregator(r, a.from, a.keys, a.stars, a.calls, a.needsSet)
	spec := engine.Aggregation[value.Row, *accumulator, value.Row]{
		Key:    f.appendKey,
		New:    func(value.Row) *accumulator { return new(f.empty()) },
		Add:    f.add,
		Result: f.result,
		Equal:  slices.Equal[value.Row],
		Codec:  f,
		Size:   (*accumulator).size,
	}
	if !a.retracts && !slices.ContainsFunc(a.calls, a.needsSet) {
		spec.Merge = func(into, from *accumulator) { f.merge(into, from.slots) }
	}
	if a.state != nil {
		at := slices.Index(a.from, a.state)
		slots := make([]slot, len(a.calls))
		spec.Add = func(acc *accumulator, c Change, _ *engine.Sets) (int, error) {
			if c.Value[at].S == "" { // the empty state only marks the last row of a pane; see combine
				return 0, nil
			}
			err := f.decodeSlots(c.Value[at].S, slots)
			return f.merge(acc, slots), err
		}
	}
	if !a.updating {
		spec.Closes = a.closing.compile(a.from)
		spec.Correction = a.correction
		r.env.OnLate = r.lateRows("aggregate", a.from, a.state, a.calls)
	}
	if len(a.keys) == 0 { // without GROUP BY, an empty input has one result row too
		spec.Empty = func() value.Row { return f.result(spec.New(nil)) }
	}
	a.input.start(r, engine.Aggregate(r.stateOf(&a.base), spec, out))
}

// accumulator is the state of a group.
type accumulator struct {
	key   string // the stored form of its values
	slots []slot
}

// slot is the state of one call.
type slot struct {
	count             int64       // the number of values
	floats, intervals int64       // how many of them are doubles and intervals, which decides the kind of a sum
	high, low         int64       // the exact sum of bigints and intervals, in 128 bits
	floatSum          float64     // the sum of the doubles
	extreme           value.Value // of min and max
}

// size estimates the memory of the accumulator.
func (a *accumulator) size() int {
	const (
		accumulatorBytes = 48
		slotBytes        = 80
	)
	n := accumulatorBytes + len(a.key) + slotBytes*len(a.slots)
	for i := range a.slots {
		n += len(a.slots[i].extreme.S)
	}
	return n
}

// aggregator applies rows to accumulators, and is their codec.
type aggregator struct {
	compiler        compiler
	keys            []eval
	stars           []bool
	calls           []aggregateCall
	problems        *problems
	key             value.Row // of the last row, so that each key is computed once
	member, payload []byte
	rows            arena
}

// newAggregator returns an aggregator of rows with a layout. needsSet may be nil.
func newAggregator(
	r *run, layout []*column, keys []*expr, stars []bool, calls []*expr, needsSet func(*expr) bool,
) *aggregator {
	c := r.compiler(layout)
	f := &aggregator{keys: c.all(keys), stars: stars, key: make(value.Row, len(keys)), problems: r.problems}
	f.compiler = c
	for _, e := range calls {
		f.calls = append(f.calls, aggregateCall{
			expr:   e,
			arg:    c.compile(e.args[0]),
			filter: c.condition(conjuncts(e.args[1])...),
			set:    needsSet != nil && needsSet(e),
		})
	}
	return f
}

// aggregateCall is a compiled call of an aggregate function.
type aggregateCall struct {
	*expr
	arg    eval
	filter func(value.Row) bool
	set    bool // its values go through engine.Sets; see needsSet
}

// appendKey appends the key of a row's group. It also leaves the key's values in f.key, where empty finds
// them: the engine always asks for a row's key before it asks for a new accumulator.
func (f *aggregator) appendKey(dst []byte, row value.Row) []byte {
	for i, key := range f.keys {
		f.key[i] = key(row)
		if i < len(f.stars) && f.stars[i] {
			dst = appendRecordKey(dst, f.key[i])
		} else {
			dst = value.AppendKey(dst, f.key[i])
		}
	}
	return dst
}

// appendRecordKey is value.AppendKey for *, in which a missing field equals one that is NULL.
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
	f.member = value.RowCodec{}.Append(f.member[:0], f.key)
	return accumulator{string(f.member), make([]slot, len(f.calls))}
}

func (f *aggregator) appendKeyValues(row value.Row, acc *accumulator) value.Row {
	for data := acc.key; data != ""; {
		var v value.Value
		v, data, _ = value.Decode(data) // it was checked when the accumulator was decoded
		row = append(row, v)
	}
	return row
}

func (f *aggregator) add(acc *accumulator, c Change, sets *engine.Sets) (grown int, err error) {
	for i := range f.calls {
		call := &f.calls[i]
		s := &acc.slots[i]
		if !call.filter(c.Value) {
			continue
		}
		v := call.arg(c.Value)
		before := len(s.extreme.S)
		switch {
		case v.IsNull():
		case (call.op == "sum" || call.op == "avg") && !v.IsNumber() && v.Kind != value.Interval:
			f.problems.report(call.expr, errKind, isSkipped, v)
		case call.set:
			err = f.addToSet(i, s, v, c.Retract, sets)
		default:
			f.addValue(call, s, v, c.Retract)
		}
		grown += len(s.extreme.S) - before
		if err != nil {
			break
		}
	}
	return grown, err
}

// addToSet adds a value to the set of call i or removes it, and updates the slot only if that was the value's
// first or last occurrence. The set of max is in descending order, so its first member is the extreme too.
func (f *aggregator) addToSet(i int, s *slot, v value.Value, retract bool, sets *engine.Sets) error {
	call := &f.calls[i]
	f.member = f.compiler.sortKey(f.member[:0], v, call.op == "max", false)
	f.payload = f.payload[:0]
	if call.op != "count" {
		f.payload = value.Append(f.payload, v)
	}
	stored, changed, err := sets.Update(i, f.member, f.payload, retract)
	if err != nil || !changed {
		return err
	}
	// This is min or max, and the extreme may be gone. Start again from the first value that remains.
	if !call.distinct && retract {
		s.extreme = value.Value{}
		if stored, changed, err = sets.First(i); err != nil || !changed {
			return err
		}
	}
	// Equal values can differ in kind, as 3 and 3.0 do. Take back the one that was added.
	if stored != "" {
		if v, _, err = value.Decode(stored); err != nil {
			return err
		}
	}
	f.addValue(call, s, v, retract)
	return nil
}

func (f *aggregator) addValue(call *aggregateCall, s *slot, v value.Value, retract bool) {
	step := int64(1)
	if retract {
		step = -1
	}
	s.count += step
	switch call.op {
	case "min", "max":
		order, comparable := value.Compare(v, s.extreme)
		if !comparable && !s.extreme.IsNull() {
			f.problems.report(call.expr, errIncomparable, isOrdered, s.extreme, v)
		}
		if s.extreme.IsNull() || order != 0 && (order > 0) == (call.op == "max") {
			s.extreme = v.Clone()
		}
	case "sum", "avg":
		s.sum(v, step)
	}
}

// merge adds the slots of later rows, and returns by how many bytes the accumulator grew.
func (f *aggregator) merge(acc *accumulator, from []slot) (grown int) {
	for i := range from {
		call := &f.calls[i]
		s := &acc.slots[i]
		other := &from[i]
		before := len(s.extreme.S)
		// Only min and max have an extreme, and they use nothing else of the slot.
		if !other.extreme.IsNull() {
			f.addValue(call, s, other.extreme, false)
			grown += len(s.extreme.S) - before
			continue
		}
		low, carry := bits.Add64(uint64(s.low), uint64(other.low), 0)
		s.low = int64(low)
		s.high += other.high + int64(carry)
		s.count += other.count
		s.floats += other.floats
		s.intervals += other.intervals
		s.floatSum += other.floatSum
	}
	return grown
}

// sum adds a value if step is 1, and subtracts it if step is -1.
func (s *slot) sum(v value.Value, step int64) {
	if v.Kind == value.Double {
		s.floats += step
		s.floatSum += float64(step) * v.Float()
		if s.floats == 0 {
			s.floatSum = 0 // drops the rounding errors of retractions
		}
		return
	}
	if v.Kind == value.Interval {
		s.intervals += step
	}
	operation := bits.Add64
	if step < 0 {
		operation = bits.Sub64
	}
	low, carry := operation(uint64(s.low), uint64(v.N), 0)
	s.low = int64(low)
	s.high += step * (v.N>>63 + int64(carry)) // v.N>>63 is the high word of v.N, extended to 128 bits
}

// total returns the result of sum or avg. It is an interval if all values were, and an error if only some
// were.
func (s *slot) total(average bool) (value.Value, error) {
	fits := s.high == s.low>>63 // the high word is only the sign of the low one
	sum := float64(s.low)
	if !fits {
		sum = math.Ldexp(float64(s.high), 64) + float64(uint64(s.low))
	}
	sum += s.floatSum
	if average {
		sum /= float64(s.count)
	}
	switch {
	case s.count == 0:
		return value.Value{}, nil
	case s.intervals == s.count:
		return timeArithmetic('*', value.Duration(1), value.Float(sum)) // rounds, and checks the range
	case s.intervals > 0:
		return value.Value{}, errKind
	case average || s.floats > 0:
		return finite(sum)
	case !fits:
		return value.Value{}, errOverflow
	}
	return value.Int(s.low), nil
}

func (f *aggregator) result(acc *accumulator) value.Row {
	row := f.appendKeyValues(f.rows.new(len(f.keys) + len(acc.slots))[:0], acc)
	for i := range acc.slots {
		s := &acc.slots[i]
		v := s.extreme
		switch call := f.calls[i]; call.op {
		case "count":
			v = value.Int(s.count)
		case "sum", "avg":
			var err error
			if v, err = s.total(call.op == "avg"); err != nil {
				v = f.problems.report(call.expr, err, becomesNull)
			}
		}
		row = append(row, v)
	}
	return row
}

// Append stores the key, and what each call uses of its slot.
func (f *aggregator) Append(dst []byte, acc *accumulator) []byte {
	return f.appendSlots(append(dst, acc.key...), acc.slots)
}

func (f *aggregator) appendSlots(dst []byte, slots []slot) []byte {
	for i := range slots {
		s := &slots[i]
		switch f.calls[i].op {
		case "count":
			dst = value.Append(dst, value.Int(s.count))
		case "min", "max":
			dst = value.Append(dst, s.extreme)
		default:
			floatBits := int64(math.Float64bits(s.floatSum))
			for _, n := range [...]int64{s.count, s.floats, s.intervals, s.high, s.low, floatBits} {
				dst = value.Append(dst, value.Int(n))
			}
		}
	}
	return dst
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

func (f *aggregator) decodeSlots(data string, slots []slot) (err error) {
	next := func() (v value.Value) {
		if err == nil {
			v, data, err = value.Decode(data)
		}
		return v
	}
	for i := range slots {
		s := &slots[i]
		switch f.calls[i].op {
		case "count":
			s.count = next().N
		case "min", "max":
			s.extreme = next().Clone()
		default:
			*s = slot{
				count:     next().N,
				floats:    next().N,
				intervals: next().N,
				high:      next().N,
				low:       next().N,
				floatSum:  math.Float64frombits(uint64(next().N)),
			}
		}
	}
	return err
}

func (a *aggregate) stored() (string, fields) {
	return "aggregate", fields{
		"input":      &a.input,
		"store":      &a.store,
		"keys":       &a.keys,
		"stars":      &a.stars,
		"calls":      &a.calls,
		"state":      &a.state,
		"closing":    &a.closing,
		"updating":   &a.updating,
		"retracts":   &a.retracts,
		"from":       &a.from,
		"correction": &a.correction,
	}
}
