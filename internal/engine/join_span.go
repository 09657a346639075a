package engine

import (
	"cmp"
	"slices"
	"strings"
)

// This file finds the partners of a record in a BoundedJoin whose condition is more than an equality. For
// v.ip BETWEEN n.first AND n.last, a visit has the span [ip, ip] and a network the span [first, last], and only records
// whose spans overlap are compared. An equality in a branch of OR is a span of one key, and each branch has its own
// spans. The spans of the build side are kept in an interval tree.
//
// A query such as "count the earlier orders of each order" has far more pairs than results. With a Reduction, a
// subtree whose records all match is replaced by a few records that stand for them, so a record gets a logarithmic
// number of partners.

// Span is a range of keys, with both ends. Two records can match only if they have spans of the same Lookup that
// overlap, or whose classes differ.
type Span struct {
	Lookup int
	// Class tells apart keys that cannot be compared as bytes, such as numbers and text.
	Class     []byte
	Low, High []byte
}

// Reduction describes which records can stand for a set of records that all match one record of the other side. It
// requires that two records match if their spans overlap by more than an end, and that a record has at most one span.
type Reduction[T any] struct {
	// Summarize returns one record for all. It gets them in their order of arrival, and may change them.
	Summarize func(records []T) T
	// If Summarize is nil, the first Limit records in this order stand for all. Ties go by the order of arrival.
	Order func(dst []byte, v T) []byte
	Limit int
}

const (
	// minIndexed is the number of records of a join key from which an index is faster than comparing them all.
	minIndexed = 4
	// minReduced is the size of the smallest subtree that is reduced.
	minReduced = 6
	// spanBytes estimates the memory of a record's span in an index.
	spanBytes = 96
)

// spanIndex has the spans of the records of one join key.
type spanIndex struct{ trees []*spanTree }

// spanTree is an interval tree of the spans of one lookup and class. They are sorted by their low ends. The root of the
// subtree with the spans [from, to) is the span in their middle.
type spanTree struct {
	lookup  int
	class   string
	spans   []treeSpan
	reduced [][]partner // by the root of a subtree
}

type treeSpan struct {
	low, high       string
	record          int32
	lowest, highest int32 // the spans of its subtree with the lowest and the highest high end
}

// compare also orders by the high ends, because with a single inequality all low ends can be equal.
func (s treeSpan) compare(other treeSpan) int {
	if order := strings.Compare(s.low, other.low); order != 0 {
		return order
	}
	return strings.Compare(s.high, other.high)
}

// partner is a record of the build side.
type partner struct {
	number int
	record string // set if Reduction.Summarize has returned it
}

// spanSearch is the state of a probe.
type spanSearch struct {
	index     *spanIndex
	low, high []byte
	partners  []partner  // the records that may match
	certain   []partner  // with a Reduction, further records, which do match
	add       func(Span) // searches the index for a span; it is built once, so that a probe allocates no closure
	err       error
}

// probeIndex is probe for a join key with many records, of which first is the first.
func (j *boundedInput[T, Other, Out]) probeIndex(v *T, size, first int) (found bool, err error) {
	build := j.other
	s := &build.search
	if s.index, err = build.indexOf(first); err != nil {
		return false, err
	}
	if s.add == nil {
		s.add = build.searchIndex
	}
	s.partners = s.partners[:0]
	s.certain = s.certain[:0]
	j.Spans(*v, s.add)
	if s.err != nil {
		return false, s.err
	}
	if len(s.certain) > 0 && build.Reduction.Summarize == nil {
		s.certain = build.best(s.certain)
	}
	s.partners = append(s.partners, s.certain...)
	// Several spans may have found the same record. The order of arrival is the order without an index.
	slices.SortFunc(s.partners, partner.compare)
	for i, p := range s.partners {
		if i > 0 && p.number == s.partners[i-1].number {
			continue
		}
		paired, err := j.pair(v, size, p.number, build.recordOf(p))
		if err != nil {
			return false, err
		}
		found = found || paired
	}
	return found, nil
}

func (p partner) compare(other partner) int { return cmp.Compare(p.number, other.number) }

func (j *boundedInput[T, Other, Out]) recordOf(p partner) string {
	if p.record == "" {
		_, p.record = j.records.At(p.number)
	}
	return p.record
}

// indexOf returns the index of the join key whose first record has a number, and builds it if need be.
func (j *boundedInput[T, Other, Out]) indexOf(first int) (_ *spanIndex, err error) {
	if index := j.indexes[first]; index != nil {
		return index, nil
	}
	index := &spanIndex{}
	number := first
	add := func(s Span) {
		tree := index.treeOf(s)
		ends := string(s.Low) + string(s.High)
		tree.spans = append(tree.spans, treeSpan{
			low:    ends[:len(s.Low)],
			high:   ends[len(s.Low):],
			record: int32(number),
		})
	}
	for more := true; more; more = number != 0 {
		_, record := j.records.At(number)
		if j.decoded, err = j.decode(j.decoded, record); err != nil {
			return nil, err
		}
		j.Spans(j.decoded, add)
		if r := j.Reduction; r != nil && r.Summarize == nil {
			j.orders = append(j.orders, make([]string, len(j.links)-len(j.orders))...)
			j.buf = r.Order(j.buf[:0], j.decoded)
			j.orders[number] = string(j.buf)
		}
		number = int(j.links[number].next)
	}
	for _, tree := range index.trees {
		slices.SortFunc(tree.spans, treeSpan.compare)
		tree.link(0, len(tree.spans))
	}
	if j.indexes == nil {
		j.indexes = map[int]*spanIndex{}
	}
	j.indexes[first] = index
	return index, j.scratch.Step(int(j.links[first].count))
}

