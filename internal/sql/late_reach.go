package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file finds which rows of a view a dropped row can have affected. Say a step drops a click from 10:20. The hourly
// window above it then lacks a row with window_end = 11:00, the aggregate has a wrong group with that key, and so the
// view is wrong only where that column is 11:00. The functions here follow such facts from the step up to the result. A
// step that they do not know ends all facts, so that any row of the view counts as affected.

// reach has facts about the wrong, missing and surplus rows at one point of a plan.
type reach []timeFact

// timeFact says that an expression is NULL or a time in a range.
type timeFact struct {
	of     *expr
	within TimeRange
}

func (r reach) find(e *expr) (within TimeRange, found bool) {
	for _, f := range r {
		if f.of.equal(e) {
			return f.within, true
		}
	}
	return within, false
}

// about returns the facts about some expressions.
func (r reach) about(exprs []*expr) reach {
	return slices.DeleteFunc(slices.Clone(r), func(f timeFact) bool { return !slices.ContainsFunc(exprs, f.of.equal) })
}

// computed returns the facts about the columns that have the values of expressions.
func (r reach) computed(columns []*column, exprs []*expr) (out reach) {
	for i, e := range exprs {
		if within, found := r.find(e); found {
			out = append(out, columnFact(columns[i], within))
		}
	}
	return out
}

func columnFact(c *column, within TimeRange) timeFact { return timeFact{ref(c, syntax.Span{}), within} }

// shifted returns the times that are between lower and upper after a time in r.
func (r TimeRange) shifted(lower, upper int64) TimeRange {
	return TimeRange{engine.Add(r[0], lower), engine.Add(r[1], upper)}
}

// floored rounds both ends down to multiples of step.
func (r TimeRange) floored(step int64) TimeRange {
	for i, t := range r {
		if t != engine.Start && t != engine.End {
			r[i] = engine.Floor(t, step)
		}
	}
	return r
}

// stepInput is an input of a step, by its index in inputsOf.
type stepInput struct {
	step  node
	index int
}

// layout returns the columns of the input's rows. A stored plan has no other record of the columns that a window or an
// aggregate produces.
func (in stepInput) layout() []*column {
	_, f := in.step.stored()
	for _, name := range []string{"from", [2]string{"left_from", "right_from"}[min(in.index, right)], "layout"} {
		switch p := f[name].(type) {
		case *[]*column:
			return *p
		case *[][]*column:
			return (*p)[in.index]
		}
	}
	return nil
}

// pathFrom returns the inputs through which the rows of a step pass on their way to root, in that order.
func pathFrom(step, root node) (path []stepInput, found bool) {
	for i, input := range inputsOf(root) {
		if path, found = pathFrom(step, *input); found {
			return append(path, stepInput{root, i}), true
		}
	}
	return nil, root == step
}

// dropOf returns the function that describes the drop of a row at an input, given the step's watermark.
func (t *task) dropOf(in stepInput) func(row value.Row, watermark int64) Drop {
	layout := in.layout()
	exprs := each(layout, func(c *column) *expr { return ref(c, syntax.Span{}) })
	var time *expr // may also be text or a number
	switch n := in.step.(type) {
	case *window:
		time = n.time
	case *join:
		time = n.times[in.index]
	case *temporalJoin:
		time = n.times[in.index]
	}
	if time != nil {
		exprs = append(exprs, time)
	}
	evals := t.run.quietCompiler(layout).all(exprs)
	above, _ := pathFrom(in.step, t.plan.root)
	path := append([]stepInput{in}, above...)
	outputs := append(each(above, stepInput.layout), t.plan.resultLayout())

	return func(row value.Row, watermark int64) Drop {
		var r reach
		for i, e := range exprs {
			v := evals[i](row)
			if e == time {
				v, _ = value.Cast(v, value.Timestamp)
			}
			if v.Class() == value.Timestamp {
				r = append(r, timeFact{e, millisAround(v)})
			}
		}
		for i, through := range path {
			r = r.through(through, outputs[i])
			// The join has stored a late version, so left rows that it has yet to join are right.
			if _, isTemporal := through.step.(*temporalJoin); i == 0 && isTemporal && in.index == right && len(r) > 0 {
				r[0].within[1] = engine.Add(watermark, 1)
			}
		}
		return Drop{At: t.ctx.Now(), Ranges: t.plan.rangesOf(r)}
	}
}

