package sql

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/text/human"
)

// A view that has dropped a row from last year as too late differs from its query, but only in last year's windows. So
// a task notes each drop with the ranges of time in which the view's rows may be wrong, and runners report these notes.
// A query of the view fails unless its conditions exclude the ranges, or a user has accepted the loss. late_reach.go
// finds the ranges. A view notes a broken record that it skips in the same way, but without ranges.

// A Drop stands for one or more rows that a persistent query has dropped, as too late or as broken.
type Drop struct {
	// At is the wall time of the last of these drops, in milliseconds.
	At int64 `json:"at_ms"`
	// Ranges has timestamp columns of the result. In each wrong or missing row, all of them are NULL or in their ranges.
	// If it is empty, any row may be affected.
	Ranges map[string]TimeRange `json:"ranges,omitempty"`
	// Broken means that the rows were broken records. Record describes one of them, and may quote its values.
	Broken bool   `json:"broken,omitempty"`
	Record string `json:"record,omitempty"`
}

// A TimeRange is the first and the last time in milliseconds. engine.Start and engine.End mean no bound.
type TimeRange [2]int64

// Drops is a list of bounded length, the oldest first. Its methods do not change it.
type Drops []Drop

// These limits let the saved form of Drops fit into topology.MaxSaved, together with a task's two texts.
const (
	maxDrops       = 5
	maxDropColumns = 3
	maxDropRecord  = 170 // bytes; a drop with such a text counts as two
)

// brokenMark takes the place of the number of ranges in the saved form of a broken drop.
const brokenMark = -1

// BrokenDrop returns the drop of a broken record at a wall time.
func BrokenDrop(at int64, description string) Drop {
	return Drop{At: at, Broken: true, Record: human.Clip(description, maxDropRecord)}
}

func (d Drop) isLate() bool { return !d.Broken }

// HasLate reports whether a drop stands for late rows.
func (all Drops) HasLate() bool { return slices.ContainsFunc(all, Drop.isLate) }

// HasBroken reports whether a drop stands for broken records.
func (all Drops) HasBroken() bool {
	return slices.ContainsFunc(all, func(d Drop) bool { return d.Broken })
}

// covers reports whether d makes other redundant. The two causes stay apart, so that a user who accepts the loss has
// been told of both.
func (d Drop) covers(other Drop) bool {
	for name, r := range d.Ranges {
		if inner, found := other.Ranges[name]; !found || inner[0] < r[0] || inner[1] > r[1] {
			return false
		}
	}
	return d.At >= other.At && d.Broken == other.Broken
}

// merged returns a drop that covers two drops of late rows.
func (d Drop) merged(other Drop) Drop {
	both := Drop{At: max(d.At, other.At), Ranges: map[string]TimeRange{}}
	for name, r := range d.Ranges {
		if o, found := other.Ranges[name]; found {
			both.Ranges[name] = TimeRange{min(r[0], o[0]), max(r[1], o[1])}
		}
	}
	return both
}

// With returns a list that also covers more drops. If the list gets too long, its oldest entries are merged, because
// these are the most likely to have been accepted. It has at most one broken drop, which covers all earlier ones.
func (all Drops) With(more ...Drop) Drops {
	for _, d := range more {
		if d.Broken { // a report is JSON, and could have ranges here
			d.Ranges = nil
		}
		if slices.ContainsFunc(all, func(known Drop) bool { return known.covers(d) }) {
			continue
		}
		all = append(slices.DeleteFunc(slices.Clone(all), d.covers), d)
		slices.SortStableFunc(all, func(a, b Drop) int { return cmp.Compare(a.At, b.At) })
		for len(all) > maxDrops || len(all) == maxDrops && all.HasBroken() {
			first := slices.IndexFunc(all, Drop.isLate)
			oldest := all[first]
			all = slices.Delete(all, first, first+1)
			next := slices.IndexFunc(all, Drop.isLate)
			all[next] = oldest.merged(all[next])
		}
	}
	return all
}

