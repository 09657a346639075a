package postgres

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/incremental"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// maxChunkWait is how long a chunk may block the stream while it waits for a lock, or for a transaction to become
	// visible. After a failed attempt, the stream runs for chunkRetry before the next attempt.
	maxChunkWait = 250 * time.Millisecond
	chunkRetry   = time.Second
	// recentTransactions is the least number of streamed transactions whose visibility is checked.
	recentTransactions = 4096
	// valueOverhead is about the memory that a value of a row takes besides its text.
	valueOverhead = 32
)

// chunkReader takes incremental snapshots: it reads a table in chunks while the stream continues. Signals, repairs and
// verifications all read tables this way.
//
// The queries and the stream are not synchronized. Say a query reads v=1 for a row, and the stream then emits an update
// to v=2. Emitting the chunk afterwards would put v=1 back. So a chunk is held in memory until the stream reaches the
// WAL position of the query, and streamed changes that the query did not see are applied to the held rows. A snapshot
// row is therefore never older than a record before it. No watermarks are written to the database.
type chunkReader struct {
	chunk   *chunk
	table   *table // of the last chunk
	limit   int    // of the rows of the next chunk; 0 before the first
	retryAt time.Time
	waiting string // for the status: why the last attempt read no chunk

	// recent holds the IDs of streamed transactions that queries may not see yet. A transaction that waits for a
	// synchronous standby appears in the stream before it becomes visible.
	recent []uint32
}

type chunk struct {
	incremental.Chunk[[]byte]
	until lsn // the chunk is emitted once the stream has reached this position

	// The query saw all transactions with IDs below horizon, except for the IDs in running.
	horizon int64
	running []int64
}

func (n *chunkReader) remember(xid int64) {
	if len(n.recent) == 2*recentTransactions {
		n.recent = slices.Delete(n.recent, 0, recentTransactions)
	}
	n.recent = append(n.recent, uint32(xid))
}

// lacks reports whether the held chunk is from table t and its query did not see transaction xid. A transaction that
// the query saw must not be applied again: a later TRUNCATE or ALTER TABLE may have replaced its values.
func (n *chunkReader) lacks(t *table, xid int64) bool {
	return n.chunk != nil && n.table.relation.oid == t.relation.oid &&
		(int32(xid-n.chunk.horizon) >= 0 ||
			slices.ContainsFunc(n.chunk.running, func(r int64) bool { return uint32(r) == uint32(xid) }))
}

// apply applies a change to the held chunk. before or after may be nil.
func (n *chunkReader) apply(rel relation, op cdc.Op, before, after *tuple) {
	// keyOf returns "" if a row lacks the key. Outside the replica identity, a key can change unnoticed.
	keyOf := func(row *tuple) string {
		var key []string
		for _, name := range n.chunk.Key {
			i := rel.column(name)
			if row == nil || i < 0 || row.values[i] == nil || op != cdc.Create && !rel.columns[i].inIdentity {
				return ""
			}
			key = append(key, string(row.values[i]))
		}
		return incremental.Identity(key)
	}
	oldKey := keyOf(before)
	newKey := keyOf(after)
	if oldKey == "" && newKey == "" {
		n.chunk = nil // the affected row is unknown, so the chunk must be read again
		return
	}
	if oldKey != newKey {
		n.chunk.Delete(oldKey)
	}
	// Update the held row instead of dropping it, because the update's own record may lack unchanged large values.
	if values := n.chunk.Find(newKey); values != nil {
		for j, a := range rel.columns {
			k := n.table.relation.column(a.name)
			if k >= 0 && n.table.columns[k].decode != nil && !slices.Contains(after.unchanged, j) {
				values[k] = bytes.Clone(after.values[j])
			}
		}
	}
}

// continueSnapshot emits the chunks that are due, now that the stream has had all transactions
// that commit before reached. It is called between transactions.
func (s *stream) continueSnapshot(ctx context.Context, reached lsn) (err error) {
	s.reached = reached
	// Read no chunks while a partly written transaction is due to be sent again, or while the stream is only catching
	// up for a regular snapshot.
	for n := &s.incremental; err == nil && !s.resuming && s.until == 0; {
		s.requestRereads()
		if err := s.pollRepairs(ctx); err != nil {
			return err
		}
		switch {
		case !s.position.requests.Active():
			return nil
		case n.chunk == nil && time.Now().Before(n.retryAt), n.chunk != nil && reached < n.chunk.until:
			return nil
		case n.chunk == nil:
			err = s.nextChunk(ctx)
		default:
			if err = s.emitChunk(ctx); err == nil {
				err = s.periodic(ctx)
			}
		}
	}
	return err
}