func (p *Plan) resultLayout() []*column {
	if last, ok := p.root.(*project); ok {
		return last.layout
	}
	return nil
}

// rangesOf returns Drop.Ranges, given the facts about the last step's rows.
func (p *Plan) rangesOf(r reach) map[string]TimeRange {
	ranges := map[string]TimeRange{}
	layout := p.resultLayout()
	for i := range min(len(layout), len(p.output.Columns)) {
		within, found := r.find(ref(layout[i], syntax.Span{}))
		if !found || len(ranges) == maxDropColumns {
			continue
		}
		// A reader may compare text or a number with a time in another way than the step has read it.
		if typ, _ := value.ParseType(p.output.Columns[i].Result); typ.Kind.Class() == value.Timestamp {
			ranges[p.output.Columns[i].Name] = within
		}
	}
	return ranges
}

// through returns the facts about the rows of a step, given those about one of its inputs. output is the step's layout.
func (r reach) through(in stepInput, output []*column) reach {
	switch n := in.step.(type) {
	case *filter, *exchange, *unnest, *aging, *repeat, *occurrence, *keyOwner, *check:
		return r
	case *project:
		return append(r, r.computed(n.columns, n.exprs)...)
	case *union:
		return r.computed(n.columns, n.exprs[in.index])
	case *aggregate:
		return r.computed(output, n.keys)
	case *combine:
		return r.throughCombine(n)
	case *window:
		return r.throughWindow(n, output[len(output)-2], output[len(output)-1])
	case *sort:
		if n.limit == engine.End && n.offset == 0 && !n.numbered { // no row depends on another
			return r
		}
		return r.about(n.partition)
	case *over:
		return r.about(n.partition)
	case *join:
		return r.throughJoin(n, in.index)
	case *temporalJoin:
		if in.index == left {
			return r
		}
		if within, found := r.find(n.times[right]); found { // a version counts from its time on
			return reach{{n.times[left], TimeRange{within[0], engine.End}}}
		}
	}
	return nil
}

func (r reach) throughCombine(c *combine) reach {
	out := r.computed(c.columns, c.keys)
	if c.time == nil {
		return out
	}
	if within, found := r.find(c.time); found { // the partial row has the time of any row of its pane
		out = append(out, columnFact(c.columns[len(c.columns)-1], within.floored(c.pane).shifted(0, c.pane-1)))
	}
	return out
}

func (r reach) throughWindow(w *window, begin, end *column) reach {
	within, found := r.find(w.time)
	if w.session {
		r = r.about(w.keys) // the row also decides the bounds of the other rows in its session
	}
	switch {
	case !found:
		return r
	case w.session: // the session can be of any length
		return append(r,
			columnFact(begin, TimeRange{engine.Start, engine.Add(within[1], w.size)}),
			columnFact(end, TimeRange{within[0], engine.End}))
	}
	starts := within.shifted(w.slide-w.size, 0).floored(w.slide)
	return append(r, columnFact(begin, starts), columnFact(end, starts.shifted(w.size, w.size)))
}

// throughJoin follows a row to its pairs, to its own unmatched row, and to the unmatched rows of its partners.
func (r reach) throughJoin(j *join, side int) reach {
	other := 1 - side
	var ofPartners reach
	for i, key := range j.keys[side] {
		if within, found := r.find(unconverted(key)); found {
			ofPartners = append(ofPartners, timeFact{unconverted(j.keys[other][i]), within})
		}
	}
	if j.times[side] != nil && !j.untyped {
		if within, found := r.find(j.times[side]); found {
			bounds := [2]TimeRange{left: {j.lower, j.upper}, right: {-j.upper, -j.lower}}[side]
			ofPartners = append(ofPartners, timeFact{j.times[other], within.shifted(bounds[0], bounds[1])})
		}
	}
	return slices.Concat(r.padded(j.preserved[other]), ofPartners.padded(j.preserved[side]))
}

// padded returns the facts that still hold if isPadded, so that an outer join may replace their columns with NULL. An
// expression such as coalesce(at, …) could then have any value.
func (r reach) padded(isPadded bool) reach {
	return slices.DeleteFunc(slices.Clone(r), func(f timeFact) bool {
		e := f.of
		if e.op == opCast {
			e = e.args[0]
		}
		return isPadded && e.op != opColumn
	})
}
