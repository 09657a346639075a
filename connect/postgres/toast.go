package postgres

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"time"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/incremental"
	"ottla.dev/ottla/internal/sys/retry"
)

// UPDATE docs SET views = 2 leaves an unchanged large (TOAST) body out of the stream. A record with a placeholder
// would replace the body in a compacted topic, so the stream reads the value from the table.
//
// The query can return a newer body than the update had. The stream therefore reads ahead, and uses the value only if
// both of these hold:
//
//   - The row is a version that the update or a later change in the received messages wrote. Its xmin shows that. The
//     xmin of a subtransaction appears nowhere in the stream, so for such a row the messages must reach the query.
//   - No later change in the received messages replaces the value or the row.
//
// One query serves the updates of a table in all messages that were read ahead. An update whose value stays unknown has
// the placeholder, and toast_reread.go makes sure that a whole row follows it.

const (
	// A query reads from firstBatchRows to maxBatchRows rows, as long as their values fit maxBatchBytes.
	firstBatchRows = 16
	maxBatchRows   = 2048
	maxBatchBytes  = 32 << 20
	// failedReadRetry is how long the stream does not query a table after a failure, because each can delay it.
	failedReadRetry = time.Second
)

// toastReader holds the large values of one table for the updates that the stream is about to process.
type toastReader struct {
	results  map[int64]toastResult // by the number of the message
	limit    int                   // of the rows of the next query
	end      lsn                   // of the WAL at the last query
	retryAt  time.Time
	isDenied bool // the role may not read all rows
}

// toastResult is the outcome for one update.
type toastResult struct {
	values [][]byte // by column; nil if the values are unknown
	// isFollowed is set if a received change will write a later record of the same key.
	isFollowed bool
}

// rowChange is an insert, update or delete, reduced to the facts that decide about large values.
type rowChange struct {
	number      int64 // of its message
	xid         uint32
	isCommitted bool // the received messages have its whole transaction
	op          cdc.Op
	old, key    string   // the identities of the row before and after it, or ""
	keyValues   []string // of key
	omitted     []int    // the columns whose values the records need, and the message lacks
}

// identityColumns returns the positions of the columns by which the stream identifies a row, or nil.
func (r relation) identityColumns() (positions []int) {
	for i, a := range r.columns {
		// A partitioned table can have REPLICA IDENTITY FULL while its partitions send only their keys.
		if r.identity == 'f' && slices.Contains(r.key, a.name) || r.identity != 'f' && a.inIdentity {
			positions = append(positions, i)
		}
	}
	return positions
}

// identify returns a row's values in these columns and their incremental.Identity, or nothing if one is missing.
func identify(row *tuple, columns []int) (values []string, identity string) {
	for _, i := range columns {
		if row == nil || row.values[i] == nil {
			return nil, ""
		}
		values = append(values, string(row.values[i]))
	}
	if values == nil {
		return nil, ""
	}
	return values, incremental.Identity(values)
}

func (t *table) rowChange(op cdc.Op, before, after *tuple) rowChange {
	c := rowChange{op: op}
	c.keyValues, c.key = identify(after, t.identity)
	_, c.old = identify(before, t.identity)
	if op == cdc.Update {
		c.omitted = slices.DeleteFunc(slices.Clone(after.unchanged), func(i int) bool {
			return t.columns[i].decode == nil
		})
	}
	return c
}

// completeRow adds the omitted values to the current update if it can, and sets the flags of s.change otherwise.
func (s *stream) completeRow(ctx context.Context, t *table, before, after *tuple) {
	keepRows(before, after)
	current := t.rowChange(cdc.Update, before, after)
	current.number = s.input.taken
	current.xid = uint32(s.current.xid)
	reader := s.toast[t.relation.oid]
	if reader == nil {
		reader = &toastReader{limit: firstBatchRows}
		s.toast[t.relation.oid] = reader
	}
	_, isKnown := reader.results[current.number]
	if !isKnown && current.key != "" && !time.Now().Before(reader.retryAt) {
		if err := s.readBatch(ctx, t, reader, current); err != nil && ctx.Err() == nil {
			reader.retryAt = time.Now().Add(failedReadRetry)
			s.noteFailedRead(t, reader, err)
		}
	}
	result := reader.results[current.number]
	delete(reader.results, current.number)
	switch {
	case result.values != nil:
		after.fill(&tuple{values: result.values})
	case result.isFollowed, !reader.isDenied && s.rereadLater(t, current, reader.end):
		s.change.RowFollows = true
	default:
		s.change.NeedsHistory = s.stopsCompaction
	}
}

// noteFailedRead reports a missing right. Other failures, such as a lock, pass by themselves.
func (s *stream) noteFailedRead(t *table, reader *toastReader, err error) {
	reader.isDenied = sqlState(err) == insufficientPrivilege
	if reader.isDenied {
		s.warn(fmt.Sprintf("updates of %s lack their unchanged large values, because the role may not read all of "+
			"its rows; grant it SELECT and BYPASSRLS, or run: ALTER TABLE %s REPLICA IDENTITY FULL;",
			t.ID, quoteTable(t.ID)))
		return
	}
	// The error's text could quote a key.
	s.env.Log.Debug("cannot read large values", "table", t.qualified, "sqlstate", sqlState(err))
}