// nextChunk tries to read the next chunk. After a temporary obstacle it schedules a retry, and after another error of
// the table it abandons that table. Only a failure of the connection is returned.
func (s *stream) nextChunk(ctx context.Context) error {
	n := &s.incremental
	q := s.position.requests
	var failure error // of this table, on a connection that still works
	err := s.with(ctx, func(conn *pgx.Conn) error {
		n.chunk = nil
		failure = nil
		// A query that misses an already streamed transaction would return rows older than the topic's.
		if visible, err := n.awaitVisible(ctx, conn); err != nil || !visible {
			return err
		}
		n.chunk, failure = s.readChunk(ctx, conn, *q)
		if _, err := conn.Exec(ctx, "ROLLBACK"); err != nil {
			return cmp.Or(failure, err)
		}
		return nil
	})
	waited := n.waiting
	n.waiting = ""
	switch state := sqlState(failure); {
	case err != nil:
		return fmt.Errorf("incremental snapshot of %s: %w", q.Tables[0].ID(), err)
	case failure == nil && n.chunk == nil:
		n.waiting = ", waiting for a transaction that a synchronous standby has not confirmed"
		n.retryAt = time.Now().Add(chunkRetry)
	case state == lockNotAvailable, strings.HasPrefix(state, "40"): // 40 is a conflict with another transaction
		n.chunk = nil
		n.waiting = ", waiting for a lock on the table"
		n.retryAt = time.Now().Add(chunkRetry)
	case failure != nil:
		switch r := q.Tables[0]; {
		case r.Repair != 0:
			s.emitter.Repairs.Abandon(r.Repair, failure)
		case r.Required:
			s.repairLargeValues(r.ID())
		default:
			s.warn(r.Abandoned(failure))
		}
		n.chunk = nil
		s.position.requests = q.Next()
		s.advance(s.position)
	}
	if n.waiting != waited {
		// Show the new state in the status at once.
		s.reported = time.Time{}
	}
	return nil
}

// awaitVisible reports whether queries see the transactions that have been streamed.
func (n *chunkReader) awaitVisible(ctx context.Context, conn *pgx.Conn) (bool, error) {
	if len(n.recent) == 0 {
		return true, nil
	}
	for range retry.Every(2 * time.Millisecond).Within(maxChunkWait).Loop(ctx) {
		var next int64
		var running []int64
		err := conn.QueryRow(
			ctx, "SELECT txid_snapshot_xmax(s), array(SELECT txid_snapshot_xip(s)) FROM txid_current_snapshot() s",
		).Scan(&next, &running)
		if err != nil {
			return false, err
		}
		// Keep the transactions that are still running or are not below the snapshot's xmax. The stream's IDs have 32
		// bits and wrap around, so an ID that seems far ahead of xmax is in the past.
		n.recent = slices.DeleteFunc(n.recent, func(xid uint32) bool {
			return xid-uint32(next) > 1<<24 &&
				!slices.ContainsFunc(running, func(r int64) bool { return uint32(r) == xid })
		})
		if len(n.recent) == 0 {
			return true, nil
		}
	}
	return false, ctx.Err()
}

// readChunk starts a transaction and reads the rows after q.After.
func (s *stream) readChunk(ctx context.Context, conn *pgx.Conn, q requests) (*chunk, error) {
	r := q.Tables[0]
	c := &chunk{}
	if !s.captures(r.ID()) { // the request may be older than the configuration
		return nil, errors.New("the table is no longer captured")
	}
	// Take the lock before the first query fixes the transaction's snapshot, so that no rewrite or truncation comes in
	// between. The statement timeout is half the connection's, so a slow query ends only this table's snapshot and not
	// the task.
	_, err := conn.Exec(ctx,
		fmt.Sprintf("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL lock_timeout = %d; "+
			"SET LOCAL statement_timeout = %d; LOCK %s IN ACCESS SHARE MODE",
			maxChunkWait.Milliseconds(), s.cfg.Int(queryTimeout)/2, quoteTable(r.ID())))
	var oid uint32
	var rowSecurity bool
	// Record which transactions the chunk sees. A standby does not list running transactions, so its horizon is xmin
	// instead of xmax.
	if err == nil {
		err = conn.QueryRow(ctx, `SELECT t, row_security_active(t), (CASE WHEN standby THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END)::text,
				CASE WHEN standby THEN txid_snapshot_xmin(s) ELSE txid_snapshot_xmax(s) END, array(SELECT txid_snapshot_xip(s))
			FROM CAST($1::text::regclass AS oid) t, pg_is_in_recovery() standby, txid_current_snapshot() s`,
			quoteTable(r.ID())).Scan(&oid, &rowSecurity, &c.until, &c.horizon, &c.running)
	}
	if err != nil {
		return nil, err
	}
	if rowSecurity && r.Repair != 0 { // a repair would delete the hidden rows from the topic
		return nil, errors.New("row-level security may hide its rows")
	} else if rowSecurity {
		s.warn(fmt.Sprintf(
			"row-level security may hide rows of %s from its incremental snapshot; run: ALTER ROLE %s BYPASSRLS;",
			r.ID(), quote(s.cfg.String("database.user"))))
	}

	// The table may have been altered since the previous chunk.
	rel, err := s.describe(ctx, conn, oid)
	if err != nil {
		return nil, err
	}
	rel.id = r.ID()
	if c.Key, err = chunkKey(rel, r); err != nil {
		return nil, err
	}
	if n := &s.incremental; n.table == nil || !reflect.DeepEqual(n.table.relation, rel) {
		if n.table, err = s.snapshotTable(ctx, rel); err != nil {
			return nil, err
		}
	}
	key, order := rel.orderBy(c.Key)
	if q.Order != order {
		// This is the first chunk, or the sort key has changed. Start at the first row, and stop at the current highest
		// key, or else inserts could keep the snapshot going for ever.
		last := conn.PgConn().
			ExecParams(
				ctx,
				"SELECT "+strings.Join(key, ", ")+" FROM "+quoteTable(rel.id)+" ORDER BY "+
					strings.Join(key, " DESC, ")+" DESC LIMIT 1",
				nil, nil, nil, nil,
			).
			Read()
		c.Progress = q
		if last.Err != nil || len(last.Rows) == 0 {
			return c, last.Err
		}
		q.Order = order
		q.After = nil
		q.Last = texts(last.Rows[0])
	}
	c.Progress = q
	query, args := selectRows(s.incremental.table, key, rowRange{q.After, q.Last, r.Filter})
	return c, s.fill(ctx, conn, c, query, args)
}

