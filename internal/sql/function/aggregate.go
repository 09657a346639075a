package function

import (
	"slices"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/data/value"
)

// Call describes a call of an aggregate.
type Call struct {
	Name     string
	Args     int // without the keys of ORDER BY, which follow the arguments in a row
	Order    []Direction
	Distinct bool
	Retracts bool // rows may be removed again
	// InSequence makes the order of additions that of a list. Rows must then be removed in that order too.
	InSequence bool
	// Bounded is set in a query that ends. Unless the call is InSequence, its Sets then only collect; see
	// aggregate_collected.go.
	Bounded bool
	// Version1 selects the result kinds of plans of version 1, which had no numerics.
	Version1 bool
	// Decimal means that doubles come from JSON, and are added as the decimals that they stand for.
	Decimal bool
	// SortKey is value.AppendSortKey, or the form of it that the stored state has.
	SortKey func(dst []byte, v value.Value, descending, nullsFirst bool) []byte
	// Incomparable is called when min or max orders values of different kinds.
	Incomparable func(a, b value.Value)
}

// Direction is the order of one key.
type Direction struct{ Descending, NullsFirst bool }

// Sets are the ordered multisets of one call and group, for state that grows with the input. They are numbered from
// 0. An implementation that can fail keeps its first error for the caller of the Aggregate.
type Sets interface {
	// Update adds a member or removes it, and reports whether that was its first or last occurrence. It returns the
	// payload that was added with the first.
	Update(set int, member, payload []byte, retract bool) (stored string, changed bool)
	// Scan calls f for the members that are not below from, in order, until it returns false.
	Scan(set int, from []byte, f func(count int64, payload string) bool)
}

// State is the state of one call in one group. The zero value is that of no rows.
type State struct {
	count   int64
	ints    exact.IntSum
	extreme value.Value
	more    extension // what the common aggregates do not need, so that they do not allocate
}

type extension interface{ size() int }

// extend returns the extension of a state, and creates it if there is none.
func extend[T any, P interface {
	*T
	extension
}](s *State) P {
	if s.more == nil {
		s.more = P(new(T))
	}
	return s.more.(P) // a fold uses only one type
}

// Count is Update for count(*), which needs nothing of a row.
func (s *State) Count(retract bool) {
	if retract {
		s.count--
	} else {
		s.count++
	}
}

// Size estimates the bytes that a state has allocated.
func (s *State) Size() int {
	if s.more == nil {
		return len(s.extreme.S)
	}
	return len(s.extreme.S) + s.more.size()
}

// fold is the implementation of an aggregate.
type fold interface {
	// add adds a row if step is 1, and removes it if step is -1. s.count already includes the step.
	add(s *State, args value.Row, step int64, sets Sets)
	// result is called only if s.count is positive.
	result(s *State, sets Sets) (value.Value, error)
	encode(dst []byte, s *State) []byte
	decode(r *reader, s *State)
}

// merger is a fold that needs no Sets unless rows are removed.
type merger interface {
	// merge adds the state of other rows, apart from the count.
	merge(into, from *State)
}

// Aggregate is a compiled call. It is not safe for concurrent use.
type Aggregate struct {
	call            Call
	signatures      Function
	fold            fold
	merger          merger
	counts          bool // it is count, which needs nothing but State.count
	distinct        bool // it must pass only the first occurrence of a row to the fold
	member, payload []byte
	reader          reader // for DecodeStates, which would otherwise allocate one
}

// NewAggregate compiles a call of f, for which IsAggregate is true.
func (f Function) NewAggregate(call Call) *Aggregate {
	a := &Aggregate{call: call, signatures: f.taking(call.Args), fold: f[0].fold(call)}
	a.merger, _ = a.fold.(merger)
	_, a.counts = a.fold.(counter)
	_, isList := a.fold.(*list)
	a.distinct = call.Distinct && !isList
	return a
}

// NeedsSets reports whether the call keeps its values in Sets. Only other calls can be merged.
func (a *Aggregate) NeedsSets() bool {
	_, isExtreme := a.fold.(*extreme)
	return a.call.Distinct || a.merger == nil || isExtreme && a.call.Retracts
}

// ReadsSets reports whether Result needs the Sets.
func (a *Aggregate) ReadsSets() bool {
	_, isList := a.fold.(*list)
	return isList
}

