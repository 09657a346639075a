package sql

import (
	"encoding/binary"
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
)

// combine is the plan node for partial aggregation, like a combiner in MapReduce. For SELECT k, count(*) … GROUP BY k
// in a view, a task that reads 10,000 rows with 3 keys sends 3 partial counts through the repartition topic, and the
// aggregate above merges them.
//
// Below time windows it also groups by pane: an interval whose rows all belong to the same windows. With windows of 60
// s every 10 s, each pane of 10 s is aggregated once, instead of copying each row into six windows. A pane's length is
// the greatest common divisor of size and slide, or the gap of sessions. A session also needs its exact bounds, so
// there the node emits the state with the time of the pane's first row, and an empty state with the time of its last
// row.
type combine struct {
	planned
	base
	input       node
	keys, calls []*expr
	stars       []bool
	columns     []*column // of the keys, the state and, with panes, the time

	time      *expr // nil without panes
	pane, lag int64 // the length of a pane, and window.lag of the windows above
	session   bool
	closing   closing // without panes
	hold      bool    // a repartition follows, which sends watermarks only at commits
	from      []*column
}

// planned is embedded by the nodes that are added after the passes push and follow. It has stubs for the methods of
// these passes.
type planned struct{}

func (planned) push([]*expr) node               { panic("sql: push-down after planning") }
func (planned) follow(*binder) bool             { return false }
func (planned) bound(*expr, bool) (int64, bool) { return 0, false }

// key returns the column that has the value of e in the partial rows.
func (c *combine) key(e *expr, star bool) *expr {
	i := slices.IndexFunc(c.keys, e.equal)
	if i < 0 {
		i = len(c.keys)
		c.keys = append(c.keys, e)
		c.stars = append(c.stars, star)
		c.columns = append(c.columns, c.columnFor(e))
	}
	return ref(c.columns[i], e.span)
}

func (c *combine) addColumn() *column {
	c.columns = append(c.columns, c.newColumn())
	return c.columns[len(c.columns)-1]
}

// mergeable reports whether the aggregate can be computed from partial states. A partial state cannot carry a
// retraction, nor the set of values that a call such as count(DISTINCT x) needs.
func (a *aggregate) mergeable() bool {
	return a.state == nil && !a.retracts && !slices.ContainsFunc(a.calls, a.needsSet)
}

func (a *aggregate) isStar(key int) bool { return key < len(a.stars) && a.stars[key] }

// panedWindow returns the windows that an aggregate reads, if their rows can be aggregated in panes.
func (a *aggregate) panedWindow() *window {
	w, ok := a.input.(*window)
	// If the slide exceeds the size, some rows are in no window.
	if !ok || w.slide > w.size || !a.mergeable() || slices.Contains(a.stars, true) {
		return nil
	}
	// The calls must not use the bounds of the window, and a key must not mix them with other columns.
	ofWindow := func(e *expr) bool { return e.only(func(c *column) bool { return c.owner == w.id }) }
	if slices.ContainsFunc(a.calls, func(e *expr) bool { return !w.below(e) }) ||
		slices.ContainsFunc(a.keys, func(e *expr) bool { return !ofWindow(e) && !w.below(e) }) {
		return nil
	}
	return w
}

// usePanes puts a combine below the windows that an aggregate reads. It returns nil if it cannot.
func (b *binder) usePanes(a *aggregate) *combine {
	w := a.panedWindow()
	if w == nil {
		return nil
	}

	c := &combine{
		base:    b.base(a.span),
		input:   w.input,
		calls:   a.calls,
		time:    w.time,
		pane:    w.pane(),
		lag:     w.lag,
		session: w.session,
	}

	// The steps above the combine now see only its columns.
	for i, e := range w.keys {
		w.keys[i] = c.key(e, false)
	}
	for i, e := range a.keys {
		// A key such as window_end is computed above the combine, and stays as it is.
		if !e.only(func(c *column) bool { return c.owner == w.id }) {
			a.keys[i] = c.key(e, false)
		}
	}
	a.state = c.addColumn()
	w.input = c
	w.time = ref(c.addColumn(), w.time.span)
	return c
}