// chunkKey returns the columns by which a request reads its table.
func chunkKey(rel relation, r request) ([]string, error) {
	switch i := rel.column(r.Key); {
	case rel.primary, r.Repair != 0 && repairKey(rel) != nil:
		return rel.key, nil
	case r.Repair != 0:
		return nil, errors.New("it has no primary key")
	case i < 0 || !rel.columns[i].notNull:
		return nil, errors.New(
			"it has no primary key; name a unique column that is NOT NULL as the signal's surrogate-key")
	}
	return []string{r.Key}, nil
}

func texts(values [][]byte) []string {
	list := make([]string, len(values))
	for i, v := range values {
		list[i] = string(v)
	}
	return list
}

// memoryOf returns about the bytes that a row takes in memory.
func memoryOf(values [][]byte) (size int) {
	for _, value := range values {
		size += len(value) + valueOverhead
	}
	return size
}

// cloneValues copies the values of a result's row into one buffer.
func cloneValues(values [][]byte) [][]byte {
	buffer := make([]byte, 0, memoryOf(values)-valueOverhead*len(values))
	clones := make([][]byte, len(values))
	for i, value := range values {
		if value != nil {
			buffer = append(buffer, value...)
			clones[i] = slices.Clip(buffer[len(buffer)-len(value):])
		}
	}
	return clones
}

// fill reads the rows of a chunk.
func (s *stream) fill(ctx context.Context, conn *pgx.Conn, c *chunk, query string, args [][]byte) error {
	n := &s.incremental
	size := c.SetLimit(s.cfg, n.limit, s.emitter.Repairs.IsVerifying())
	rows := conn.PgConn().ExecParams(ctx, fmt.Sprint(query, " LIMIT ", c.Limit+1), args, nil, nil, nil)
	for rows.NextRow() {
		values := cloneValues(rows.Values())
		columns := len(n.table.columns)
		row := incremental.Row[[]byte]{Values: values[:columns], Key: texts(values[columns:])}
		if !c.Add(incremental.Identity(row.Key), row, memoryOf(values)) {
			break
		}
	}
	n.limit = c.NextLimit(size)
	_, err := rows.Close()
	return cmp.Or(err, c.Err())
}

func (s *stream) emitChunk(ctx context.Context) error {
	c := s.incremental.chunk
	t := s.incremental.table
	source := s.newSourceBlock()
	s.incremental.chunk = nil
	if err := s.dropChecksumDurably(ctx, s.position.requests.Tables[0].ID().String()); err != nil {
		return err
	}
	s.position.requests.BeginRead(s.emitter.Warnings)
	s.emitter.Repairs.BeginChunk(s.position.requests.Tables[0].Repair, c.Final())
	source.values[sourceSnapshot] = "incremental"
	source.setTransaction(0, time.Now().UnixMicro())
	change := cdc.Change{Op: cdc.Read, Position: func(cdc.Step) connect.Position { return s.at(s.position) }}
	if len(c.Rows) > 0 {
		change.Source = source.at(t.namespace, t.name, s.lastCommit, s.position.lsn)
		change.Source.Values[sourceLSN] = nil
	}
	for i, row := range c.Rows {
		// Each record's offset has its row's key, so a restart resumes within the chunk.
		q := c.After(i)
		s.position.requests = q
		if row.Values == nil { // deleted while the chunk was held
			continue
		}
		var err error
		if change.After, err = t.decode(&tuple{values: row.Values}); err != nil {
			err = s.reject(t.ID, fmt.Sprintf("row %d of the incremental snapshot of %s", q.Rows, t.ID), err)
		} else {
			change.Table = t.Table
			err = s.emitter.Change(ctx, &change)
		}
		if err != nil {
			return err
		}
	}
	s.emitter.Repairs.EndChunk()
	if c.Final() {
		s.env.Log.Info("incremental snapshot completed",
			"table", t.ID.String(), "rows", c.Progress.Rows+int64(len(c.Rows)))
		c.Progress.EndRead(s.emitter.Warnings)
		s.position.requests = c.Progress.Next()
		s.reported = time.Time{}
	}
	s.advance(s.position)
	return nil
}
