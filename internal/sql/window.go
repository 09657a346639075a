package sql

import (
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
)

// window is the plan node of TUMBLE, HOP and SESSION. It adds the columns window_start and window_end to each row. With
// hopping windows of 60 s every 30 s, a row at 12:00:40 is emitted twice, for the windows that start at 12:00:00 and
// 12:00:30. The bounds of a session depend on later rows, so its rows are held until it ends.
//
// The node does not group the rows. Through bound, it tells the steps above how its columns relate to the watermark,
// the event time up to which the input is complete. That is how GROUP BY window_end knows when a group is final.
type window struct {
	base
	input       node
	time        *expr
	slide, size int64 // both are the gap of a session
	session     bool
	keys        []*expr // of a session
	begin, end  *column

	lag      int64 // of the time behind the input's watermark
	keepLate bool  // a later step drops the rows of closed windows
	from     []*column

	// If state is set, that column has the partial aggregates of these calls, from a combine node. Within a session or
	// a pane, the step merges the rows whose other columns are equal.
	state *column
	calls []*expr
}

func (w *window) push(conds []*expr) node {
	// Hardly any condition moves below sessions, because removing a row may split one.
	below, above := split(conds, func(e *expr) bool { return w.below(e) && (!w.session || w.rejectsMissingTime(e)) })
	w.input = w.input.push(below)
	return filtered(w, above)
}

func (w *window) follow(b *binder) bool {
	retracts := w.input.follow(b)
	// TUMBLE and HOP put a retraction into the same windows as its row, whereas a session would have to be split.
	ok := !retracts || (!w.session && readsView(w.input))
	if ok {
		// claim is set, so the scan below derives its watermark from this time.
		w.lag, ok = w.input.bound(w.time, true)
	}
	if !ok {
		b.failLive(w.time.span, "%s cannot be the time of a window, because it has no watermark: "+
			"use a time from the topic's records, that of an interval join, or the window_end of another window; "+
			"SESSION also needs rows that never change, as in a view WITH (corrections = 0)",
			excerpt(b.source, w.time.span))
	}
	return retracts
}

// bound follows from when rows are emitted. A session is emitted once the watermark has passed its end. A row
// is put only into windows that are open, so their ends are at least the watermark plus 1, and their starts
// and the row's time at most a size before that.
func (w *window) bound(e *expr, claim bool) (int64, bool) {
	switch {
	case w.session:
		return 0, e.col == w.end
	case e.col == w.end:
		return 1, true
	}
	return 1 - w.size, e.col == w.begin || (claim && unconverted(e).equal(unconverted(w.time)))
}

func (w *window) prune(needed []*column) []*column {
	w.input = exactLayout(w.input)
	w.from = w.input.prune(withColumns(withColumns(w.inherited(needed), w.time), w.keys...))
	return append(slices.Clone(w.from), w.begin, w.end)
}

func (w *window) describe(q *Query) (string, []node) {
	text := fmt.Sprintf("Tumbling windows of %s", interval(w.size))
	switch {
	case w.session:
		text = fmt.Sprintf("Sessions with a gap of %s", interval(w.size))
	case w.slide != w.size:
		text = fmt.Sprintf("Hopping windows of %s every %s", interval(w.size), interval(w.slide))
	}
	text += " on " + q.text("", []*expr{w.time})
	if len(w.keys) > 0 {
		text += " for each " + q.text(", ", w.keys)
	}
	if w.session {
		text += describeCorrection(w.correction)
	}
	switch {
	case w.session && w.state != nil:
		text += "; state: one row for each open session"
	case w.session:
		text += q.state("all its input", "the input of open sessions", true)
	case w.state != nil:
		text += "; state: one row for each group and pane of open windows"
	}
	return text, []node{w.input}
}

func interval(ms int64) string { return string(value.AppendText(nil, value.Duration(ms))) }

