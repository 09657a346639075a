package function

import (
	"encoding/binary"

	"ottla.dev/ottla/internal/data/value"
)

func valueAggregates() []Signature {
	return []Signature{
		{
			Name: "min", Params: params{Any}, Returns: likeFirst, fold: newExtreme,
			Doc: "The lowest value", Example: "min(price)", Result: "1.50",
		},
		{
			Name: "max", Params: params{Any}, Returns: likeFirst, fold: newExtreme,
			Doc: "The highest value", Example: "max(name)", Result: "c",
		},
		{
			Name: "any_value", Params: params{Any}, Returns: likeFirst, fold: newExtreme,
			Doc: "One of the values: the lowest", Example: "any_value(name)", Result: "a",
		},
		{
			Name: "bool_and", Aliases: []string{"every"}, Params: params{Boolean}, Returns: "boolean",
			fold: func(Call) fold { return truth{all: true} },
			Doc:  "Whether all values are true", Example: "bool_and(n > 1)", Result: "false",
		},
		{
			Name: "bool_or", Params: params{Boolean}, Returns: "boolean", fold: func(Call) fold { return truth{} },
			Doc: "Whether any value is true", Example: "bool_or(n > 1)", Result: "true",
		},
		{
			Name: "bit_and", Params: params{Bigint}, Returns: likeFirst,
			fold: func(Call) fold { return bitwise(func(ones, count int64) bool { return ones == count }) },
			Doc:  "The bits that all values have", Example: "bit_and(n + 1)", Result: "0",
		},
		{
			Name: "bit_or", Params: params{Bigint}, Returns: likeFirst,
			fold: func(Call) fold { return bitwise(func(ones, _ int64) bool { return ones > 0 }) },
			Doc:  "The bits that any value has", Example: "bit_or(n)", Result: "7",
		},
		{
			Name: "bit_xor", Params: params{Bigint}, Returns: likeFirst,
			fold: func(Call) fold { return bitwise(func(ones, _ int64) bool { return ones%2 == 1 }) },
			Doc:  "The bits that an odd number of values have", Example: "bit_xor(n + 1)", Result: "4",
		},
		{
			Name: "string_agg", Params: params{Text, Text}, Returns: "text", TakesNull: true, fold: newList(joinedText),
			Doc:     "The values that are not NULL, with a separator",
			Example: "string_agg(name, ', ' ORDER BY n DESC)", Result: "c, b, a",
		},
		{
			Name: "array_agg", Params: params{Any}, Returns: arrayOfFirst, TakesNull: true, fold: newList(joinedArray),
			Doc: "All values, also NULL", Example: "array_agg(n ORDER BY price)", Result: "[2,4,1]",
		},
	}
}

// extreme is min and max. If rows can be removed, it keeps all values in a set whose first member is the result.
type extreme struct {
	Call
	highest         bool
	member, payload []byte
}

func newExtreme(c Call) fold {
	f := &extreme{Call: c, highest: c.Name == "max"}
	if c.Bounded && c.InSequence && c.Retracts {
		return slidingExtreme{f}
	}
	return f
}

func (f *extreme) add(s *State, args value.Row, step int64, sets Sets) {
	v := args[0]
	changed := true
	if f.Retracts {
		f.member = f.SortKey(f.member[:0], v, f.highest, false)
		f.payload = value.Append(f.payload[:0], v)
		_, changed = sets.Update(0, f.member, f.payload, step < 0)
	}
	switch {
	case !changed:
	case step > 0:
		f.offer(s, v)
	case equal(v, s.extreme):
		s.extreme = firstValue(sets, 0, f.member)
	}
	s.count = presence(s.extreme)
}

// presence stands in for the number of rows, which the stored state of an extreme does not have.
func presence(v value.Value) int64 {
	if v.IsNull() {
		return 0
	}
	return 1
}

// firstValue returns the payload of the first member of a set that is not below from, or NULL. Starting at a known
// place spares the store from reading past the members that were deleted before it.
func firstValue(sets Sets, set int, from []byte) (v value.Value) {
	sets.Scan(set, from, func(_ int64, payload string) bool {
		r := reader{data: payload}
		v = r.value().Clone()
		return false
	})
	return v
}

func (f *extreme) offer(s *State, v value.Value) {
	if s.extreme.IsNull() {
		s.extreme = v.Clone()
		return
	}
	order, comparable := value.Compare(v, s.extreme)
	if !comparable {
		f.Incomparable(s.extreme, v)
	}
	if order != 0 && (order > 0) == f.highest {
		s.extreme = v.Clone()
	}
}

func (f *extreme) merge(into, from *State) {
	if !from.extreme.IsNull() {
		f.offer(into, from.extreme)
	}
}

func (*extreme) result(s *State, _ Sets) (value.Value, error) { return s.extreme, nil }
func (*extreme) encode(dst []byte, s *State) []byte           { return value.Append(dst, s.extreme) }

func (*extreme) decode(r *reader, s *State) {
	s.extreme = r.value().Clone()
	s.count = presence(s.extreme)
}

