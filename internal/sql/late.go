package sql

import (
	"fmt"
	"slices"
	"sync"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine/topology"
)

// A row is late if it arrives after its window has closed and can no longer be corrected. A persistent query drops such
// a row from its result, but writes it to a separate topic, so that users can see what is missing:
//
//	{"view":"v","step":"aggregate","watermark":"…","row":{"k":1,"sum(x)":7}}
//
// Lateness is often detected after a repartition, where the original record is no longer available. So the record shows
// the row as that step has it, with columns named after the query's text.

// LateTopic returns the topic with the dropped late rows of the persistent query that has an application ID.
func LateTopic(application string) string { return topology.LateTopic(application) }

// lateRows returns the function that notes the drop of a late row at the input of a step, and writes the row to the
// query's late topic. It is for engine.Env.OnLate, and is nil outside a runner.
//
// If state is not nil, that column has the encoded partial aggregates of the calls, and their results are written in
// its place. A row that is late for its own partition is aggregated alone, so the results show its own values.
func (r *run) lateRows(step string, in stepInput, state *column, calls []*expr) func(any, int64) error {
	// Without an event time no row is late, and the query has no late topic.
	if r.task == nil || !r.task.plan.timed() {
		return nil
	}
	layout := in.layout()
	var columns []Column
	for i, c := range layout {
		if c != state {
			columns = append(columns, Column{Name: c.lateName(i)})
		}
	}
	at := slices.Index(layout, state)
	var partials *aggregator
	if at >= 0 {
		partials = newMerger(r, calls, nil)
		for _, e := range calls {
			columns = append(columns, Column{Name: excerpt(r.query.source, e.span)})
		}
	}
	encoder := newEncoder(columns)
	dropOf := sync.OnceValue(func() func(value.Row, int64) Drop { return r.task.dropOf(in) })

	return func(v any, watermark int64) error {
		row, _ := v.(value.Row)
		r.task.drops = r.task.drops.With(dropOf()(row, watermark))
		if partials != nil {
			acc := accumulator{slots: make([]slot, len(calls))}
			if data := row[at].S; data != "" { // an empty state only marks a time; see combine
				if err := partials.decodeSlots(data, acc.slots); err != nil {
					return err
				}
			}
			row = slices.Concat(row[:at], row[at+1:], partials.result(&acc))
		}
		return r.task.writeLate(step, watermark, encoder.Encode(row).Value)
	}
}

// lateRows is run.lateRows for the input of a window, which may be partial aggregates.
func (w *window) lateRows(r *run) func(any, int64) error {
	// Look through the repartition for a combine node, which pre-aggregates rows. Its state follows its keys.
	for n := w.input; ; n = *inputsOf(n)[0] {
		switch n := n.(type) {
		case *exchange, *project, *check:
		case *combine:
			return r.lateRows("window", stepInput{w, 0}, n.columns[len(n.keys)], n.calls)
		default:
			return r.lateRows("window", stepInput{w, 0}, nil, nil)
		}
	}
}

// writeLate writes a record to the late topic, which is the task's last output, after the outputs of its stage.
func (t *task) writeLate(step string, watermark int64, row []byte) error {
	var at value.Value
	if value.ValidTime(watermark) {
		at = value.Time(watermark)
	}
	const maxRowBytes = 300_000
	// The record must stay small enough for a broker to accept it.
	if len(row) > maxRowBytes {
		row = []byte("null")
	}
	record := topology.Record{Time: t.ctx.Now()}
	record.Value = fmt.Appendf(nil, `{"view":%s,"step":%s,"watermark":%s,"row":%s}`,
		value.AppendQuoted(nil, t.plan.output.Topic), value.AppendQuoted(nil, step), value.AppendJSON(nil, at), row)
	return t.ctx.Emit(len(t.stage.outputs), &record)
}

// timed reports whether rows can be late.
func (p *Plan) timed() bool { return timed(p.root) }

// lateName returns the name of a column in a late row, given its position.
func (c *column) lateName(position int) string {
	switch {
	case c.label != "":
		return c.label
	case c.scan != nil:
		return c.name()
	}
	return fmt.Sprint("_", position+1)
}

// labelColumns names each computed column by the text of its expression. A runner could not do that, because a stored
// plan does not link every column to its expression.
func (q *Query) labelColumns() {
	label := func(columns []*column, exprs []*expr) {
		for i, e := range exprs {
			if columns[i].label == "" {
				columns[i].label = excerpt(q.source, e.span)
			}
		}
	}
	for _, input := range inputsOf(q.root) { // the result's own columns are never late
		walk(*input, func(n node) {
			switch n := n.(type) {
			case *window:
				n.begin.label = "window_start"
				n.end.label = "window_end"
			case *project:
				label(n.columns, n.exprs)
			case *aggregate:
				label(n.columns, slices.Concat(n.keys, n.calls))
			case *combine:
				label(n.columns, n.keys)
				if n.time != nil {
					label(n.columns[len(n.columns)-1:], []*expr{n.time})
				}
			}
		})
	}
}
