package sql

import (
	"slices"

	"github.com/zeebo/xxh3"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
)

// This file saves work in a join such as orders o JOIN customers c ON o.customer = c.id WHERE c.vip. A query over
// history stores the rows of the large table orders until it has read all their versions, and then decodes each row
// again for the join. But it reads the shorter input first, so the keys of the few matching customers are known by
// then. They are collected in a Bloom filter, and the table does not emit the rows that can have no partner. It still
// stores them, because a later version may inherit their values. A false positive only costs time, because the join
// still compares the keys.

// minFilteredOffsets is the size of a table from which a keyFilter is worth its memory.
const minFilteredOffsets = 10_000

// keyFilter is a Bloom filter of the keys of one side of a join, and the sink of that side.
type keyFilter struct {
	sink
	keyOf func([]byte, value.Row) []byte
	words [1 << 14]uint64 // about one false positive in 15 at 150,000 keys
	ended bool
	buf   []byte
}

// filterByKeys returns the sink for one side of a join, through which a table on the other side learns its keys.
func (j *join) filterByKeys(r *run, side int, out sink) sink {
	other := 1 - side
	// An outer side needs its unmatched rows. Untyped keys must reach the join, which warns if their kinds differ. In a
	// live query no side ends, so the filter would never be complete.
	isUntyped := func(key *expr) bool { return key.typ.Kind == value.Null }
	if r.Follow || j.preserved[other] || len(j.equalities) == 0 ||
		slices.ContainsFunc(slices.Concat(j.keys[:]...), isUntyped) {
		return out
	}
	l, keys := tableWith(j.inputs[other], j.keys[other])
	// singleTask marks a table of change events, which must check every row for values that the topic lacks.
	if l == nil || l.singleTask || !l.isLarge() {
		return out
	}
	f := &keyFilter{sink: out, keyOf: r.quietCompiler(j.from[side]).key(j.keys[side])}
	keyOf := r.quietCompiler(l.from).key(keys)
	l.joinable = append(l.joinable, func(row value.Row) bool {
		// Until this side has ended, any key may still appear.
		if !f.ended {
			return true
		}
		word, bits := f.locate(keyOf, row)
		return *word&bits == bits
	})
	return f
}

// tableWith traces join keys down to the columns of one table, and returns the table's latest node and these columns.
// It returns nil unless dropping a row of the table affects only results with that row's keys. An outer join on the way
// may pad the keys instead, but NULL finds no partner either.
func tableWith(n node, keys []*expr) (*latest, []*expr) {
	columns, plain := plainColumns(keys)
	if !plain {
		return nil, nil
	}
	switch n := n.(type) {
	case *latest:
		if len(intersection(columns, n.from)) == len(columns) {
			return n, keys
		}
	case *project:
		return tableWith(n.input, each(keys, func(e *expr) *expr { return e.substitute(n.columns, n.exprs) }))
	// Only grouping keys are traced further. The result of an aggregate call matches no column of a table.
	case *aggregate:
		if hasOuterJoin(n) { // its padded rows would change the group of NULL
			return nil, nil
		}
		groups := n.columns[:len(n.keys)]
		return tableWith(n.input, each(keys, func(e *expr) *expr { return e.substitute(groups, n.keys) }))
	case *filter, *join:
		for _, input := range inputsOf(n) {
			if l, found := tableWith(*input, keys); l != nil {
				return l, found
			}
		}
	}
	return nil, nil
}

func hasOuterJoin(n node) bool {
	return slices.ContainsFunc(nodesOf[*join](n), func(j *join) bool { return !j.isInner() })
}

func (l *latest) isLarge() (large bool) {
	for _, s := range nodesOf[*scan](l) {
		_, _, offsets := s.reader.Extent()
		large = offsets >= minFilteredOffsets
	}
	return large
}

// locate returns the word of the filter for a row's key, and the key's three bits in that word.
func (f *keyFilter) locate(keyOf func([]byte, value.Row) []byte, row value.Row) (word *uint64, bits uint64) {
	f.buf = keyOf(f.buf[:0], row)
	h := xxh3.Hash(f.buf)
	return &f.words[h>>32%uint64(len(f.words))], 1<<(h&63) | 1<<(h>>6&63) | 1<<(h>>12&63)
}

func (f *keyFilter) Push(batch []Change) error {
	for _, c := range batch {
		word, bits := f.locate(f.keyOf, c.Value)
		*word |= bits
	}
	return f.sink.Push(batch)
}

func (f *keyFilter) Advance(watermark int64) error {
	f.ended = watermark == engine.End
	return f.sink.Advance(watermark)
}
