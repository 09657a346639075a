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

// chunkRetry is how long the stream continues after a chunk could not be read.
const chunkRetry = time.Second

// chunkReader is the state of a stream's incremental snapshots. Package incremental has the method.
//
// It does not know which transactions the query of a chunk saw, so it applies all that the stream has while
// it holds the chunk. Rows are logged whole and in order, so repeating a change does no harm. A statement
// can change rows and definitions in other ways, so after one the chunk is read again.
type chunkReader struct {
	conn    *conn
	held    *chunk
	limit   int // of the rows of the next chunk; 0 before the first
	retryAt time.Time
	waiting string // for what, if the last attempt read no chunk

	visibility
}

type chunk struct {
	incremental.Chunk[any]
	id    cdc.TableID
	table *table
	key   []int  // the positions of the sort key's columns in a row
	until offset // the end of the log after the query

	// failure is why the table could not be read. It counts only when the stream has reached until,
	// because the query used the definition at the stream's position, which may be outdated.
	failure error
	stale   bool // it must be read again
}

// watches reports whether a table's changes must be applied to the held chunk.
func (n *chunkReader) watches(id cdc.TableID) bool {
	return n.held != nil && !n.held.stale && n.held.failure == nil && n.held.table.ID == id
}

// invalidate makes the held chunk be read again, once the stream has caught up with it.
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

// apply applies a change to the chunk. before or after may be nil. present has the columns that the log has
// of the new row; with binlog_row_image=NOBLOB, the chunk keeps its values of the others.
func (c *chunk) apply(before, after []any, present []byte) {
	if before != nil && (after == nil || c.identity(before) != c.identity(after)) {
		c.Delete(c.identity(before))
	}
	if after == nil {
		return
	}
	values := c.Find(c.identity(after))
	for i := range values {
		if !isSet(present, i) {
			continue
		}
		values[i] = after[i]
		if geometry, ok := after[i].(*connect.Struct); ok { // it must have the very schema of its field
			values[i] = &connect.Struct{Schema: c.table.fields[i].schema, Values: geometry.Values}
		}
	}
}

// continueSnapshot emits the chunks that are due. It is called between transactions.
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
			return nil
		case c == nil, c.stale:
			err = s.nextChunk(ctx)
		case errors.Is(c.failure, errOutdated) && !s.failsAtUnknownRows():
			n.held = nil
			err = s.skipUntilDefined(ctx, c.id, "its columns were changed without a statement in the binary log")
		case c.failure != nil:
			s.abandon(c.failure)
		default:
			if err = s.emitChunk(ctx, c); err == nil {
				err = s.tick(ctx, event{kind: eventHeartbeat})
			}
		}
		if err != nil {
			return err
		}
	}
}

// reached reports whether the stream has had all events before a position.
func (s *stream) reached(at offset) bool {
	order, _ := s.read.compare(at)
	return order >= 0
}

// finishTable moves on to the next request.
func (s *stream) finishTable() {
	s.requests = s.requests.Next()
	s.chunks.held = nil
	s.reported = time.Time{}
	s.advance(s.position)
}

// nextChunk reads a chunk, or postpones that.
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
	// An error is the table's only if the session still works.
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
	// The stream stands still while a query waits. A slow one fails before the connection does, and so
	// ends only its table's snapshot. Sorting must not cut off a key.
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
		s.requests = c.After(i)
		if row.Values == nil {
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

// settle handles the values of a chunk's row that could not be converted. They are errors until now, because
// a chunk that was read with an outdated definition must not cause a warning.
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