// windowTime returns the function for the time of a row, which reports false if it has none.
func windowTime(r *run, layout []*column, e *expr) func(value.Row) (int64, bool) {
	timeOf := r.compiler(layout).compile(e)
	return func(row value.Row) (int64, bool) {
		v := timeOf(row)
		t, ok := value.Cast(v, value.Timestamp)
		if v.IsNull() {
			r.problems.report(e, errNullTime, rowSkipped)
		} else if !ok {
			r.problems.report(e, errNoTime, rowSkipped, v)
		} else if v.IsNumber() && t.N >= 1e9 && t.N < 4e9 { // as seconds, the years 2001 to 2096
			r.problems.report(e, errSeconds, isMilliseconds, v)
		}
		return t.N, ok
	}
}

func (w *window) start(r *run, out sink) {
	c := r.compiler(w.from)
	time := windowTime(r, w.from, w.time)
	if w.slide > w.size { // that is valid, but more likely the arguments are swapped
		text := fmt.Sprintf(
			"the slide of HOP (%s) is longer than its size (%s), so rows between the windows are skipped; "+
				"the order is HOP(table, time, slide, size)", interval(w.slide), interval(w.size))
		r.summaries = append(r.summaries, func() []string { return []string{text} })
	}
	r.env.OnLate = w.lateRows(r) // the operator that is built next takes it
	if w.session {
		spec := engine.Sessions[value.Row, value.Row]{
			Gap:        w.size,
			Key:        c.key(w.keys),
			Time:       time,
			Codec:      w.codec(),
			Correction: w.correction,
			Assign: func(row value.Row, first, last int64) value.Row {
				return append(row, value.Time(first), value.Time(last+w.size))
			},
		}
		// Raw rows are stored until their session closes. Partial aggregates are merged into one row for each session.
		if w.state == nil {
			out = engine.Session(r.stateOf(&w.base), spec, out)
		} else {
			out = engine.FoldSessions(r.stateOf(&w.base), spec, w.merger(r), out)
		}
	} else if w.state != nil {
		// Overlapping windows over partial aggregates store each pane, a slice of time that several windows share, only
		// once.
		out = w.hopPanes(r, time, out)
	} else {
		var rows arena
		// A late row goes on if a later step decides about lateness, or corrects its closed window.
		out = engine.Hop(r.env, engine.Hopping[value.Row, value.Row]{
			Size: w.size, Slide: w.slide, Time: time, KeepLate: w.keepLate || w.correction.Keep > 0,
			Assign: func(row value.Row, start, end int64) value.Row {
				return rows.extend(row, value.Time(start), value.Time(end))
			},
		}, r.interruptible(out))
	}
	out = r.countingErrors(w.from, append([]*expr{w.time}, w.keys...), out)
	// The input's watermark may be on another time, as in a window over windows. The lag converts it to w.time.
	w.input.start(r, engine.Shift(w.lag, out))
}

// hopPanes returns the operator for partial states in overlapping windows. Their key is all columns but the
// state and the time.
func (w *window) hopPanes(r *run, time func(value.Row) (int64, bool), out sink) sink {
	var keys []*expr
	for _, c := range w.from {
		if c != w.state && c != w.time.col {
			keys = append(keys, ref(c, w.span))
		}
	}
	return engine.HopPanes(r.stateOf(&w.base), engine.Hopping[value.Row, value.Row]{
		Size: w.size, Slide: w.slide, Time: time, KeepLate: w.correction.Keep > 0,
		Assign: func(row value.Row, start, end int64) value.Row {
			return append(row, value.Time(start), value.Time(end))
		},
	}, engine.Panes[value.Row]{
		Width: w.pane(),
		Key:   r.compiler(w.from).key(keys),
		Codec: w.codec(),
		Merge: w.merger(r),
	}, out)
}

// codec leaves room in a decoded row for the two bounds that Assign appends.
func (w *window) codec() value.RowCodec { return value.RowCodec{Width: len(w.from), Spare: 2} }

// pane returns the length of the intervals whose rows all share their windows: the greatest common divisor of
// the size and the slide.
func (w *window) pane() int64 {
	n := w.size
	for rest := w.slide; rest != 0; {
		n, rest = rest, n%rest
	}
	return n
}

