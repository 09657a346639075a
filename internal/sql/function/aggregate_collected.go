package function

import (
	"math"
	"math/bits"
	"slices"

	"ottla.dev/ottla/internal/data/value"
)

// This file has the forms of aggregates for a query that ends. Such a query needs each result once, after the last
// row, so a percentile need not know its current value after each row. It only collects the values, and then selects.
//
// The Sets of such a call have one set. Update only adds to it, and Scan may be called once, for the result. Scan
// returns each occurrence of a member by itself, in the order of arrival, or with DISTINCT only the first.

func (c Call) collects() bool { return c.Bounded && !c.InSequence }

// Recount computes the state of a call with DISTINCT again from its set. It is for Sets whose Update may have reported
// the first occurrence of a member more than once.
func (a *Aggregate) Recount(s *State, sets Sets) {
	if !a.distinct {
		return
	}
	*s = State{}
	args := make(value.Row, a.call.Args)
	sets.Scan(0, nil, func(_ int64, payload string) bool {
		r := reader{data: payload}
		for i := 0; i < len(args) && !a.counts; i++ {
			args[i] = r.value()
		}
		s.count++
		a.fold.add(s, args, 1, sets)
		return true
	})
}

// Spill moves the values that a state has collected in memory to its Sets. It must precede AppendStates.
func (a *Aggregate) Spill(s *State, sets Sets) {
	if f, ok := a.fold.(*collectedPercentile); ok {
		f.ranked.spill(s, sets)
	}
}

// ShareValues makes a percentile use the values that first collects, and reports whether it can. Both calls must get
// the same values, and the result of first must be computed before the result of a.
func (a *Aggregate) ShareValues(first *Aggregate) bool {
	f, ok := a.fold.(*collectedPercentile)
	owner, ownerOK := first.fold.(*collectedPercentile)
	if !ok || !ownerOK || f.ranked.percentile != owner.ranked.percentile {
		return false
	}
	f.ranked = owner.ranked
	f.index = len(f.ranked.fractions)
	f.ranked.fractions = append(f.ranked.fractions, 0)
	return true
}

// Prefetch reads both ends of a state, to bring it into the CPU's cache. Its result means nothing.
func (s *State) Prefetch() int {
	n := int(s.count)
	if s.more != nil {
		n++
	}
	return n
}

// PrefetchParts is Prefetch for the memory that a sum of other values than integers has allocated.
func (s *State) PrefetchParts() int {
	if p, ok := s.more.(*sumParts); ok {
		return int(p.floats) + len(p.numerics)
	}
	return 0
}

// countOnly is embedded in the folds whose stored state is the number of rows.
type countOnly struct{}

func (countOnly) encode(dst []byte, s *State) []byte { return appendInts(dst, s.count) }
func (countOnly) decode(r *reader, s *State)         { s.count = r.int() }

// collectedPercentile is one of the percentiles of the same values. Only the first, whose index is 0, collects them.
type collectedPercentile struct {
	countOnly
	ranked *rankedValues
	index  int
}

// rankedValues finds the values at the positions of several percentiles.
type rankedValues struct {
	percentile
	fractions []float64
	found     [][2]value.Value // of the last group: for each fraction, the value at its position and the next
	buf       []byte
}

// numbers has the values of a group as long as a double can stand for each. Otherwise they are all in the set.
type numbers struct {
	values []float64
	// wholeKind is the kind of the values without a fraction, which percentile_disc must return as they were.
	wholeKind value.Kind
}

func (n *numbers) size() int {
	const fixedBytes = 32
	return fixedBytes + 8*cap(n.values)
}

// add appends a number, and reports false if value could not restore it.
func (n *numbers) add(v value.Value, continuous bool) bool {
	f := v.Float()
	if !v.IsNumber() || math.IsInf(f, 0) {
		return false
	}
	// percentile_cont takes all numbers as doubles.
	if !continuous {
		if n.wholeKind == value.Null && f == math.Trunc(f) {
			n.wholeKind = v.Kind
		}
		if n.value(f) != v {
			return false
		}
	}
	n.values = append(n.values, f)
	return true
}

func (n *numbers) value(f float64) value.Value {
	if n.wholeKind == value.Bigint && f == math.Trunc(f) && math.Abs(f) < math.MaxInt64 {
		return value.Int(int64(f))
	}
	return value.Float(f)
}

func (f *collectedPercentile) add(s *State, args value.Row, _ int64, sets Sets) {
	r := f.ranked
	r.fractions[f.index] = args[0].Float()
	if f.index > 0 {
		return
	}
	if s.count == 1 {
		s.more = new(numbers)
	}
	if n, inMemory := s.more.(*numbers); !inMemory || !n.add(args[1], r.continuous) {
		r.spill(s, sets)
		r.collect(args[1], sets)
	}
}

