package sql

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds window functions that read a frame, which is a range of rows around the current row, as in sum(x)
// OVER (ORDER BY t ROWS 2 PRECEDING). They are computed after GROUP BY, so a call is first a placeholder, and addFramed
// later puts it into an over node.
//
// That node implements only aggregates, nth_value, last_value and the rankings. The other functions are rewritten in
// terms of these: lag(x) is the first value of the frame ROWS BETWEEN 1 PRECEDING AND 1 PRECEDING.

// opOver is the placeholder for a function over a frame, until binder.addWindowSteps replaces it. Its value is an index
// into binder.framed. Its args are the keys of PARTITION BY and ORDER BY followed by the function's arguments, so that
// a grouping rewrites them all.
const opOver = "OVER"

// framedCall has the parts of an opOver placeholder that do not fit into its args.
type framedCall struct {
	call       *expr
	partitions int // the number of expressions in PARTITION BY
	frameBounds
}

// frameBounds is a frame with its offsets, which are NULL where the kind of bound has none.
type frameBounds struct {
	frame
	offsets [2]value.Value
	groups  bool // it is GROUPS, which is RANGE over the dense rank
}

// WindowFunctions returns the names of the functions that exist only with OVER, apart from the rankings.
func WindowFunctions() []string {
	return []string{"cume_dist", "first_value", "lag", "last_value", "lead", "nth_value", "ntile", "percent_rank"}
}

// windowFunction binds a call that has or needs OVER and is no ranking. It returns nil for other calls.
func (b *binder) windowFunction(s scope, e *syntax.Expr) *expr {
	name := strings.ToLower(e.Name.Text)
	needsOver := slices.Contains(WindowFunctions(), name)
	switch {
	case e.Over == nil && needsOver:
		return b.failAs(sqlstate.WindowingError, e.Name.Span, "%s needs OVER (PARTITION BY … ORDER BY …)", e.Name.Text)
	case e.Over == nil, (&expr{op: name}).isWindowCall():
		return nil
	case e.Distinct || len(e.OrderBy) > 0:
		return b.failUnsupported(e.Span,
			"DISTINCT and ORDER BY in the arguments of a function with OVER are not supported")
	case needsOver && e.Filter != nil:
		return b.failAs(sqlstate.WrongObjectType, e.Name.Span,
			"%s is not an aggregate, so it does not take FILTER", e.Name.Text)
	}
	w := windowBinder{binder: b, at: e.Span, window: b.ranking(s, e, &expr{op: opOver, span: e.Span})}
	w.bounds = b.frame(e.Over)
	if b.err != nil {
		return null(e.Span)
	}
	w.convertOrder()
	if needsOver {
		return w.positional(name, b.exprs(s, e.Args))
	}

	// Any other function must be an aggregate. It is bound as if it had no OVER, and then put over the frame.
	plain := *e
	plain.Over = nil
	b.inWindow = true
	call := b.call(s, &plain)
	b.inWindow = false
	// max(priority) of an enum is bound as the label of the highest position. Only the inner aggregate goes over the
	// frame.
	if call.op == opEnumLabel && call.args[0].isAggregate() {
		return call.with([]*expr{w.over(call.args[0], w.bounds), call.args[1]})
	}
	if !call.isAggregate() {
		return b.fail(e.Name.Span, "%s is neither an aggregate nor a window function, so it does not take OVER",
			e.Name.Text)
	}
	return w.over(call, w.bounds)
}

// frame binds the frame of a window. The default frame ends with the last row that ties with the current row.
func (b *binder) frame(over *syntax.Over) frameBounds {
	// The start is the zero BoundKind, UNBOUNDED PRECEDING.
	bounds := frameBounds{frame: frame{Range: true, Kinds: [2]syntax.BoundKind{1: syntax.CurrentRow}}}
	if f := over.Frame; f != nil {
		bounds.Range = f.Range || f.Groups
		bounds.groups = f.Groups
		if f.Groups && len(over.OrderBy) == 0 {
			b.failAs(sqlstate.WindowingError, f.Span, "a frame with GROUPS needs ORDER BY")
		}
		for i, bound := range [2]syntax.Bound{f.Start, f.End} {
			bounds.Kinds[i] = bound.Kind
			if bound.Offset != nil {
				bounds.offsets[i] = b.frameOffset(over, bound.Offset)
			}
		}
	}
	if bounds.Range && len(over.OrderBy) == 0 { // all rows tie
		return wholePartition()
	}
	return bounds
}

func wholePartition() frameBounds {
	return frameBounds{frame: frame{Kinds: [2]syntax.BoundKind{1: syntax.UnboundedFollowing}}}
}

