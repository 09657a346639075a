package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
)

// Most lookups find one record, which is then the row. Building the operator that keeps the latest rows would take
// longer than the rest of their plan.

// hasOneRecord reports whether a table's rows come from a lookup that has found at most one record.
func (l *latest) hasOneRecord(r *run) bool {
	if r.task != nil {
		return false
	}
	scans := r.query.scans
	if len(scans) != 1 || !scans[0].isLookup() || l.singleTask {
		return false
	}
	_, _, records := scans[0].reader.Extent()
	return records <= 1
}

// soleRecord passes on a record that simply sets a row, and leaves any other to the general operator.
type soleRecord struct {
	sink
	latest *latest
	run    *run
}

func (s *soleRecord) Push(batch []Change) error {
	if len(batch) > 0 && !s.latest.setsRow(batch[0].Value) {
		s.sink = s.latest.currentRows(s.run, s.sink)
	}
	return s.sink.Push(batch)
}

func (l *latest) setsRow(row value.Row) bool {
	valueOf := func(e *expr) value.Value { return row[slices.Index(l.from, e.col)] }
	lacksKey := slices.ContainsFunc(l.keys, func(key *expr) bool { return valueOf(key).IsNull() })
	deleted := valueOf(l.deleted)
	return !lacksKey && !deleted.IsTrue() && !isLost(deleted) && !slices.ContainsFunc(row, isUnavailable)
}