// merger returns the function that merges the partial states of two stored rows.
func (w *window) merger(r *run) engine.Merger {
	f := newMerger(r, w.calls, nil)
	at := slices.Index(w.from, w.state)
	sum := accumulator{slots: make([]slot, len(w.calls))}
	added := make([]slot, len(w.calls))
	// cut splits a stored row around its state. An empty state only marks a time; see combine.
	cut := func(row string) (before, state, after string, err error) {
		var v value.Value
		after = row
		for i := 0; i <= at && err == nil; i++ {
			before = row[:len(row)-len(after)]
			v, after, err = value.Decode(after)
		}
		return before, v.S, after, err
	}
	var slots, buf []byte
	return func(first, second string) (string, error) {
		// If either state is empty, the other row is the result. Otherwise the merged state replaces the state in the
		// first row.
		_, other, _, err := cut(second)
		if err != nil || other == "" {
			return first, err
		}
		before, state, after, err := cut(first)
		if err != nil || state == "" {
			return second, err
		}
		clear(sum.slots)
		err = errors.Join(f.decodeSlots(state, sum.slots), f.decodeSlots(other, added))
		f.merge(&sum, added)
		slots = f.appendSlots(slots[:0], sum.slots)
		buf = append(value.Append(append(buf[:0], before...), value.String(asString(slots))), after...)
		return string(buf), err
	}
}

// closing lists the keys of a grouping that are bounds of windows. A group is final once the
// watermark has passed any of them.
type closing []closingKey

type closingKey struct {
	expr *expr
	lag  int64
}

// findClosing returns the keys of a grouping by which the watermark closes its groups. It is empty if they never close.
func findClosing(input node, keys []*expr) (c closing) {
	for _, key := range keys {
		if lag, ok := input.bound(key, false); ok {
			c = append(c, closingKey{key, lag})
		}
	}
	// The start and the keys of a session determine its end.
	if w := sessionsOf(input); w != nil && len(c) == 0 {
		missing := func(e *expr) bool { return !slices.ContainsFunc(keys, e.equal) }
		if !missing(ref(w.begin, w.span)) && !slices.ContainsFunc(w.keys, missing) {
			return closing{{ref(w.end, w.span), 0}}
		}
	}
	return c
}

// sessionsOf returns the SESSION whose rows n passes on without delay, or nil.
func sessionsOf(n node) *window {
	switch n := n.(type) {
	case *filter:
		return sessionsOf(n.input)
	case *project:
		return sessionsOf(n.input)
	case *window:
		if n.session {
			return n
		}
	}
	return nil
}

func (c closing) exprs() []*expr { return each(c, func(k closingKey) *expr { return k.expr }) }

// bound is node.bound for rows that are held until their group closes.
func (c closing) bound(e *expr) (int64, bool) {
	if i := slices.IndexFunc(c, func(k closingKey) bool { return k.expr.equal(e) }); i >= 0 {
		return c[i].lag, true
	}
	return 0, false
}

// compile returns the function for the watermark at which a row's group is final.
func (c closing) compile(r *run, layout []*column) func(value.Row) int64 {
	keys := make([]eval, len(c))
	for i, k := range c {
		keys[i] = r.quietCompiler(layout).compile(k.expr) // the step evaluates it too, and reports its problems
	}
	return func(row value.Row) int64 {
		closes := engine.End
		for i, key := range keys {
			if v := key(row); v.Kind == value.Timestamp {
				// Later rows have a key of at least watermark+lag, so this is the first watermark that
				// excludes v.
				closes = min(closes, v.N-c[i].lag+1)
			}
		}
		return closes
	}
}

func (w *window) stored() (string, fields) {
	return "window", fields{
		"input":      &w.input,
		"store":      &w.store,
		"time":       &w.time,
		"slide":      &w.slide,
		"size":       &w.size,
		"session":    &w.session,
		"keys":       &w.keys,
		"lag":        &w.lag,
		"keep_late":  &w.keepLate,
		"state":      &w.state,
		"calls":      &w.calls,
		"from":       &w.from,
		"correction": &w.correction,
	}
}