// useCombine puts a combine directly below a mergeable aggregate, and rewrites the aggregate to read its columns.
func (b *binder) useCombine(a *aggregate) *combine {
	c := &combine{base: b.base(a.span), input: a.input, calls: a.calls, closing: slices.Clone(a.closing)}
	for i, e := range a.keys {
		a.keys[i] = c.key(e, a.isStar(i))
	}
	for i, k := range a.closing {
		a.closing[i].expr = c.key(k.expr, false)
	}
	a.input = c
	a.state = c.addColumn()
	return c
}

func (c *combine) prune([]*column) []*column {
	needed := withColumns(nil, slices.Concat(c.keys, c.calls)...)
	if c.time != nil {
		needed = withColumns(needed, c.time)
	}
	c.from = c.input.prune(needed)
	return c.columns
}

func (c *combine) describe(q *Query) (string, []node) {
	text := "Partial aggregate"
	if len(c.calls) > 0 {
		text += " " + q.text(", ", c.calls)
	}
	if len(c.keys) > 0 {
		text += " by " + q.text(", ", c.keys)
	}
	if c.time != nil {
		text += " in panes of " + interval(c.pane)
	}
	return text, []node{c.input}
}

// partial is the state of a key in a pane.
type partial struct {
	accumulator
	first, last int64 // the lowest and the highest time of its rows
}

func (c *combine) start(r *run, out sink) {
	f := newAggregator(r, c.from, c.keys, c.stars, c.calls, nil)
	// The time and the pane of the current row. Key sets them, and the engine calls it before the other
	// functions.
	var t, pane int64
	spec := engine.Combining[value.Row, *partial, value.Row]{
		Hold:    c.hold,
		Ordered: c.session,
		Key:     func(dst []byte, row value.Row) ([]byte, bool) { return f.appendKey(dst, row), true },
		New:     func(row value.Row) *partial { return &partial{f.empty(), t, t} },
		Size:    func(p *partial) int { return 16 + p.size() },
		Add: func(p *partial, row value.Row) (int, error) {
			p.first = min(p.first, t)
			p.last = max(p.last, t)
			return f.add(&p.accumulator, Change{Value: row}, nil)
		},
		Emit: c.emitter(f),
	}
	// The groups are windows, so a partial state must be sent before the watermark closes its group.
	if len(c.closing) > 0 {
		spec.Due = c.closing.compile(r, c.from)
	}
	var times []*expr
	if c.time != nil {
		times = append(times, c.time)
		timeOf := windowTime(r, c.from, c.time)
		spec.Key = func(dst []byte, row value.Row) (_ []byte, ok bool) {
			if t, ok = timeOf(row); !ok {
				return dst, false
			}
			pane = t - (t%c.pane+c.pane)%c.pane // rounds down, also before 1970
			return f.appendKey(binary.BigEndian.AppendUint64(dst, uint64(pane)), row), true
		}
		// Due is the watermark at which a partial state must be emitted, before any window that it belongs to closes. A
		// hopping window may end with the pane, and a session may close as soon as the watermark has passed the row.
		spec.Due = func(value.Row) int64 {
			if c.session {
				return t + 1 - c.lag
			}
			return pane + c.pane - c.lag
		}
	}
	c.input.start(r, r.countingErrors(c.from, times, engine.Combine(r.env, spec, out)))
}

// emitter returns the function that turns a partial state into rows: the keys, the encoded slots as text and,
// with panes, the time.
func (c *combine) emitter(f *aggregator) func(*partial, func(value.Row) error) error {
	var rows arena
	var buf []byte
	return func(p *partial, emit func(value.Row) error) error {
		buf = f.appendSlots(buf[:0], p.slots)
		row := f.appendKeyValues(rows.new(len(c.columns))[:0], &p.accumulator)
		row = append(row, value.String(string(buf)))
		if c.time == nil {
			return emit(row)
		}
		// The second row, with an empty state, extends a session to the time of the pane's last row.
		if err := emit(append(row, value.Time(p.first))); err != nil || !c.session || p.last == p.first {
			return err
		}
		return emit(rows.extend(row[:len(c.keys)], value.String(""), value.Time(p.last)))
	}
}

func (c *combine) stored() (string, fields) {
	return "combine", fields{
		"input":   &c.input,
		"keys":    &c.keys,
		"stars":   &c.stars,
		"calls":   &c.calls,
		"columns": &c.columns,
		"time":    &c.time,
		"pane":    &c.pane,
		"lag":     &c.lag,
		"session": &c.session,
		"closing": &c.closing,
		"hold":    &c.hold,
		"from":    &c.from,
	}
}