// After returns the drops that are later than a wall time.
func (all Drops) After(at int64) Drops {
	return slices.DeleteFunc(slices.Clone(all), func(d Drop) bool { return d.At <= at })
}

// Last returns the wall time of the last drop, or 0.
func (all Drops) Last() int64 {
	if len(all) == 0 {
		return 0
	}
	return all[len(all)-1].At
}

// encode returns the saved form, which names each of the result's columns by its index.
func (all Drops) encode(columns []TableColumn) (data []byte) {
	for _, d := range all {
		data = binary.AppendVarint(data, d.At)
		if d.Broken {
			data = binary.AppendVarint(data, brokenMark)
			data = append(binary.AppendVarint(data, int64(len(d.Record))), d.Record...)
			continue
		}
		data = binary.AppendVarint(data, int64(len(d.Ranges)))
		for _, name := range slices.Sorted(maps.Keys(d.Ranges)) {
			index := slices.IndexFunc(columns, func(c TableColumn) bool { return c.Name == name })
			for _, n := range []int64{int64(index), d.Ranges[name][0], d.Ranges[name][1]} {
				data = binary.AppendVarint(data, n)
			}
		}
	}
	return data
}

// decodeDrops reads the result of encode.
func decodeDrops(data varints, columns []TableColumn) (all Drops) {
	for len(data) > 0 {
		d := Drop{At: data.next(), Ranges: map[string]TimeRange{}}
		ranges := data.next()
		if d.Broken = ranges == brokenMark; d.Broken {
			d.Record = data.nextText()
		}
		for range min(ranges, maxDropColumns) {
			index := data.next()
			r := TimeRange{data.next(), data.next()}
			if index >= 0 && index < int64(len(columns)) {
				d.Ranges[columns[index].Name] = r
			}
		}
		all = append(all, d)
	}
	return all
}

// MayRead reports whether the query may use a row of a topic that a drop of its writer has affected.
func (q *Query) MayRead(topic string, d Drop) bool {
	// Push-down has left the conditions that hold for all used rows directly above each scan, or in its latest node.
	conds := map[*scan][]*expr{}
	walk(q.root, func(n node) {
		switch n := n.(type) {
		case *filter:
			if s, ok := n.input.(*scan); ok {
				conds[s] = append(conds[s], n.conds...)
			}
		case *latest:
			for _, s := range nodesOf[*scan](n) {
				conds[s] = append(conds[s], n.conds...)
			}
		}
	})
	return slices.ContainsFunc(q.scans, func(s *scan) bool {
		return s.topic == topic && !slices.ContainsFunc(conds[s], d.isExcludedBy)
	})
}

// isExcludedBy reports whether a condition on the columns of a view is certain not to be true for an affected row.
func (d Drop) isExcludedBy(cond *expr) bool {
	switch cond.op {
	case "and":
		return slices.ContainsFunc(cond.args, d.isExcludedBy)
	case "or":
		return !slices.ContainsFunc(cond.args, func(e *expr) bool { return !d.isExcludedBy(e) })
	}
	for _, c := range withColumns(nil, cond) {
		op, v, ok := cond.comparedWith(c)
		if !ok || !c.isField() || len(c.path) != 1 || v.Class() != value.Timestamp {
			continue
		}
		if r, found := d.Ranges[c.path[0].Text]; found {
			return r.isExcludedBy(op, millisAround(v))
		}
	}
	return false
}

// isExcludedBy reports whether "time op limit" is false for each time in r.
func (r TimeRange) isExcludedBy(op string, limit TimeRange) bool {
	switch op {
	case ">":
		return r[1] <= limit[0]
	case ">=":
		return r[1] < limit[0]
	case "<":
		return r[0] >= limit[1]
	case "<=":
		return r[0] > limit[1]
	}
	return r[1] < limit[0] || r[0] > limit[1]
}

// millisAround returns the whole milliseconds around a timestamp or a date.
func millisAround(v value.Value) TimeRange {
	if v.Kind == value.Date || v == value.Time(v.N) {
		return TimeRange{v.N, v.N}
	}
	return TimeRange{v.N, v.N + 1}
}