func (b *binder) frameOffset(over *syntax.Over, e *syntax.Expr) value.Value {
	v := b.scalar(nil, e, "a frame").val
	if !over.Frame.Range {
		if v.Kind != value.Bigint || v.N < 0 {
			b.failAs(sqlstate.WindowingError, e.Span,
				"invalid offset of ROWS or GROUPS: expected a constant integer of at least 0")
		}
		return v
	}
	// The offset may be a quoted literal, as in RANGE '1 hour' PRECEDING.
	if v.Kind == value.Text {
		v, _ = value.Cast(v, value.Interval)
	}
	switch {
	case len(over.OrderBy) != 1:
		b.failAs(sqlstate.WindowingError, e.Span, "RANGE with an offset needs exactly one expression in ORDER BY")
	case v.IsNumber() && v.Float() >= 0:
	case v.Kind != value.Interval || v.N < 0:
		b.failAs(sqlstate.WindowingError, e.Span,
			"invalid offset of RANGE: expected a constant number or interval of at least 0")
	}
	return v
}

func hasMonths(v value.Value) bool {
	if v.Kind != value.Interval {
		return false
	}
	months, _, _ := v.Parts()
	return months != 0
}

// windowBinder binds the functions over one window.
type windowBinder struct {
	*binder
	at     syntax.Span
	window *expr // has the arguments and the directions of PARTITION BY and ORDER BY
	bounds frameBounds
}

// convertOrder converts an untyped order to what the offsets of RANGE measure, so that "9" lies just before 10.
func (w windowBinder) convertOrder() {
	for _, offset := range w.bounds.offsets {
		if !w.bounds.Range || w.bounds.groups || offset.IsNull() {
			continue
		}
		op := opAsTime
		if offset.IsNumber() {
			op = opAsNumber
		}
		order := &w.window.args[len(w.window.args)-1]
		*order = w.as(op, *order)
	}
}

// over returns a call over a frame of the window.
func (w windowBinder) over(call *expr, bounds frameBounds) *expr {
	for _, a := range call.args {
		w.without(a, (*expr).isWindowCall, "a window function")
	}
	framed := framedCall{call, len(w.window.args) - len(w.window.directions), bounds}
	// Equal calls get the same index, which makes their placeholders equal, so they are computed once.
	i := slices.IndexFunc(w.framed, func(o framedCall) bool {
		return o.call.equal(call) && o.partitions == framed.partitions && o.frameBounds == bounds
	})
	if i < 0 {
		i = len(w.framed)
		w.framed = append(w.framed, framed)
	}
	result := w.window.with(slices.Concat(w.window.args, call.args))
	result.val = value.Int(int64(i))
	result.typ = call.typ
	return result
}

func (w windowBinder) count(bounds frameBounds) *expr {
	return w.over(w.aggregateOf("count", boolean(true, w.at), w.at), bounds)
}

// constantArgument returns the integer that a function takes as a setting.
func (w windowBinder) constantArgument(name string, e *expr, least int64) int64 {
	const limit = 1 << 31 // of PostgreSQL's integer
	if e.op != opConst {
		w.failUnsupported(e.span,
			"an argument of %s that differs from row to row is not supported here; use a constant", name)
	} else if e.val.Kind != value.Bigint || e.val.N < max(least, -limit) || e.val.N >= limit {
		w.failAs(sqlstate.InvalidParameterValue, e.span, "invalid argument of %s: %s", name, excerpt(w.source, e.span))
	}
	return e.val.N
}

// positional binds a window function that is not an aggregate, mostly by rewriting it with simpler functions.
func (w windowBinder) positional(name string, args []*expr) *expr {
	arity := map[string][2]int{
		"lag": {1, 3}, "lead": {1, 3}, "first_value": {1, 1}, "last_value": {1, 1}, "nth_value": {2, 2},
		"ntile": {1, 1},
	}[name]
	if len(args) < arity[0] || len(args) > arity[1] {
		return w.failAs(sqlstate.UndefinedFunction, w.at, "wrong number of arguments of %s: %d", name, len(args))
	}

	// The counts are integers, whose division would truncate.
	double := func(e *expr) *expr { return w.apply("*", w.at, e, constant(value.Float(1), w.at)) }
	switch name {
	case "lag", "lead":
		return w.shifted(name, args)
	case "first_value":
		return w.nth(args[0], 1, w.bounds)
	case "nth_value":
		return w.nth(args[0], w.constantArgument(name, args[1], 1), w.bounds)
	case "last_value":
		return w.over(typed(apply(opLastValue, w.at, args[0]), args[0].typ), w.bounds)
	case "ntile":
		return w.tile(integer(w.constantArgument(name, args[0], 1), w.at))
	case "cume_dist":
		peers := frameBounds{frame: frame{Range: true, Kinds: [2]syntax.BoundKind{1: syntax.CurrentRow}}}
		return w.apply("/", w.at, double(w.count(peers)), w.count(wholePartition()))
	}

	// percent_rank is (rank - 1) / (rows - 1), and 0 in a partition of one row.
	rank := w.over(typed(apply("rank", w.at), value.TypeBigint()), precedingRows())
	before := w.apply("-", w.at, rank, integer(1, w.at))
	others := w.apply("-", w.at, w.count(wholePartition()), integer(1, w.at))
	share := w.apply("/", w.at, double(before), w.apply("nullif", w.at, others, integer(0, w.at)))
	return w.apply("coalesce", w.at, share, constant(value.Float(0), w.at))
}

