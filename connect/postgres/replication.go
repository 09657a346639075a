package postgres

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ottla.dev/ottla/internal/sys/retry"
)

// This file runs the replication connection. The task's goroutine receives messages and passes them to a stream, and a
// second goroutine sends status updates.
//
// A status update lets the server discard WAL up to a position. It therefore confirms only the offset that the worker
// has committed. Confirming the received position would lose changes if the task crashed before they reached Kafka.

// replicate streams changes from the current position until all transactions that commit before
// until are complete. If until is 0, it returns nil only when added tables need a snapshot.
func (t *task) replicate(ctx context.Context, until lsn) error {
	conn, err := t.startReplication(ctx)
	if err != nil {
		return err
	}
	// From here the connection is used directly: this goroutine reads, and another writes.
	statusCtx, cancel := context.WithCancel(ctx)
	// An expired read deadline interrupts Receive, and the write deadline leaves time for the Terminate message. An
	// error means that the connection is already closed.
	context.AfterFunc(statusCtx, func() {
		_ = conn.Conn().SetReadDeadline(time.Now())
		_ = conn.Conn().SetWriteDeadline(time.Now().Add(closeTimeout))
	})
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		t.sendStatus(statusCtx, conn)
	}()
	defer func() {
		cancel()
		<-stopped
		_ = conn.Conn().Close()
	}()

	s := newStream(t, until)
	s.input.receive = func() ([]byte, error) { return t.receiveData(conn) }
	for err = s.report(ctx); err == nil && !s.finished; {
		var data []byte
		if data, err = s.input.next(); err == nil {
			err = s.receive(ctx, data)
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

// receiveData returns the next message of the replication protocol, which is valid until the next call.
func (t *task) receiveData(conn *pgconn.PgConn) ([]byte, error) {
	for {
		msg, err := conn.Frontend().Receive()
		if err != nil {
			return nil, fmt.Errorf("replication connection lost: %w", err)
		}
		switch msg := msg.(type) {
		case *pgproto3.CopyData:
			return msg.Data, nil
		case *pgproto3.ErrorResponse:
			err = fmt.Errorf("replication from slot %s failed: %w", t.slot, pgconn.ErrorResponseToPgError(msg))
			// 42704 is undefined_object. The server looks the publication up as of each change, so creating it
			// afterwards does not help.
			if msg.Code == "42704" && strings.Contains(msg.Message, t.publication) {
				err = fmt.Errorf(
					"%w; the slot has changes from before the publication was created, which cannot be read. "+
						"Run %s and set snapshot.mode=when_needed", err, dropSlotSQL(t.slot))
			}
			return nil, err
		case *pgproto3.CopyDone, *pgproto3.CommandComplete:
			return nil, errors.New("the server ended replication, usually because it is shutting down")
		}
	}
}

// startReplication opens a connection and starts streaming from the task's position. It retries while the slot is in
// use, because the server may not have noticed the end of the task's previous connection yet.
func (t *task) startReplication(ctx context.Context) (*pgconn.PgConn, error) {
	args := []string{"proto_version '1'", "publication_names " + literal(t.publicationNames())}
	if t.version >= 140000 {
		args = append(args, "messages 'true'")
	}
	if name, value, ok := strings.Cut(t.cfg.String("slot.stream.params"), "="); ok {
		args = append(args, name+" "+literal(value))
	}
	timeoutSeconds := float64(t.cfg.Int("slot.max.retries")) * t.cfg.Millis("slot.retry.delay.ms").Seconds()
	for attempt := range retry.Doubling(20*time.Millisecond, 2*time.Second).Loop(ctx) {
		if attempt.Number > 1 { // the other connection may have consumed changes
			if err := t.checkSlotAgain(ctx); err != nil {
				return nil, err
			}
		}
		conn, err := openReplication(ctx, t.env, replicationTimeout)
		if err != nil {
			return nil, err
		}
		if err := t.checkTimeline(ctx, conn); err != nil {
			closeConn(ctx, conn)
			return nil, err
		}
		err = pglogrepl.StartReplication(ctx, conn, quote(t.slot), t.position.commit,
			pglogrepl.StartReplicationOptions{PluginArgs: args})
		if err == nil {
			return conn, nil
		}
		closeConn(ctx, conn)
		if sqlState(err) != objectInUse {
			return nil, fmt.Errorf("cannot start replication from slot %s: %w", t.slot, err)
		}
		if attempt.Elapsed().Seconds() > max(timeoutSeconds, 1) {
			return nil, fmt.Errorf("%w; stop the other connector, or give each its own slot.name", err)
		}
		t.report("waiting for replication slot " + t.slot + ", which another connection is using")
	}
	return nil, ctx.Err()
}

// sendStatus confirms the stored position to the server. It runs beside the reader, so that the
// connection stays alive while Kafka is slow. Each status requests a keepalive, which gives the
// reader the server's position and the chance to do periodic work.
func (t *task) sendStatus(ctx context.Context, conn *pgconn.PgConn) {
	interval := min(time.Second, t.cfg.Millis("status.update.interval.ms"))
	if heartbeat := t.cfg.Millis("heartbeat.interval.ms"); heartbeat > 0 {
		interval = min(interval, heartbeat)
	}
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	manual := t.cfg.String("lsn.flush.mode") == "manual" || !t.cfg.Bool("flush.lsn.source")
	for {
		confirmed := t.stored.Load()
		if manual {
			confirmed = 0
		}
		// A CopyData message (d) of 38 bytes holds a standby status update (r): the written, flushed and applied
		// positions, the time, and a last byte that requests a reply.
		status := []byte{'d', 0, 0, 0, 38, 'r'}
		for _, field := range []uint64{confirmed, confirmed, confirmed, uint64(time.Now().UnixMicro() - epochMicros)} {
			status = binary.BigEndian.AppendUint64(status, field)
		}
		if _, err := conn.Conn().Write(append(status, 1)); err != nil {
			return // the reader fails too, and may have the server's reason
		}
		select {
		case <-ctx.Done():
			_, _ = conn.Conn().Write([]byte{'X', 0, 0, 0, 4}) // Terminate; without it the server only logs an unexpected EOF
			return
		case <-ticker.C:
		}
	}
}