// Update adds a row or removes one that was added. It reports false if it has skipped the row because a value is of
// a wrong kind. sets may be nil unless NeedsSets is true.
func (a *Aggregate) Update(s *State, row value.Row, retract bool, sets Sets) bool {
	args := row[:a.call.Args]
	if !a.signatures[0].TakesNull && slices.ContainsFunc(args, value.Value.IsNull) {
		return true
	}
	if !a.counts && !a.accepts(args) {
		return false
	}
	if a.distinct && !a.changesSet(args, retract, sets) {
		return true
	}
	step := int64(1)
	if retract {
		step = -1
	}
	s.count += step
	a.fold.add(s, row, step, sets)
	return true
}

func (a *Aggregate) accepts(args value.Row) bool {
	for i := range a.signatures {
		if a.signatures[i].rejected(args) < 0 {
			return true
		}
	}
	return false
}

// changesSet reports whether this is the first or last occurrence of the arguments. Equal values can differ in kind,
// as 3 and 3.0 do, so it replaces the arguments with those that were added.
func (a *Aggregate) changesSet(args value.Row, retract bool, sets Sets) bool {
	a.member = a.member[:0]
	a.payload = a.payload[:0]
	for _, v := range args {
		a.member = a.call.SortKey(a.member, v, false, false)
		if !a.counts {
			a.payload = value.Append(a.payload, v)
		}
	}
	stored, changed := sets.Update(0, a.member, a.payload, retract)
	if changed && stored != "" {
		r := reader{data: stored}
		for i := range args {
			args[i] = r.value()
		}
	}
	return changed
}

// Merge adds the state of other rows. If NeedsSets is true, both states must have collected into the same Sets, and
// have been spilled.
func (a *Aggregate) Merge(into, from *State) {
	into.count += from.count
	if a.merger != nil {
		a.merger.merge(into, from)
	}
}

// Result returns the value of the aggregate. sets may be nil unless ReadsSets is true.
func (a *Aggregate) Result(s *State, sets Sets) (value.Value, error) {
	if s.count == 0 && !a.counts {
		return value.Value{}, nil
	}
	return a.fold.result(s, sets)
}

// AppendStates appends the stored form of one state for each call.
//
// What version 1 did not store of a sum follows all states, and only if there is any. So the states of version 1 are
// valid.
func AppendStates(dst []byte, calls []*Aggregate, states []State) []byte {
	hasTail := false
	for i, a := range calls {
		dst = a.fold.encode(dst, &states[i])
		if parts, ok := states[i].more.(*sumParts); ok {
			hasTail = hasTail || parts.needsTail()
		}
	}
	for i := 0; hasTail && i < len(calls); i++ {
		if _, isSum := calls[i].fold.(*sum); isSum {
			dst = partsOf(&states[i]).encodeTail(dst)
		}
	}
	return dst
}

// DecodeStates reads all that AppendStates has written. The states do not refer to data.
func DecodeStates(data string, calls []*Aggregate, states []State) error {
	if len(calls) == 0 {
		return nil
	}
	r := &calls[0].reader
	*r = reader{data: data}
	for i, a := range calls {
		states[i] = State{}
		a.fold.decode(r, &states[i])
	}
	for i := 0; r.data != "" && i < len(calls); i++ {
		if _, isSum := calls[i].fold.(*sum); isSum {
			extend[sumParts](&states[i]).decodeTail(r)
		}
	}
	return r.err
}

// reader decodes stored values, and keeps the first error.
type reader struct {
	data string
	err  error
}

func (r *reader) value() (v value.Value) {
	if r.err == nil {
		v, r.data, r.err = value.Decode(r.data)
	}
	return v
}

func (r *reader) int() int64 { return r.value().N }

func (r *reader) decimal() exact.Decimal {
	d, _ := exact.Parse(r.value().S) // it is 0 after an error
	return d
}

func appendInts(dst []byte, all ...int64) []byte {
	for _, n := range all {
		dst = value.Append(dst, value.Int(n))
	}
	return dst
}

func appendDecimal(dst []byte, d exact.Decimal) []byte {
	return value.Append(dst, value.String(d.String()))
}

// counter is count.
type counter struct{}

func (counter) add(*State, value.Row, int64, Sets) {}
func (counter) merge(_, _ *State)                  {}

func (counter) result(s *State, _ Sets) (value.Value, error) { return value.Int(s.count), nil }
func (counter) encode(dst []byte, s *State) []byte           { return appendInts(dst, s.count) }
func (counter) decode(r *reader, s *State)                   { s.count = r.int() }