// precedingRows is the frame of the rankings: the rows up to the current one.
func precedingRows() frameBounds {
	return frameBounds{frame: frame{Kinds: [2]syntax.BoundKind{1: syntax.CurrentRow}}}
}

func (w windowBinder) nth(v *expr, n int64, bounds frameBounds) *expr {
	return w.over(typed(apply(opNthValue, w.at, v, integer(n, w.at)), v.typ), bounds)
}

// shifted binds lag and lead. They ignore the frame that the query has written, and use a frame of a single row.
func (w windowBinder) shifted(name string, args []*expr) *expr {
	distance := int64(1)
	if len(args) > 1 {
		const anyDistance = -1 << 63
		distance = w.constantArgument(name, args[1], anyDistance)
	}
	kind := syntax.Following
	// A negative distance reverses the direction: lag(x, -1) is lead(x, 1).
	if (name == "lag") == (distance >= 0) {
		kind = syntax.Preceding
	}
	offset := value.Int(max(distance, -distance))
	bounds := frameBounds{frame: frame{Kinds: [2]syntax.BoundKind{kind, kind}}, offsets: [2]value.Value{offset, offset}}
	result := w.nth(args[0], 1, bounds)
	if len(args) < 3 {
		return result
	}
	// The default stands for a missing row, and not for a NULL in an existing row, so coalesce would be wrong.
	return w.apply("case", w.at, w.apply("=", w.at, w.count(bounds), integer(0, w.at)), args[2], result)
}

// tile binds ntile. The rows that remain after an even division go to the first tiles, one to each. So 7 rows in 3
// tiles give tiles of 3, 2 and 2 rows.
func (w windowBinder) tile(tiles *expr) *expr {
	op := func(op string, x, y *expr) *expr { return w.apply(op, w.at, x, y) }
	one := integer(1, w.at)
	index := op("-", w.count(precedingRows()), one)
	size := op("/", w.count(wholePartition()), tiles)
	larger := op("%", w.count(wholePartition()), tiles)
	inLarger := op("<", index, op("*", larger, op("+", size, one)))
	tile := w.apply("case", w.at, inLarger, op("/", index, op("+", size, one)), op("/", op("-", index, larger), size))
	return w.castTo(op("+", tile, one), value.TypeInteger())
}

// addFramed adds the call of an opOver placeholder to an over node, and returns the node and the result. It reuses a
// node from sofar that has the same window, and otherwise creates a node above n. The callback rank adds a ranking
// above n, and returns its column.
func (b *binder) addFramed(n *node, sofar []*over, e *expr, rank func(*expr) *expr) (*over, *expr) {
	framed := b.framed[e.val.N]
	window := framed.partitions + len(e.directions)
	o := &over{
		partition:  e.args[:framed.partitions],
		order:      e.args[framed.partitions:window],
		directions: e.directions,
	}
	// GROUPS counts groups of tied rows. dense_rank numbers these groups, so the frame is a RANGE over that number.
	if framed.groups {
		dense := apply("dense_rank", e.span, e.args[:window]...)
		dense.directions = e.directions
		o.order = []*expr{rank(dense)}
		o.directions = []direction{{}}
	}

	o.input = *n
	if i := slices.IndexFunc(sofar, o.hasSameWindow); i >= 0 {
		o = sofar[i]
	} else {
		o.base = b.base(e.span)
	}

	for i, offset := range framed.offsets {
		o.edges = append(o.edges, b.frameEdge(o, framed.frame, framed.Kinds[i], constant(offset, e.span)))
	}
	result := o.columnFor(e)
	o.frames = append(o.frames, framed.frame)
	o.calls = append(o.calls, framed.call.with(e.args[window:]))
	o.columns = append(o.columns, result)
	b.limitColumns(e.span, len(o.columns))
	return o, ref(result, e.span)
}

// frameEdge returns the offset of ROWS, or the value of ORDER BY at which a bound of RANGE lies.
func (b *binder) frameEdge(o *over, f frame, kind syntax.BoundKind, offset *expr) *expr {
	switch {
	case !f.Range || offset.val.IsNull():
		return offset
	case hasMonths(offset.val) && o.order[0].typ.Kind != value.Date:
		// Edges must rise with the order. But a month before March 30 at noon and a month before March 31 at midnight
		// fall on the same day, in the opposite order.
		return b.failUnsupported(offset.span,
			"an offset of RANGE in months or years is not supported unless the order is a date")
	}
	op := "-"
	// In a descending order, the preceding rows have the higher values.
	if (kind == syntax.Preceding) == o.directions[0].descending {
		op = "+"
	}
	edge := b.apply(op, offset.span, o.order[0], offset)
	if isNarrow(edge.typ) { // a frame may reach beyond the range of its order
		edge.typ = value.TypeBigint()
	}
	return edge
}
