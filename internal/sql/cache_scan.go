package sql

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"math"
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
)

// This file connects a plan to the TableCache. SELECT sum(total) FROM orders is normally a scan that decodes all
// records, below a latest node that keeps the last version of each key. If the table is cached, the plan keeps its
// shape, but the scan gets a cacheReader that has the current rows, and the latest node passes them through. A query
// that needs more than the current rows, such as a live query or a temporal join, reads the topic.

// cachedTable describes one occurrence in a query of a table that a TableCache can hold.
type cachedTable struct {
	definition Table
	latest     *latest
	scan       *scan
	columns    []*column // of the scan, in the same order for all uses of the table
	keys       []*expr   // in terms of the scan
	// The indexes of eventColumn and deletedColumn.
	event, deleted int
}

// noteCacheable lets the scan of a table use the cache. outputs is the projection above the scan.
func (b *binder) noteCacheable(t Table, l *latest, outputs *project, s *scan) {
	// The cache holds the last record of each key, with fixed columns. The rows of a table of change events depend on
	// more than that record, and a view with * may have any fields.
	if b.live || l.singleTask || slices.ContainsFunc(t.Columns, func(c TableColumn) bool { return c.Star }) {
		return
	}
	// The cache reads a whole topic, so it cannot serve a table that TRUNCATE has given a later start.
	if !hasCheckableKey(t) || t.Start != nil {
		return
	}
	// The scan of a declared table gets its hidden column for broken records only during pruning. Add it now, so that
	// the cached columns include it.
	if s.table != nil {
		s.pseudoColumn(faultColumn)
	}
	c := &cachedTable{definition: t, latest: l, scan: s}
	for _, name := range slices.Sorted(maps.Keys(s.columns)) {
		c.columns = append(c.columns, s.columns[name])
	}
	c.keys = each(l.keys, func(key *expr) *expr { return key.substitute(outputs.columns, outputs.exprs) })
	c.event = slices.Index(c.columns, l.event.col)
	c.deleted = slices.Index(c.columns, l.deleted.col)
	s.cacheable = c
}

// id is the table's key in the cache. It contains the whole definition, so a table that is redefined gets new rows.
func (t *cachedTable) id() string {
	definition, _ := json.Marshal([]any{t.definition, t.scan.table}) // they have only text and booleans
	return string(definition)
}

// suitsCache reports whether a scan needs all current rows of a table, and no other columns than the table's.
func (s *scan) suitsCache() bool {
	t := s.cacheable
	isNarrowed := s.partitionConds != nil || s.firstOffset > 0 || s.lastOffset != math.MaxInt64 || s.since >= 0
	// The scan has gained a column since noteCacheable if the query names a pseudo-column, such as _offset.
	return t != nil && !t.latest.history && !isNarrowed && len(s.columns) == len(t.columns)
}

// cacheableScans returns the scans that may use the cache, by topic. All scans of a topic must see the same records, so
// either they share the rows of one table, or none uses the cache.
func (q *Query) cacheableScans() (groups [][]*scan) {
	// A transaction's snapshot must see the records themselves, to notice if compaction removes them before a later
	// statement.
	if q.options.Cache == nil || q.options.Follow || q.options.Snapshot != nil {
		return nil
	}
	// A temporal join removes the latest node above a view, because it needs all versions of the rows.
	var withLatest []*scan
	for _, l := range nodesOf[*latest](q.root) {
		withLatest = append(withLatest, q.scansOf(l)...)
	}
	for _, topic := range q.Inputs() {
		isOther := func(s *scan) bool { return s.topic != topic || s.lookup(q) != nil }
		scans := slices.DeleteFunc(slices.Clone(q.scans), isOther)
		differs := func(s *scan) bool {
			return !s.suitsCache() || !slices.Contains(withLatest, s) || s.cacheable.id() != scans[0].cacheable.id()
		}
		if len(scans) > 0 && !slices.ContainsFunc(scans, differs) {
			groups = append(groups, scans)
		}
	}
	return groups
}

