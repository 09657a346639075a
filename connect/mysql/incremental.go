package mysql

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/incremental"
)

// This file interleaves incremental snapshots with the stream. Such a snapshot reads a table in chunks, at the request
// of a signal or a repair, without locking rows or writing to the server. Package incremental describes the general
// method, and incremental_chunk.go has the queries.
//
// A query and the stream see a row at different times. Say a chunk has v=2 while the stream has yet to emit the update
// to v=1: emitting the chunk at once would make the row go back in time. So the chunk is held until the stream reaches
// the position where the log ended after the query. Meanwhile the stream applies its changes to the held rows, which
// are therefore current when they are emitted.

// chunkRetry is the delay before another attempt to read a chunk that had to wait. The stream continues meanwhile.
const chunkRetry = time.Second

// chunkReader is the state of a stream's incremental snapshots.
//
// It does not know which transactions the query of a chunk saw, so it applies every change that arrives while it holds
// the chunk. Rows are logged whole and in order, so repeating a change does no harm. A statement such as TRUNCATE or
// ALTER TABLE cannot be applied in that way, and makes the stream read the chunk again.
type chunkReader struct {
	conn    *conn
	held    *chunk // read but not yet emitted; nil if there is no such chunk
	limit   int    // the row limit of the next chunk; 0 before the first chunk
	retryAt time.Time
	waiting string // why the last attempt was postponed, for the status

	visibility
}

// chunk is a range of a table's rows that one query has read.
type chunk struct {
	incremental.Chunk[any]
	id    cdc.TableID
	table *table
	key   []int  // the positions of the sort key's columns in a row
	until offset // the end of the log after the query

	// failure is the error of the query. It is acted on only when the stream has reached until. The query used the
	// definition at the stream's position, and a DDL statement before until may yet explain the error and make the
	// chunk stale.
	failure error
	stale   bool // the chunk must be read again
}

// watches reports whether a table's changes must be applied to the held chunk.
func (n *chunkReader) watches(id cdc.TableID) bool {
	return n.held != nil && !n.held.stale && n.held.failure == nil && n.held.table.ID == id
}

// invalidate marks the held chunk as stale. It is read again once the stream has reached its until position.
func (n *chunkReader) invalidate() {
	if n.held != nil {
		n.held.stale = true
	}
}

func (n *chunkReader) invalidateTable(id cdc.TableID) {
	if n.held != nil && n.held.id == id {
		n.invalidate()
	}
}

// apply applies a row change to the chunk. before or after may be nil. present is the bitmap of the columns in the
// after image.
func (c *chunk) apply(before, after []any, present []byte) {
	// An update of the key removes the row under its old key, as a delete does.
	if before != nil && (after == nil || c.identity(before) != c.identity(after)) {
		c.Delete(c.identity(before))
	}
	if after == nil {
		return
	}
	// A row that the chunk lacks is not added, because the stream emits that row itself.
	values := c.Find(c.identity(after))
	for i := range values {
		// With binlog_row_image=NOBLOB, the log omits unchanged large values. Keep the values from the query.
		if !isSet(present, i) {
			continue
		}
		values[i] = after[i]
		// A struct must point to the same Schema value as its field, and the chunk has its own copy of the table's
		// schemas.
		if geometry, ok := after[i].(*connect.Struct); ok {
			values[i] = &connect.Struct{Schema: c.table.fields[i].schema, Values: geometry.Values}
		}
	}
}

// continueSnapshot reads and emits chunks until it has to wait for the stream. It also lets pending definitions and
// repairs proceed. The stream calls it between transactions.
func (s *stream) continueSnapshot(ctx context.Context) error {
	n := &s.chunks
	for {
		err := s.adoptDefinitions(ctx)
		if err == nil {
			err = s.followRepairs(ctx)
		}
		switch c := n.held; {
		case err != nil:
		case !s.requests.Active():
			n.held = nil
			n.endSession()
			return nil
		case c == nil && time.Now().Before(n.retryAt), c != nil && !s.reached(c.until):
			// Let the stream continue until the retry is due, or until it has caught up with the held chunk.
			return nil
		case c == nil, c.stale:
			err = s.nextChunk(ctx)
		case errors.Is(c.failure, errOutdated) && !s.failsAtUnknownRows():
			// The stream has caught up, and no statement has explained why the server has other columns.
			n.held = nil
			err = s.skipUntilDefined(ctx, c.id, "its columns were changed without a statement in the binary log")
		case c.failure != nil:
			s.abandon(c.failure)
		default:
			if err = s.emitChunk(ctx, c); err == nil {
				// On an idle server this loop can run for a whole table, so keep the status and the heartbeats going.
				err = s.tick(ctx, event{kind: eventHeartbeat})
			}
		}
		if err != nil {
			return err
		}
	}
}