// truth is bool_and and bool_or. State.ints counts the true values.
type truth struct{ all bool }

func (truth) add(s *State, args value.Row, step int64, _ Sets) { s.ints.Add(step * args[0].N) }
func (truth) merge(into, from *State)                          { into.ints.Merge(from.ints) }
func (truth) encode(dst []byte, s *State) []byte               { return appendInts(dst, s.count, s.ints.Low) }

func (truth) decode(r *reader, s *State) {
	s.count = r.int()
	s.ints.Add(r.int())
}

func (f truth) result(s *State, _ Sets) (value.Value, error) {
	if f.all {
		return value.Bool(s.ints.Low == s.count), nil
	}
	return value.Bool(s.ints.Low > 0), nil
}

// bitwise decides each bit of the result from the number of values that have it.
type bitwise func(ones, count int64) bool

type bitCounts [64]int64

func (c *bitCounts) size() int { return 8 * len(c) }

func (bitwise) add(s *State, args value.Row, step int64, _ Sets) {
	counts := extend[bitCounts](s)
	for bit := range counts {
		counts[bit] += step * (args[0].N >> bit & 1)
	}
}

func (bitwise) merge(into, from *State) {
	counts := extend[bitCounts](into)
	for bit, ones := range extend[bitCounts](from) {
		counts[bit] += ones
	}
}

func (f bitwise) result(s *State, _ Sets) (value.Value, error) {
	var n int64
	for bit, ones := range extend[bitCounts](s) {
		if f(ones, s.count) {
			n |= 1 << bit
		}
	}
	return value.Int(n), nil
}

func (bitwise) encode(dst []byte, s *State) []byte {
	return appendInts(appendInts(dst, s.count), extend[bitCounts](s)[:]...)
}

func (bitwise) decode(r *reader, s *State) {
	s.count = r.int()
	counts := extend[bitCounts](s)
	for bit := range counts {
		counts[bit] = r.int()
	}
}

// list is an aggregate whose result has all values. They are in a set, in the order of ORDER BY and then in their
// own, so that the result does not depend on the order of arrival.
type list struct {
	Call
	build           func(next rowSource) (value.Value, error)
	member, payload []byte
}

// rowSource yields the arguments of each row. It reuses the slice.
type rowSource = func(yield func(value.Row) bool)

// listPlaces counts the rows that were added and removed, which gives each its place in a sequence.
type listPlaces struct{ added, removed int64 }

func (*listPlaces) size() int { return 16 }

func newList(build func(rowSource) (value.Value, error)) func(Call) fold {
	return func(c Call) fold { return &list{Call: c, build: build} }
}

func (f *list) add(s *State, row value.Row, step int64, sets Sets) {
	f.member = f.member[:0]
	for i, d := range f.Order {
		f.member = value.AppendSortKey(f.member, row[f.Args+i], d.Descending, d.NullsFirst)
	}
	if f.InSequence && !f.Distinct {
		places := extend[listPlaces](s)
		next := &places.added
		if step < 0 {
			next = &places.removed
		}
		f.member = binary.BigEndian.AppendUint64(f.member, uint64(*next))
		*next++
	}
	f.payload = f.payload[:0]
	for _, v := range row[:f.Args] {
		f.member = value.AppendSortKey(f.member, v, false, false)
		f.payload = value.Append(f.payload, v)
	}
	if !f.Distinct { // equal values can be printed differently, as 1.0 and 1.00 are
		f.member = append(f.member, f.payload...)
	}
	sets.Update(0, f.member, f.payload, step < 0)
}

func (f *list) result(_ *State, sets Sets) (value.Value, error) {
	return f.build(func(yield func(value.Row) bool) {
		args := make(value.Row, f.Args)
		sets.Scan(0, nil, func(count int64, payload string) bool {
			r := reader{data: payload}
			for i := range args {
				args[i] = r.value()
			}
			if f.Distinct {
				count = 1
			}
			for range count {
				if !yield(args) {
					return false
				}
			}
			return true
		})
	})
}

func (f *list) encode(dst []byte, s *State) []byte {
	dst = appendInts(dst, s.count)
	if f.InSequence {
		places := extend[listPlaces](s)
		dst = appendInts(dst, places.added, places.removed)
	}
	return dst
}

func (f *list) decode(r *reader, s *State) {
	s.count = r.int()
	if f.InSequence {
		s.more = &listPlaces{added: r.int(), removed: r.int()}
	}
}

func joinedText(rows rowSource) (value.Value, error) {
	var text []byte
	found := false
	for args := range rows {
		if args[0].IsNull() {
			continue
		}
		if found {
			text = append(text, args[1].S...)
		}
		found = true
		if text = append(text, args[0].S...); len(text) > MaxText {
			return value.Value{}, ErrTooLarge
		}
	}
	if !found {
		return value.Value{}, nil
	}
	return value.String(string(text)), nil
}

func joinedArray(rows rowSource) (value.Value, error) {
	var b arrayBuilder
	for args := range rows {
		if !b.add(args[0]) {
			break
		}
	}
	return b.array()
}