// readBatch replaces reader.results with the results for the current update and for the next updates of its table.
func (s *stream) readBatch(ctx context.Context, t *table, reader *toastReader, current rowChange) error {
	changes, _ := s.changesAhead(t, current)
	var rows *toastRows
	for range retry.Every(2 * time.Millisecond).Within(maxChunkWait).Loop(ctx) {
		var err error
		if rows, err = s.queryBatch(ctx, t, reader, changes); err != nil {
			return err
		}
		// A transaction reaches the stream before queries see it, and much earlier with a synchronous standby.
		if rows.sees(current.xid) {
			break
		}
	}
	if rows == nil || !rows.sees(current.xid) {
		return errInvisible
	}
	reader.isDenied = false
	reader.end = rows.flushed
	s.input.readAhead(rows.flushed)
	changes, isWhole := s.changesAhead(t, current)
	// The query also sees asynchronous commits, which the server sends only once they are flushed.
	if isWhole && s.input.reached < rows.inserted && rows.hasUnknownWriter(changes) {
		s.input.readAhead(rows.inserted)
		changes, isWhole = s.changesAhead(t, current)
	}
	skipsOrigins := s.cfg.String("slot.stream.params") == "origin=none"
	reachesQuery := isWhole && s.input.reached >= rows.inserted && !skipsOrigins
	reader.results = rows.resolve(changes, reachesQuery, s.Skips)
	return nil
}

// changesAhead returns the current change and the received changes of its table. They end before a truncation or a new
// definition of the table, in which case isWhole is false.
func (s *stream) changesAhead(t *table, current rowChange) (changes []rowChange, isWhole bool) {
	changes = []rowChange{current}
	oid := t.relation.oid
	xid := current.xid
	committed := 0
	var before, after tuple
	for i, data := range s.input.ahead {
		r := &reader{data: data}
		switch kind, _ := r.header(); kind {
		case 'B':
			_, _, xid = r.begin()
		case 'C':
			for ; committed < len(changes); committed++ {
				changes[committed].isCommitted = true
			}
		case 'R':
			if rel := r.relation(); rel.oid == oid && !reflect.DeepEqual(rel, s.described[oid]) {
				return changes, false
			}
		case 'T':
			if r.truncates(oid) {
				return changes, false
			}
		case 'I', 'U', 'D':
			if r.uint32() != oid {
				continue
			}
			op, _ := operation(kind)
			_, old, row := r.rows(op, t, &before, &after)
			c := t.rowChange(op, old, row)
			if r.invalid || c.old+c.key == "" {
				return changes, false
			}
			c.number = s.input.taken + 1 + int64(i)
			c.xid = xid
			changes = append(changes, c)
		}
	}
	return changes, true
}

// hasUnknownWriter reports whether a row's xmin is not the transaction of any of its changes.
func (rows *toastRows) hasUnknownWriter(changes []rowChange) bool {
	known := map[string]bool{}
	for _, c := range changes {
		if row := rows.byKey[c.key]; row != nil && row.xmin == c.xid {
			known[c.key] = true
		}
	}
	for key, row := range rows.byKey {
		if row != nil && !known[key] {
			return true
		}
	}
	return false
}

// laterChanges summarizes the changes of one key after a point in the stream.
type laterChanges struct {
	kept       []int // the columns that none of them sends
	hasRecord  bool
	hasVersion bool // one of them wrote the version that the query returned
}

// resolve decides for each update among changes whether the query has returned its values. reachesQuery is set if
// changes has all changes of the table that the query saw. An update that the query does not cover gets no result.
func (rows *toastRows) resolve(changes []rowChange, reachesQuery bool, skips func(cdc.Op) bool) map[int64]toastResult {
	results := map[int64]toastResult{}
	following := map[string]laterChanges{}
	for _, c := range slices.Backward(changes) {
		later, hasLater := following[c.key]
		row, isQueried := rows.byKey[c.key]
		kept := c.omitted
		if hasLater {
			kept = slices.DeleteFunc(slices.Clone(kept), func(i int) bool { return !slices.Contains(later.kept, i) })
		}
		hasVersion := later.hasVersion || row != nil && rows.sees(c.xid) && row.isWrittenBy(c, reachesQuery)
		if len(c.omitted) > 0 && isQueried && rows.sees(c.xid) && rows.hasColumns(c.omitted) {
			result := toastResult{isFollowed: later.hasRecord}
			if hasVersion && len(kept) == len(c.omitted) && rows.hasValues(row, c) {
				result.values = row.values
			}
			results[c.number] = result
		}

		// An insert, a delete and a change of the key all separate the earlier changes of a key from its current row.
		if c.old != "" && c.old != c.key {
			following[c.old] = laterChanges{hasRecord: !skips(cdc.Delete)}
			kept = nil
		}
		if c.key != "" {
			following[c.key] = laterChanges{kept: kept, hasRecord: !skips(c.op), hasVersion: hasVersion}
		}
	}
	return results
}

// isWrittenBy reports whether a change, or a later change of the row in the received messages, wrote this version.
func (row *toastRow) isWrittenBy(c rowChange, reachesQuery bool) bool {
	// The transaction may change the row again after the received messages, unless its first command wrote the version.
	if row.xmin == c.xid {
		return c.isCommitted || row.isOfFirstCommand
	}
	return reachesQuery && follows(row.xmin, c.xid) // a subtransaction has a higher ID than its parent
}
