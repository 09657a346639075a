package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
)

// This file is a fast path for an index lookup such as WHERE id = 7. Most lookups find exactly one record, which is
// then the row. Building the stateful operator that finds the latest version of each key would take longer than the
// rest of the query, so it is built only if the record is a tombstone, is broken, or lacks a value.

// hasOneRecord reports whether a table's rows come from a lookup that has found at most one record.
func (l *latest) hasOneRecord(r *run) bool {
	// The task of a materialized view has no readers, and never uses an index.
	if r.task != nil {
		return false
	}
	scans := r.query.scans
	// singleTask marks a table of change events, whose one record could be a truncate or half of a key change.
	if len(scans) != 1 || !scans[0].isLookup() || l.singleTask {
		return false
	}
	_, _, records := scans[0].reader.Extent()
	return records <= 1
}

// soleRecord passes on a record that simply sets a row. For any other record it builds the general operator first.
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

// setsRow reports whether a decoded record is a complete, valid upsert.
func (l *latest) setsRow(row value.Row) bool {
	valueOf := func(e *expr) value.Value { return row[slices.Index(l.from, e.col)] }
	lacksKey := slices.ContainsFunc(l.keys, func(key *expr) bool { return valueOf(key).IsNull() })
	deleted := valueOf(l.deleted)
	// A broken record has a marker in place of deleted. An unavailable value is a connector's placeholder for a value
	// that an update has left unchanged.
	return !lacksKey && !deleted.IsTrue() && !isLost(deleted) && !slices.ContainsFunc(row, isUnavailable)
}
