package postgres

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect/internal/cdc"
)

// With snapshot.max.threads above 1, a snapshot reads several tables at once on additional connections. They import the
// first connection's snapshot, so all tables are read at the same position.
//
// Only the first connection waits for locks, and it holds them all to the end. Suppose that a migration has locked
// table b and waits for table a. If one connection held a while another waited for b, the server could not detect the
// deadlock, because it does not know that the two connections belong together.

const (
	// joinTimeout ends the wait for a further session, which a full connection pooler queues instead of rejecting.
	joinTimeout = 10 * time.Second
	// With scanSettings, a scan returns a table in the order of ctid.
	scanSettings = "SET synchronize_seqscans = off; SET max_parallel_workers_per_gather = 0"
)

// readTables emits the rows of all readings except the very last row, which the caller emits with the end marker.
func (s *snapshot) readTables(ctx context.Context, readings []reading) error {
	conns := s.openReaders(ctx, s.SnapshotThreads(len(readings)))
	for _, conn := range conns {
		defer closeConn(ctx, conn)
	}
	if len(conns) == 0 {
		conns = []*pgx.Conn{s.conn}
	}
	var postponed []*tableScan
	err := cdc.RunScans(ctx, conns, readings, func(conn *pgx.Conn, r reading) (*cdc.Scan[scannedRow], error) {
		scan, err := s.newScan(ctx, r)
		if err == nil && conn != s.conn {
			err = shareLock(ctx, conn, r.id)
			if sqlState(err) == lockNotAvailable {
				postponed = append(postponed, scan)
				return nil, nil
			}
		}
		if err != nil {
			return nil, s.abandon(r, err)
		}
		return scan.on(ctx, conn), nil
	})

	// The first connection already holds the locks that the other connections could not get.
	for _, scan := range postponed {
		if err == nil {
			err = scan.on(ctx, s.conn).Run(ctx)
		}
	}
	return err
}

// openReaders opens up to threads additional connections, and makes do with fewer if the server rejects some. A single
// thread uses the first connection.
func (s *snapshot) openReaders(ctx context.Context, threads int) (conns []*pgx.Conn) {
	if threads == 1 {
		return nil
	}
	var name string
	err := s.conn.QueryRow(ctx, "SELECT pg_export_snapshot()").Scan(&name)
	for err == nil && len(conns) < threads {
		var conn *pgx.Conn
		if conn, err = s.join(ctx, name); err == nil {
			conns = append(conns, conn)
		}
	}
	if err != nil {
		s.env.Log.Warn("the snapshot reads fewer tables at a time than snapshot.max.threads allows",
			"threads", max(1, len(conns)), "error", err)
	}
	return conns
}

// join opens a connection and starts a transaction with the exported snapshot of the given name.
func (s *snapshot) join(ctx context.Context, name string) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	conn, err := open(ctx, s.env)
	if err != nil {
		return nil, err
	}
	if err = initialize(ctx, conn, s.cfg); err == nil {
		_, err = conn.Exec(ctx, fmt.Sprintf(
			"BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET TRANSACTION SNAPSHOT %s; %s; SAVEPOINT unlocked",
			literal(name), scanSettings))
	}
	if err != nil {
		closeConn(ctx, conn)
		return nil, err
	}
	return conn, nil
}

// shareLock locks a table that the first connection has locked. That fails if a statement such as ALTER TABLE is
// waiting for the snapshot's end, because a new request would wait behind that statement.
func shareLock(ctx context.Context, conn *pgx.Conn, id cdc.TableID) error {
	// The rollback releases the previous table's lock, and recovers the transaction after a lock timeout.
	_, err := conn.Exec(ctx,
		"ROLLBACK TO unlocked; SET lock_timeout = 50; SELECT FROM "+quoteTable(id)+" LIMIT 0; RESET lock_timeout")
	return err
}
