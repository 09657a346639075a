package sql

import (
	"context"
	"math"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// SELECT * FROM orders LIMIT 10 should not have to read a whole table. But it cannot stop after the first ten records,
// because later records may replace or delete these rows. The last records of a partition have no such successors, so
// the rows that they leave are current. The query therefore runs on the tail of the topic first, and scans everything
// only if that gives too few rows.
//
// That holds only for a table with one partition. Otherwise a key may have a newer version anywhere in another
// partition, since nothing forces producers to send a key to the same partition each time.

const (
	tailOffsets = 2000
	// maxTailRows leaves room in the tail for deletions, and for several versions of a row.
	maxTailRows = tailOffsets / 2
	// minTailedOffsets limits the cost of a failed attempt to a fifth of the scan that follows it.
	minTailedOffsets = 5 * tailOffsets
)

// rowsFromTail returns the LIMIT of a finished plan that the tail of its table may satisfy, or 0.
func (q *Query) rowsFromTail(s syntax.Statement) int64 {
	count := q.arbitraryRows(s)
	if count == 0 {
		return 0
	}
	scan := q.scans[0]
	_, partitions, offsets := scan.reader.Extent()
	readsRecords := !scan.isLookup() && !scan.isCached()
	// An index or the cache is faster already.
	if !readsRecords || scan.lastOffset != math.MaxInt64 || partitions != 1 || offsets < minTailedOffsets {
		return 0
	}
	return count
}

// arbitraryRows returns the LIMIT of a query for a few arbitrary rows of a table, or 0. It needs no readers. A
// statement with OFFSET never uses the tail, even with OFFSET 0, so that its pages fit together.
func (q *Query) arbitraryRows(s syntax.Statement) int64 {
	if q.options.Follow || s.Kind != syntax.SelectStatement || s.Query.Offset != nil || len(q.scans) != 1 {
		return 0
	}
	// Later statements of the transaction compare their records with the records that this statement has read, so it
	// must read them all.
	if q.options.Snapshot != nil {
		return 0
	}
	l, isLimit := belowRowSteps(q.root).(*limit)
	if !isLimit || !l.last || l.offset > 0 || l.count > maxTailRows {
		return 0
	}
	// singleTask marks a table of change events. Such an event may concern rows that it does not name, or lack their
	// values. history means that the query needs old versions too.
	if table, ok := belowRowSteps(l.input).(*latest); !ok || table.singleTask || table.history {
		return 0
	}
	return l.count
}

// belowRowSteps returns the first node from n down that is no filter or projection.
func belowRowSteps(n node) node {
	switch n.(type) {
	case *filter, *project:
		return belowRowSteps(*inputsOf(n)[0])
	}
	return n
}

// resultOfTail returns the result, or nil unless the tail has all of it. It drops errors and warnings, which may come
// from the lack of earlier records, and leaves them to the whole scan.
func (q *Query) resultOfTail(ctx context.Context) []Change {
	s := q.scans[0]
	request := s.request(q)
	request.Tail = tailOffsets
	request.Lookup = nil
	tail, err := q.options.Source.Open(ctx, request)
	if err != nil {
		return nil
	}
	defer tail.Close()
	defer func(whole Reader) { s.reader = whole }(s.reader)
	s.reader = tail

	// The topic may have gained a partition since the query was planned.
	_, partitions, _ := tail.Extent()
	needsFullScan := partitions != 1
	attempt := *q
	attempt.tailRows = 0
	attempt.options.Progress = nil
	attempt.options.Warn = func(string) { needsFullScan = true }
	result := &collector{bytesLeft: q.options.Memory}
	if err := attempt.Run(ctx, result); err != nil || needsFullScan || int64(len(result.rows)) < q.tailRows {
		return nil
	}
	return each(result.rows, func(row value.Row) Change { return Change{Value: row} })
}