// reached reports whether the stream has read all events before a position.
func (s *stream) reached(at offset) bool {
	order, _ := s.read.compare(at)
	return order >= 0
}

// finishTable moves on to the next request.
func (s *stream) finishTable() {
	s.requests = s.requests.Next()
	s.chunks.held = nil
	s.reported = time.Time{} // update the status at the next tick
	s.advance(s.position)
}

// nextChunk reads a chunk and holds it. If the query has to wait for a lock, a commit or the table's definition,
// nextChunk sets retryAt instead.
func (s *stream) nextChunk(ctx context.Context) error {
	n := &s.chunks
	id := s.requests.Tables[0].ID()
	n.held = nil
	if err := s.openChunkSession(ctx); err != nil {
		return fmt.Errorf("incremental snapshot of %s: %w", id, err)
	}
	c := &chunk{id: id}
	waiting, err := s.awaitVisible(ctx, id)
	if err == nil && waiting == "" {
		s.requests.BeginRead(s.emitter.Warnings)
		err = s.readChunk(c)
	}
	if hasCode(err, mysql.ER_LOCK_WAIT_TIMEOUT, mysql.ER_LOCK_DEADLOCK, mysql.ER_TABLE_DEF_CHANGED) {
		waiting = ", waiting for a lock"
	}
	if waiting != n.waiting {
		n.waiting = waiting
		s.reported = time.Time{}
	}
	// ROLLBACK releases the table's metadata lock, and also tests the session. If the session is broken, err is not the
	// table's fault, and the task fails instead of abandoning the table.
	if broken := n.conn.exec("ROLLBACK"); broken != nil {
		return fmt.Errorf("incremental snapshot of %s: %w", id, errors.Join(err, broken))
	}
	if waiting != "" {
		n.retryAt = time.Now().Add(chunkRetry)
		return nil
	}
	c.failure = err
	n.held = c
	c.until, err = n.conn.logWritten()
	return err
}

func (s *stream) openChunkSession(ctx context.Context) (err error) {
	n := &s.chunks
	if n.conn != nil {
		return nil
	}
	if n.conn, err = open(ctx, s.env); err != nil {
		return err
	}
	if err := s.checkServer(n.conn); err != nil {
		return err
	}
	// The stream is blocked while a query runs, so a query waits only a second for a lock. The server aborts a slow
	// query at half the socket's timeout, which ends only that table's snapshot and not the task. max_sort_length is
	// raised so that ORDER BY compares whole keys.
	limit := s.cfg.Millis("database.query.timeout.ms") / 2
	return n.conn.exec(
		fmt.Sprintf("SET lock_wait_timeout = 1, max_sort_length = 16384 /*!50708 , max_execution_time = %d */ "+
			"/*M! , max_statement_time = %f */", limit.Milliseconds(), limit.Seconds()),
		"SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED")
}

func (n *chunkReader) endSession() {
	n.conn.close()
	n.conn = nil
}

func (s *stream) emitChunk(ctx context.Context, c *chunk) error {
	s.chunks.held = nil
	source := s.newSourceBlock(s.position, "incremental")
	source.setTime(time.Now().UnixMicro())
	change := cdc.Change{
		Table:    c.table.Table,
		Op:       cdc.Read,
		Source:   source.of(c.table.database, c.table.name),
		Position: func(cdc.Step) connect.Position { return s.moveTo(s.position) },
	}
	repairs := s.emitter.Repairs
	repairs.BeginChunk(s.requests.Tables[0].Repair, c.Final())
	for i, row := range c.Rows {
		// Update the progress first, so that the offset of the row's record resumes after the row.
		s.requests = c.After(i)
		if row.Values == nil { // deleted while the chunk was held
			continue
		}
		change.After = row.Values
		var err error
		if rejected := s.handleConversionErrors(c.table, row.Values); rejected != nil {
			repairs.SkipRow()
			where := fmt.Sprintf("row %d of the incremental snapshot of %s", s.requests.Rows, c.id)
			err = s.reject(c.id, where, rejected)
		} else {
			err = s.emitter.Change(ctx, &change)
		}
		if err != nil {
			return err
		}
	}
	repairs.EndChunk()
	if !c.Final() {
		s.advance(s.position)
		return nil
	}
	s.env.Log.Info("incremental snapshot completed", "table", c.id.String(), "rows", s.requests.Rows)
	s.requests.EndRead(s.emitter.Warnings)
	s.finishTable()
	return nil
}

// handleConversionErrors replaces each conversionError in a row with null, or returns the error that rejects the row.
// This is deferred until the row is emitted, because a chunk that was read with an outdated definition is discarded,
// and must not leave a warning.
func (s *stream) handleConversionErrors(t *table, values []any) error {
	for i, value := range values {
		if cause, failed := value.(conversionError); failed {
			values[i] = nil
			if err := s.unconvertible(t.fields[i], cause.error); err != nil {
				return err
			}
		}
	}
	return nil
}
