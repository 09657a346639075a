package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
)

// unnest repeats each row of its input for each element of an array.
type unnest struct {
	base
	input   node
	array   *expr
	element *column
	ordinal *column // the element's position, from 1; nil if nothing needs it
	outer   bool    // a row without elements stays, with NULL
	conds   []*expr // of an outer join: the elements that count
	from    []*column
}

func (u *unnest) push(conds []*expr) node {
	below, above := split(conds, u.below)
	u.input = u.input.push(below)
	return filtered(u, above)
}

func (u *unnest) follow(b *binder) bool { return u.input.follow(b) }

func (u *unnest) bound(e *expr, claim bool) (int64, bool) {
	// An element can hold any time, whatever the input's watermark is.
	if !u.below(e) {
		return 0, false
	}
	return u.input.bound(e, claim)
}

func (u *unnest) prune(needed []*column) []*column {
	needed = withColumns(needed, u.conds...)
	if !slices.Contains(needed, u.ordinal) {
		u.ordinal = nil
	}
	u.from = u.input.prune(withColumns(u.inherited(needed), u.array))
	return u.layout()
}

func (u *unnest) layout() []*column {
	layout := append(slices.Clone(u.from), u.element)
	if u.ordinal != nil {
		layout = append(layout, u.ordinal)
	}
	return layout
}

func (u *unnest) describe(q *Query) (string, []node) {
	return "Unnest " + q.text("", []*expr{u.array}), []node{u.input}
}

func (u *unnest) start(r *run, out sink) {
	array := r.compiler(u.from).compile(u.array)
	matches := r.compiler(u.layout()).condition(u.conds...)
	rows := &batchRows{sink: r.interruptible(out)}
	extend := func(row value.Row, element, ordinal value.Value) value.Row {
		if u.ordinal == nil {
			return rows.extend(row, element)
		}
		return rows.extend(row, element, ordinal)
	}
	p := r.problems
	u.input.start(r, engine.FlatMapChanges(r.env, func(c Change, emit func(value.Row) error) error {
		row := c.Value
		empty := true
		// The rows of a view can be retracted, and their errors with them, so errors are counted for each change.
		mark := p.raised
		v := array(row)
		p.countRow(p.raised-mark, c.Retract)
		if v.Kind == value.Array {
			var position int64
			for it := v.Items(); it.Next(); {
				position++
				element := it.Value()
				if r.version1 { // a retraction must have the bytes of the row that the view has stored
					element = value.DoubleV1(element)
				} else if p.checked {
					element = element.AsWritten()
				}
				extended := extend(row, element, value.Int(position))
				mark = p.raised
				matched := matches(extended)
				p.countRow(p.raised-mark, c.Retract)
				if !matched {
					rows.discard(extended)
					continue
				}
				empty = false
				if err := emit(extended); err != nil {
					return err
				}
			}
		} else if !v.IsNull() {
			mark = p.raised
			p.report(u.array, errKind, isSkipped, v)
			p.countRow(p.raised-mark, c.Retract)
		}
		if empty && u.outer {
			return emit(extend(row, value.Value{}, value.Value{}))
		}
		return nil
	}, rows))
}

func (u *unnest) stored() (string, fields) {
	return "unnest", fields{
		"input":      &u.input,
		"array":      &u.array,
		"element":    &u.element,
		"ordinal":    &u.ordinal,
		"outer":      &u.outer,
		"conditions": &u.conds,
		"from":       &u.from,
	}
}
