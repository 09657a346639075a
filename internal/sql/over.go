package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/syntax"
)

// over is the plan node for the window functions that share a PARTITION BY and an ORDER BY. For sum(x) OVER (PARTITION
// BY k ORDER BY t ROWS 2 PRECEDING), engine.Over stores the rows of each k in order, and appends to each row the sum
// over its frame, here the row and the two before it. In a live query, a row that arrives out of order also corrects
// the two rows after it.
//
// SQL leaves the order of rows with equal t open, but a view and its SELECT must agree. So prune adds keys that break
// such ties.
type over struct {
	base
	choice
	input            node
	partition, order []*expr
	directions       []direction
	ties             []*expr // order the rows that tie, so that a view and its SELECT agree
	tiesOfCopies     []*expr // set by breakTiesOfCopies if the plan has this step more than once
	inputOrder       []*expr // precedes the other ties; see orderOfSubquery
	// tieDirections are the directions of the first entries of ties. The remaining entries ascend.
	tieDirections []direction

	calls   []*expr
	frames  []frame   // of the calls
	edges   []*expr   // for the start and the end of each frame; see frameEdge
	columns []*column // of the calls
	from    []*column
}

// frame has the kinds of a frame's start and end.
type frame struct {
	Range bool                `json:"range,omitempty"`
	Kinds [2]syntax.BoundKind `json:"kinds"`
}

func (o *over) hasSameWindow(other *over) bool {
	return slices.EqualFunc(o.partition, other.partition, (*expr).equal) &&
		slices.EqualFunc(o.order, other.order, (*expr).equal) &&
		slices.Equal(o.directions, other.directions)
}

func (o *over) push(conds []*expr) node {
	o.input = o.input.push(nil) // a condition below would change the frames
	return filtered(o, conds)
}

// follow reports retractions for every input, because a row that is out of order changes the results of others.
func (o *over) follow(b *binder) bool {
	o.input.follow(b)
	return true
}

func (*over) bound(*expr, bool) (int64, bool) { return 0, false }

func (o *over) prune(needed []*column) []*column {
	// A call whose result nothing reads, such as an unused sum(6 / n) in a subquery, must not fail the query.
	o.calls = withoutUnusedArguments(o.calls, o.columns, needed)
	o.ties = o.tiesOfCopies
	if len(o.ties) == 0 {
		o.ties = naturalOrder(o.input)
	}
	// Without a natural order, sort by the columns that the calls read. Rows that still tie contribute the same values.
	if len(o.ties) == 0 {
		o.ties = each(withColumns(nil, o.calls...), func(c *column) *expr { return ref(c, o.span) })
	}
	o.ties = slices.Concat(o.inputOrder, o.ties)
	if !slices.ContainsFunc(o.tieDirections, func(d direction) bool { return d != direction{} }) {
		o.tieDirections = nil // the stored plan omits the default
	}
	o.input = exactLayout(o.input)
	o.from = o.input.prune(withColumns(o.inherited(needed), slices.Concat(o.partition, o.order, o.ties, o.calls)...))
	return slices.Concat(o.from, o.columns)
}

// naturalOrder returns expressions that distinguish the rows of n regardless of their order of arrival, such as
// partition and offset, or a primary key. It returns nil if it knows none.
func naturalOrder(n node) []*expr {
	switch n := n.(type) {
	case *scan:
		return []*expr{ref(n.pseudoColumn("_partition"), n.span), ref(n.pseudoColumn("_offset"), n.span)}
	case *latest:
		return n.keys
	case *aggregate:
		return n.keyColumns()
	case *join:
		return slices.Concat(naturalOrder(n.inputs[left]), naturalOrder(n.inputs[right]))
	case *sort, *filter, *project, *exchange, *over, *aging:
		return naturalOrder(*inputsOf(n)[0])
	}
	return nil
}

func (o *over) describe(q *Query) (string, []node) {
	return "Window functions " + q.text(", ", o.calls) + q.state("all rows", "", false), []node{o.input}
}

func (o *over) start(r *run, out sink) {
	out, started := r.copyable(o, o.span, len(o.from)+len(o.columns), out)
	defer started()
	c := r.compiler(o.from)
	order := c.orderKey(o.order, o.directions)
	codec := value.RowCodec{Width: len(o.from) + len(o.calls)}
	spec := engine.Framing[value.Row]{
		Partition: c.key(o.partition),
		Order:     order,
		Tie:       c.orderKey(o.ties, slices.Concat(o.tieDirections, make([]direction, len(o.ties)))),
		Codec:     value.RowCodec{Width: len(o.from)},
		Combine:   func(record, results string) (value.Row, error) { return codec.Decode(record + results) },
		Extend:    withResults,
	}
	for i, call := range o.calls {
		f := o.frames[i]
		spec.Calls = append(spec.Calls, engine.FrameCall[value.Row]{
			Start: o.compileBound(c, f, f.Kinds[0], o.edges[2*i]),
			End:   o.compileBound(c, f, f.Kinds[1], o.edges[2*i+1]),
			New: func() frameState {
				if state := newPositional(call.op, c.all(call.args), order); state != nil {
					return state
				}
				// Rows never leave a frame that starts at UNBOUNDED PRECEDING, so there min and max need not keep all
				// values.
				return frameAggregate{r.newRunningAggregate(o.from, call, f.Kinds[0] != syntax.UnboundedPreceding)}
			},
		})
	}
	in := engine.Over(r.stateOf(&o.base), spec, r.interruptible(r.countingResults(len(o.from), out)))
	arguments := slices.Concat(each(o.calls, rowArguments)...)
	o.input.start(r, r.countingErrors(o.from, slices.Concat(o.partition, o.order, arguments), in))
}

