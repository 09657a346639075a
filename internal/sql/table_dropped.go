package sql

// A materialized view or a live query keeps the columns that its table had when it was planned. After ALTER TABLE t
// DROP COLUMN x, a view of sum(x) would go on adding up the old values, although the database rejects that query. So x
// is a gap (table_gap.go) in each record that lacks it and is newer than the plan.
//
// The record's schema alone cannot show that, because a record from before ADD COLUMN x lacks x too, and its x is NULL.
// The plan therefore notes the timestamp of the record from which it has the columns. Both timestamps are from the
// connector's clock.

// fixColumns notes that the columns are those of a record with a timestamp. Columns that a user has declared need not
// be in the records.
func (f *rowFormat) fixColumns(timestamp int64) {
	if f.Inferred && f.Exact {
		f.columnsTime = &timestamp
	}
}

// ColumnTimes returns, by topic, the timestamps of the records from which a persistent query has inferred the columns
// of its tables. The timestamp of an empty topic is 0.
func (q *Query) ColumnTimes() map[string]int64 {
	times := map[string]int64{}
	for _, s := range q.scans {
		if s.table != nil && s.table.columnsTime != nil {
			times[s.topic] = *s.table.columnsTime
		}
	}
	return times
}

// SetColumnTimes gives a plan the result of Query.ColumnTimes, before Topology is called. A stored entry may lack that
// result, so the time at which the query was created applies to any other topic.
func (p *Plan) SetColumnTimes(times map[string]int64, created int64) {
	walk(p.root, func(n node) {
		s, isScan := n.(*scan)
		if !isScan || s.table == nil {
			return
		}
		timestamp, isKnown := times[s.topic]
		if !isKnown {
			timestamp = created
		}
		s.table.fixColumns(timestamp)
	})
}

// lackOf returns why a column that is NULL in the current record is unknown instead, or nil.
func (t *tableDecoder) lackOf(column int) error {
	if dropped := t.written[column].dropped; dropped != nil && t.isNewer {
		return dropped
	}
	return t.written[column].lack
}

func lackOfDropped(column string) error {
	return faultf(lostValue, "the table no longer has the column %s; drop the view or end the query, and create it "+
		"again with the table's present columns", column)
}
