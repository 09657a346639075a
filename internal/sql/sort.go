package sql

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/text/human"
)

// sort is the plan node of ORDER BY and of ranking functions. It keeps the rows whose rank is in (offset, limit], so
// ORDER BY total DESC LIMIT 3 and row_number() OVER (PARTITION BY k ORDER BY total DESC) <= 3 are both a top 3, the
// second for each k.
//
// A query over history emits the rows when its input ends. A live input never ends, so follow chooses between two other
// ways. If the rows are partitioned or first ordered by a window's bound, each window is emitted when it closes.
// Otherwise the node maintains a top-N, and retracts a row that a better row displaces.
type sort struct {
	base
	choice
	input            node
	partition, order []*expr
	directions       []direction
	ranking          engine.Ranking
	rank             *column // nil for ORDER BY
	offset, limit    int64

	tieKeys int // the number of expressions at the end of order that only break ties
	// outerOwners is set if each partition has the pairs of one outer row. It has the IDs of that row's nodes.
	outerOwners map[int]bool

	closing  closing
	updating bool // the output has retractions
	retracts bool // the input has retractions
	byWindow bool // the ORDER BY of a live query starts with a bound of windows, which close in that order
	numbered bool // the rank is needed
	from     []*column
}

// push turns a condition such as rank <= 3 into the node's limit.
func (s *sort) push(conds []*expr) node {
	// A condition below the sort would change the ranks, unless it removes whole partitions.
	below, conds := split(conds, func(e *expr) bool {
		return s.outerOwners != nil && e.only(func(c *column) bool { return s.outerOwners[c.owner] })
	})
	s.input = s.input.push(below)
	_, conds = split(conds, func(e *expr) (absorbed bool) {
		op, v, ok := e.comparedWith(s.rank)
		if !ok || v.Kind != value.Bigint || op[0] == '>' {
			return false
		}
		v.N = max(v.N, 0)
		if op == "<" {
			v.N--
		}
		s.limit = min(s.limit, max(v.N, 0))
		return op != "=" || v.N == 1 // rank = 3 still needs its filter for the ranks 1 and 2
	})
	return filtered(s, conds)
}

func (s *sort) follow(b *binder) bool {
	s.retracts = s.input.follow(b)
	// With retractions, any window's ranks may still change, so the node maintains a top-N instead of closing windows.
	if !s.retracts {
		s.closing = findClosing(s.input, s.partition)
	}
	if s.rank == nil && !s.retracts && s.directions[0] == (direction{}) { // the zero direction is ascending
		if lag, ok := s.input.bound(s.order[0], false); ok {
			s.closing = closing{{s.order[0], lag}}
			s.byWindow = true
		}
	}
	s.updating = len(s.closing) == 0
	if !s.isEndless() {
		return s.updating
	}
	// The rows of a view have no order, as in PostgreSQL, so frameUnlimitedRankings removes the step.
	if !b.persistent || s.offset > 0 {
		b.failLive(s.span, "ORDER BY needs a LIMIT, or window_end as its first key, because the rows never end")
	}
	return s.retracts
}

// isEndless reports whether s is an ORDER BY of all rows of a live query.
func (s *sort) isEndless() bool { return s.updating && s.limit == engine.End && s.rank == nil }

func (s *sort) bound(e *expr, _ bool) (int64, bool) { return s.closing.bound(e) }

func (s *sort) prune(needed []*column) []*column {
	s.input = exactLayout(s.input)
	s.from = s.input.prune(withColumns(s.inherited(needed), slices.Concat(s.partition, s.order, s.closing.exprs())...))
	// Without the rank in its rows, a live top-N need not update every row whose position shifts.
	s.numbered = slices.Contains(needed, s.rank)
	if s.numbered {
		return append(slices.Clone(s.from), s.rank)
	}
	return s.from
}

func (s *sort) describe(q *Query) (string, []node) {
	text := "Sort"
	held := "all rows"
	if s.rank != nil {
		text = "Rank"
	}
	if s.limit != engine.End {
		text = fmt.Sprintf("Top %d", s.limit)
		// With retractions, all rows must be kept, because any of them may move up into the top.
		if !s.retracts && (s.ranking != engine.DenseRank || s.updating) {
			held = human.Count(s.limit, "row", "rows")
			if len(s.partition) > 0 {
				held += " for each key"
			}
		}
	}
	if written := s.order[:len(s.order)-s.tieKeys]; len(written) > 0 {
		text += " by " + q.text(", ", written)
	}
	if len(s.partition) > 0 {
		text += " for each " + q.text(", ", s.partition)
	}
	text += describeCorrection(s.correction)
	return text + q.state(held, held+" of open windows", !s.updating), []node{s.input}
}

func (s *sort) start(r *run, out sink) {
	s.reduceJoin(r)
	s.input.start(r, r.countingErrors(s.from, slices.Concat(s.partition, s.order), s.operator(r, out)))
}

func (s *sort) operator(r *run, out sink) sink {
	c := r.compiler(s.from)
	order := c.all(s.order)
	spec := engine.Ordering[value.Row]{
		Partition: c.key(s.partition),
		Codec:     value.RowCodec{Width: len(s.from), Spare: 1}, // room for the rank
		Ranking:   s.ranking,
		Offset:    s.offset,
		Limit:     s.limit,
		Order: func(dst []byte, row value.Row) []byte {
			for i, f := range order {
				dst = c.sortKey(dst, f(row), s.directions[i].descending, s.directions[i].nullsFirst)
			}
			return dst
		},
	}
	if s.numbered {
		spec.Number = func(row value.Row, rank int64) value.Row { return append(row, value.Int(rank)) }
	}
	if s.updating {
		return engine.Top(r.stateOf(&s.base), spec, s.retracts, out)
	}
	r.env.OnLate = r.lateRows("rank", stepInput{s, 0}, nil, nil)
	// Keep is the time for which a late row can still change the ranks of a closed window.
	if s.correction.Keep > 0 {
		closes := s.closing.compile(r, s.from)
		return engine.CorrectedSort(r.stateOf(&s.base), spec, closes, s.retracts, s.correction, out)
	}
	if s.byWindow { // Sort counts within each window, but OFFSET and LIMIT apply to the whole result
		spec.Offset = 0
		out = engine.Limit(s.offset, engine.Add(s.limit, -s.offset), out)
	}
	return engine.Sort(r.stateOf(&s.base), spec, s.closing.compile(r, s.from), out)
}

func (s *sort) stored() (string, fields) {
	return "sort", fields{
		"input":      &s.input,
		"store":      &s.store,
		"partition":  &s.partition,
		"order":      &s.order,
		"directions": &s.directions,
		"ranking":    &s.ranking,
		"offset":     &s.offset,
		"limit":      &s.limit,
		"closing":    &s.closing,
		"updating":   &s.updating,
		"retracts":   &s.retracts,
		"numbered":   &s.numbered,
		"from":       &s.from,
		"correction": &s.correction,
	}
}