// orderKey returns a function that appends the values of the expressions as a key in their order.
func (c compiler) orderKey(exprs []*expr, directions []direction) func([]byte, value.Row) []byte {
	all := c.all(exprs)
	return func(dst []byte, row value.Row) []byte {
		for i, f := range all {
			dst = value.AppendSortKey(dst, f(row), directions[i].descending, directions[i].nullsFirst)
		}
		return dst
	}
}

// Sort keys below and above the keys of all numbers and times. The keys of NULL lie further out.
const (
	belowAllValues = "\x00\x00"
	aboveAllValues = "\xfe"
)

// compileBound returns one end of a frame: a number of rows for ROWS, or a sort key for RANGE.
func (o *over) compileBound(c compiler, f frame, kind syntax.BoundKind, edge *expr) engine.FrameBound[value.Row] {
	switch {
	case kind == syntax.UnboundedPreceding, kind == syntax.UnboundedFollowing:
		return engine.FrameBound[value.Row]{Unbounded: true}
	case !f.Range && kind == syntax.Preceding:
		return engine.FrameBound[value.Row]{Rows: -edge.val.N}
	case !f.Range:
		return engine.FrameBound[value.Row]{Rows: edge.val.N}
	case kind == syntax.CurrentRow:
		return engine.FrameBound[value.Row]{Order: c.orderKey(o.order, o.directions)}
	}
	current := c.compile(o.order[0])
	shifted := compiler{functions: c.functions, layout: c.layout}.compile(edge) // an overflow is no problem here
	d := o.directions[0]
	byInterval := edge.find(func(e *expr) bool { return e.val.Kind == value.Interval }) != nil
	return engine.FrameBound[value.Row]{Order: func(dst []byte, row value.Row) []byte {
		if v := shifted(row); !v.IsNull() {
			return value.AppendSortKey(dst, v, d.descending, d.nullsFirst)
		}
		// The edge, such as t - 5, has no value. After an overflow the frame extends to all values in that direction.
		// Otherwise t is NULL or of the wrong kind, and the bound is the row's own value.
		v := current(row)
		overflowed := v.IsNumber() && !byInterval || v.Class() == value.Timestamp && byInterval
		switch {
		case overflowed && kind == syntax.Preceding:
			return append(dst, belowAllValues...)
		case overflowed:
			return append(dst, aboveAllValues...)
		case !v.IsNull():
			c.problems.reportForGood(edge, errKind, "the frame had only the rows with an equal value", v)
		}
		return value.AppendSortKey(dst, v, d.descending, d.nullsFirst)
	}}
}

func (o *over) stored() (string, fields) {
	return "over", fields{
		"input":          &o.input,
		"store":          &o.store,
		"partition":      &o.partition,
		"order":          &o.order,
		"directions":     &o.directions,
		"ties":           &o.ties,
		"tie_directions": &o.tieDirections,
		"calls":          &o.calls,
		"frames":         &o.frames,
		"edges":          &o.edges,
		"from":           &o.from,
	}
}

// frameUnlimitedRankings rewrites the sort nodes of a live query that have neither a limit nor a window to wait for. A
// ranking becomes an over node, which can update the ranks of any number of rows. A plain ORDER BY is removed, because
// the rows of a view have no order.
func frameUnlimitedRankings(place *node) {
	for _, input := range inputsOf(*place) {
		frameUnlimitedRankings(input)
	}
	s, ok := (*place).(*sort)
	if ok && s.isEndless() {
		*place = s.input
	}
	if !ok || s.rank == nil || !s.updating || s.limit != engine.End {
		return
	}
	name := [...]string{engine.RowNumber: "row_number", engine.Rank: "rank", engine.DenseRank: "dense_rank"}[s.ranking]
	*place = &over{
		base:       s.base,
		input:      s.input,
		partition:  s.partition,
		order:      s.order,
		directions: s.directions,
		calls:      []*expr{apply(name, s.span)},
		frames:     []frame{precedingRows().frame},
		edges:      []*expr{null(s.span), null(s.span)},
		columns:    []*column{s.rank},
	}
	// An over node has no offset. A ranking has one if it stands for the OFFSET of a correlated subquery.
	if s.offset > 0 {
		*place = &filter{
			input: *place,
			conds: []*expr{apply(">", s.span, ref(s.rank, s.span), integer(s.offset, s.span))},
		}
	}
}