func (r *rankedValues) spill(s *State, sets Sets) {
	if n, inMemory := s.more.(*numbers); inMemory {
		for _, f := range n.values {
			r.collect(n.value(f), sets)
		}
		s.more = nil
	}
}

// collect adds a value to the set. Its member is that of percentile.member.
func (r *rankedValues) collect(v value.Value, sets Sets) {
	r.buf = value.AppendSortKey(r.buf[:0], v, r.descending, false)
	split := len(r.buf)
	r.buf = value.Append(r.buf, v)
	sets.Update(0, r.buf, r.buf[split:], false)
}

func (f *collectedPercentile) result(s *State, sets Sets) (value.Value, error) {
	r := f.ranked
	if f.index == 0 {
		r.found = append(r.found[:0], make([][2]value.Value, len(r.fractions))...)
		if n, inMemory := s.more.(*numbers); inMemory {
			r.selectFrom(n)
		} else {
			r.scan(s.count, sets)
		}
	}
	return r.between(r.found[f.index][0], r.found[f.index][1], r.fractions[f.index], s.count)
}

func (r *rankedValues) selectFrom(n *numbers) {
	const manyFractions = 8 // from which one sort is faster than a selection for each
	values := n.values
	isSorted := len(r.fractions) >= manyFractions
	if isSorted {
		slices.Sort(values)
	}
	for i, fraction := range r.fractions {
		at := int(r.position(fraction, int64(len(values)))) - 1
		if r.descending {
			at = len(values) - 1 - at
		}
		if !isSorted {
			partitionAt(values, at)
		}
		r.found[i][0] = n.value(values[at])
		switch {
		case r.descending && at > 0:
			r.found[i][1] = n.value(slices.Max(values[:at]))
		case !r.descending && at+1 < len(values):
			r.found[i][1] = n.value(slices.Min(values[at+1:]))
		}
	}
}

// partitionAt moves the values so that none before the index is higher than the value there, and none after it is
// lower. It is Hoare's quickselect, which sorts the rest if unlucky pivots make it take too many rounds.
func partitionAt(values []float64, index int) {
	const fewValues = 12
	for rounds := 3 * bits.Len(uint(len(values))); len(values) > fewValues && rounds > 0; rounds-- {
		first := values[0]
		middle := values[len(values)/2]
		pivot := max(min(first, middle), min(max(first, middle), values[len(values)-1]))
		i := 0
		j := len(values) - 1
		for i <= j {
			for values[i] < pivot {
				i++
			}
			for values[j] > pivot {
				j--
			}
			if i <= j {
				values[i], values[j] = values[j], values[i]
				i++
				j--
			}
		}
		switch {
		case index <= j:
			values = values[:j+1]
		case index >= i:
			values = values[i:]
			index -= i
		default: // the values between j and i equal the pivot
			return
		}
	}
	slices.Sort(values)
}

func (r *rankedValues) scan(count int64, sets Sets) {
	var position int64
	next := int64(1) // the next position that a fraction may need
	sets.Scan(0, nil, func(_ int64, payload string) bool {
		position++
		if position < next {
			return true
		}
		next = math.MaxInt64
		for i, fraction := range r.fractions {
			switch distance := position - r.position(fraction, count); {
			case distance < 0:
				next = min(next, position-distance)
			case distance <= 1:
				stored := reader{data: payload}
				r.found[i][distance] = stored.value().Clone()
				next = position + 1
			}
		}
		return next < math.MaxInt64
	})
}

// collectedMode finds the longest series of equal values in their sorted set.
type collectedMode struct {
	countOnly
	descending bool
	buf        []byte
}

func (f *collectedMode) add(_ *State, args value.Row, _ int64, sets Sets) {
	f.buf = value.AppendSortKey(f.buf[:0], args[0], f.descending, false)
	split := len(f.buf)
	f.buf = value.Append(f.buf, args[0])
	sets.Update(0, f.buf[:split], f.buf[split:], false)
}

func (*collectedMode) result(_ *State, sets Sets) (value.Value, error) {
	var best, current value.Value
	var highest, frequency int64
	var previous string
	sets.Scan(0, nil, func(_ int64, payload string) bool {
		if payload != previous {
			previous = payload
			r := reader{data: payload}
			v := r.value()
			if order, _ := value.Compare(v, current); order != 0 {
				frequency = 0
			}
			current = v
		}
		frequency++
		if frequency > highest {
			highest = frequency
			best = current
		}
		return true
	})
	return best.Clone(), nil
}