func (q *Query) scansOf(l *latest) []*scan {
	isOther := func(s *scan) bool { return s.cacheable == nil || s.cacheable.latest != l }
	return slices.DeleteFunc(slices.Clone(q.scans), isOther)
}

// noteScans tells the cache that the tables are being scanned, so that the next query caches them. It takes the result
// of cacheableScans.
func (q *Query) noteScans(cacheable [][]*scan) {
	for _, scans := range cacheable {
		q.options.Cache.noteScan(scans[0].cacheable.id())
	}
}

// openCached gives the scans of one table a cacheReader, if the cache has the table's rows or can load them. Otherwise
// it does nothing.
func (q *Query) openCached(ctx context.Context, scans []*scan) {
	rows := q.currentRows(ctx, scans[0].cacheable)
	if rows == nil {
		return
	}
	reader := &cacheReader{cache: q.options.Cache, rows: rows}
	for _, s := range scans {
		s.reader = reader
		s.cacheable.latest.cached = true
	}
}

// cacheReader stands for the reader of scans that use the cache. It has rows instead of records.
type cacheReader struct {
	cache  *TableCache
	rows   *tableRows
	closed bool
}

// Extent returns the numbers that a scan of the topic would have. Inputs are read in the order of their lengths, so the
// result then has the same order of rows with and without the cache.
func (r *cacheReader) Extent() (selected, partitions int, offsets int64) {
	partitions = len(r.rows.mark.Partitions)
	return partitions, partitions, r.rows.offsets
}

func (*cacheReader) Poll(context.Context) (Fetch, error) { return Fetch{}, errors.ErrUnsupported }

func (r *cacheReader) Close() {
	if !r.closed {
		r.closed = true
		r.cache.release(r.rows)
	}
}

func (s *scan) isCached() bool {
	_, ok := s.reader.(*cacheReader)
	return ok
}

// readCached passes the rows of a cached table to the operators.
func (r *run) readCached(in *input) error {
	rows := in.reader.(*cacheReader).rows
	t := in.cacheable
	columns := each(in.layout, func(c *column) int { return slices.Index(t.columns, c) })
	// Restore the counts that a scan would have, for the warning that no record had a field.
	in.records = rows.records
	for i, f := range in.decoders[0].fields {
		in.decoders[0].fields[i].seen = f.seen || rows.seen[columns[f.index]]
	}

	var err error
	var buf chunkBuffer
	for i := 0; i < len(rows.chunks) && err == nil; i++ {
		r.problems.builtBytes = 0
		// Chunks have no offsets, so progress is estimated from their number.
		in.remaining = rows.offsets / int64(len(rows.chunks)) * int64(len(rows.chunks)-i-1)
		err = r.pushAll(in.out, buf.liveRows(rows.chunks[i], columns, t.deleted))
	}
	if err == nil {
		err = in.out.Advance(engine.End)
	}
	in.finished = true
	// The operators need no more rows, as after a LIMIT.
	if errors.Is(err, engine.ErrSatisfied) {
		return nil
	}
	return err
}

func (r *run) pushAll(out sink, rows []Change) error {
	for batch := range slices.Chunk(rows, r.env.Batch) {
		if err := out.Push(batch); err != nil {
			return err
		}
	}
	return r.check()
}

// chunkBuffer has the rows of one chunk at a time.
type chunkBuffer struct {
	values []value.Value
	batch  []Change
}

// liveRows returns the given columns of a chunk's rows, without the tombstones. The next call overwrites the result.
func (b *chunkBuffer) liveRows(k *chunk, columns []int, deleted int) []Change {
	width := len(columns)
	b.values = slices.Grow(b.values[:0], width*k.rows)[:width*k.rows]
	for at, column := range columns {
		v := &k.columns[column]
		for row := range k.rows {
			b.values[row*width+at] = v.at(row)
		}
	}
	b.batch = b.batch[:0]
	for row := range k.rows {
		if !k.columns[deleted].at(row).IsTrue() {
			b.batch = append(b.batch, Change{Value: b.values[row*width : (row+1)*width : (row+1)*width]})
		}
	}
	return b.batch
}
