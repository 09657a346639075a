package sql

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds the time windows in FROM. TUMBLE(orders, at, INTERVAL '1 minute') has the rows of orders with two
// more columns: a row at 12:00:20 gets the window_start 12:00 and the window_end 12:01. HOP has overlapping windows,
// and SESSION has windows that end after a gap without rows. window.go runs them; functions with OVER are in
// bind_frame.go.

// maxOverlap limits the number of hopping windows that contain one row, because the row is repeated for each.
const maxOverlap = 10000

func (b *binder) window(t *syntax.Table, visible *with) (node, relation) {
	input, s := b.from(t.Left, visible)
	kind := strings.ToUpper(t.Name.Text)
	usage := map[string]string{"TUMBLE": "size", "HOP": "slide, size", "SESSION": "gap, key…"}[kind]
	lengths := 1
	if kind == "HOP" {
		lengths = 2
	}
	if len(s) != 1 || len(t.Args) < 1+lengths || (len(t.Args) > 1+lengths && kind != "SESSION") {
		b.failAs(sqlstate.UndefinedFunction, t.Name.Span,
			"wrong arguments of %s: expected %s(table, time, %s)", t.Name.Text, kind, usage)
		return input, relation{}
	}

	w := &window{base: b.base(t.Span), input: input, session: kind == "SESSION"}
	w.time = b.eventTime(b.scalar(s, t.Args[0], kind))
	// TUMBLE and SESSION have one length, which serves as both the slide and the size.
	w.slide = b.length(t.Args[1])
	w.size = b.length(t.Args[lengths])
	if w.size/w.slide > maxOverlap {
		b.failAs(sqlstate.ProgramLimitExceeded, t.Args[1].Span,
			"slide too short: a row would be in %d windows; the limit is %d",
			w.size/w.slide, maxOverlap)
	}
	for _, e := range t.Args[1+lengths:] {
		w.keys = append(w.keys, b.scalar(s, e, kind))
	}
	w.begin = w.newColumn()
	w.end = w.newColumn()
	w.begin.typ = windowType(w.time)
	w.end.typ = w.begin.typ

	r := s[0]
	// In a window over windows, the new bounds replace the inner bounds.
	r.outputs = slices.DeleteFunc(r.outputs, func(o output) bool {
		return o.name == "window_start" || o.name == "window_end"
	})
	r.outputs = append(r.outputs, output{name: "window_start", col: w.begin}, output{name: "window_end", col: w.end})
	return w, r
}

// length returns the milliseconds of a window's size, slide or gap.
func (b *binder) length(e *syntax.Expr) int64 {
	// A bare column skips the binding, whose error "unknown column" would hide that the arguments are in the wrong
	// order.
	if e.Kind != syntax.Column {
		v := b.scalar(nil, e, "a window's length").val
		v, _ = value.Cast(v, value.Interval)
		if ms, ok := v.FixedMillis(); ok && ms > 0 {
			return ms
		}
	}
	b.failAs(sqlstate.InvalidParameterValue, e.Span,
		"invalid window length %s: expected a positive interval, such as INTERVAL '1 minute', "+
			"in whole milliseconds and without months",
		excerpt(b.source, e.Span))
	return 1 // not 0, because the caller divides by it
}