func (x *spanIndex) treeOf(s Span) *spanTree {
	for _, tree := range x.trees {
		if tree.lookup == s.Lookup && tree.class == string(s.Class) {
			return tree
		}
	}
	x.trees = append(x.trees, &spanTree{lookup: s.Lookup, class: string(s.Class)})
	return x.trees[len(x.trees)-1]
}

// link sets lowest and highest in a subtree, and returns its root, or nil if it is empty.
func (t *spanTree) link(from, to int) *treeSpan {
	if from == to {
		return nil
	}
	middle := (from + to) / 2
	root := &t.spans[middle]
	root.lowest = int32(middle)
	root.highest = int32(middle)
	for _, child := range [...]*treeSpan{t.link(from, middle), t.link(middle+1, to)} {
		if child != nil && t.spans[child.lowest].high < t.spans[root.lowest].high {
			root.lowest = child.lowest
		}
		if child != nil && t.spans[child.highest].high > t.spans[root.highest].high {
			root.highest = child.highest
		}
	}
	return root
}

// searchIndex adds the records that a span of the other side may match to j.search.partners.
func (j *boundedInput[T, Other, Out]) searchIndex(span Span) {
	s := &j.search
	s.low = span.Low
	s.high = span.High
	for _, tree := range s.index.trees {
		switch {
		case tree.lookup != span.Lookup:
		case tree.class == string(span.Class):
			j.searchTree(tree, 0, len(tree.spans))
		default:
			s.partners = tree.appendAll(s.partners, 0, len(tree.spans))
		}
	}
}

func (t *spanTree) appendAll(partners []partner, from, to int) []partner {
	for i := from; i < to; i++ {
		partners = append(partners, partner{number: int(t.spans[i].record)})
	}
	return partners
}

func (j *boundedInput[T, Other, Out]) searchTree(t *spanTree, from, to int) {
	s := &j.search
	for from < to {
		middle := (from + to) / 2
		root := &t.spans[middle]
		if t.spans[root.highest].high < string(s.low) {
			return
		}
		if root.low > string(s.high) { // and so do the spans after it
			to = middle
			continue
		}
		reduces := j.Reduction != nil
		if reduces && t.spans[to-1].low < string(s.high) && t.spans[root.lowest].high > string(s.low) {
			s.certain = j.appendReduced(s.certain, t, from, to)
			return
		}
		j.searchTree(t, from, middle)
		if reduces && root.low < string(s.high) && root.high > string(s.low) {
			s.certain = append(s.certain, partner{number: int(root.record)})
		} else if root.high >= string(s.low) {
			s.partners = append(s.partners, partner{number: int(root.record)})
		}
		from = middle + 1
	}
}

// appendReduced appends the records that stand for all records of a subtree.
func (j *boundedInput[T, Other, Out]) appendReduced(partners []partner, t *spanTree, from, to int) []partner {
	if to-from < minReduced {
		return t.appendAll(partners, from, to)
	}
	if t.reduced == nil {
		t.reduced = make([][]partner, len(t.spans))
	}
	middle := (from + to) / 2
	if t.reduced[middle] == nil {
		all := t.appendAll(j.appendReduced(nil, t, from, middle), middle, middle+1)
		all = j.appendReduced(all, t, middle+1, to)
		if j.Reduction.Summarize != nil {
			t.reduced[middle] = j.summarize(all)
		} else {
			t.reduced[middle] = slices.Clone(j.best(all))
		}
		j.records.Grow(spanBytes * len(t.reduced[middle]))
	}
	return append(partners, t.reduced[middle]...)
}

// best returns the first records in the order of the Reduction. It overwrites all.
func (j *boundedInput[T, Other, Out]) best(all []partner) []partner {
	compare := func(a, b partner) int {
		if order := strings.Compare(j.orders[a.number], j.orders[b.number]); order != 0 {
			return order
		}
		return a.compare(b)
	}
	if j.Reduction.Limit <= 1 {
		return append(all[:0], slices.MinFunc(all, compare))
	}
	slices.SortFunc(all, compare)
	return all[:min(len(all), j.Reduction.Limit)]
}

func (j *boundedInput[T, Other, Out]) summarize(all []partner) []partner {
	slices.SortFunc(all, partner.compare)
	records := make([]T, len(all))
	for i, p := range all {
		var err error
		if records[i], err = j.Codec.Decode(j.recordOf(p)); err != nil {
			j.search.err = err
			return nil
		}
	}
	j.buf = j.Codec.Append(j.buf[:0], j.Reduction.Summarize(records))
	return []partner{{all[0].number, string(j.buf)}}
}
