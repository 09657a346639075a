package postgres

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/incremental"
)

// A user starts, pauses or stops an incremental snapshot by inserting a row into the signaling table
// (signal.data.collection). The row arrives through the stream like any other insert. Package incremental interprets
// it, and this file applies the result to the task's position.

type (
	requests = incremental.Requests
	request  = incremental.Request
)

// signal acts on a new row of a signaling table.
func (s *stream) signal(ctx context.Context, table cdc.TableID, row [][]byte) error {
	receiver := incremental.Receiver{
		Captured: func() ([]cdc.TableID, error) { return s.capturedTables(ctx) },
		Warn:     func(message string) { s.warn(message) },
		Log:      s.env.Log,
	}
	next, valid, err := receiver.Receive(s.position.requests, table, texts(row))
	if !valid {
		return err
	}
	// Put the new requests and the position after the signal into the same offset, so that a restart neither loses nor
	// repeats the signal.
	s.position.requests = next
	s.position = s.inside(s.kind, s.current.lsn, s.current.events)
	// The held chunk carries a copy of the old requests, so discard it. Then make a status report due.
	s.incremental.chunk = nil
	s.reported = time.Time{}
	return nil
}

func (s *stream) capturedTables(ctx context.Context) (ids []cdc.TableID, err error) {
	var tables []tableInfo
	err = s.with(ctx, func(conn *pgx.Conn) error {
		tables, err = listTables(ctx, conn, s.settings)
		return err
	})
	for _, t := range tables {
		if s.captures(t.id) {
			ids = append(ids, t.id)
		}
	}
	return ids, err
}
