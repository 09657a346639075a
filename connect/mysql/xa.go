package mysql

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/go-mysql-org/go-mysql/mysql"

	"ottla.dev/ottla/internal/text/human"
)

// This file postpones the rows of an XA (two-phase) transaction until it commits.
//
// The server logs the rows at XA PREPARE. The outcome follows later as a separate statement, possibly after many other
// transactions. If the stream emitted an insert when it read it, a later XA ROLLBACK would leave a row in the topic
// that never existed. So the stream buffers the events, and at XA COMMIT handles them as a transaction that starts
// there. Offsets then count them like the events of any other transaction.
//
// The buffer is only a cache. The offset has the position of each prepared transaction (xa_offset.go), from which the
// events are read again after a restart, or if they were too large to keep.

const (
	// maxHeldBytes bounds the events of all XA transactions in memory.
	maxHeldBytes = 32 << 20
	// heldEventBytes is about the size of an event without its body.
	heldEventBytes = 80
)

// The prefixes of the statements that end an XA transaction. The transaction's ID follows them.
const (
	xaCommit   = "XA COMMIT "
	xaRollback = "XA ROLLBACK "
)

// errNotInLog means that the server cannot send a transaction again.
var errNotInLog = errors.New("the binary log no longer has the XA transaction")

// xaTransaction is an XA transaction that is neither committed nor rolled back. It is immutable once it is prepared,
// because offsets refer to it.
type xaTransaction struct {
	xid   string // as the server writes it in statements
	start offset // the position of its first event, with its GTID in open

	cached bool    // events is complete; otherwise the events must be read again
	events []event // copies of the events, without the transaction's first and last
	bytes  int
}

// openXA is an XA transaction whose events are arriving.
type openXA struct {
	xaTransaction
	first  event // without its body
	thread any
	budget int // the bytes of maxHeldBytes that other transactions leave
}

// beginXA starts buffering an XA transaction.
func (s *stream) beginXA(ctx context.Context, e event, thread any) error {
	s.open(e)
	// An excluded transaction emits nothing, and a partly emitted transaction must continue, so neither is buffered.
	// The latter happens only after a one-phase commit, or if the offset has no member ottla_xa, as with Debezium.
	if s.excluded || s.skip != (progress{}) {
		return s.begin(ctx, e, thread)
	}
	s.inGroup = true
	s.inTransaction = true
	e.body = nil
	x := &openXA{first: e, thread: thread, budget: maxHeldBytes}
	x.cached = true
	x.start = s.start.place()
	x.start.open, _ = s.source.values[sourceGTID].(string) // nil if the transaction is anonymous
	for _, other := range s.prepared {
		x.budget -= other.bytes
	}
	s.xa = x
	return nil
}

// holdXA buffers an event of the open XA transaction. It returns false if the stream must handle the event as usual.
func (s *stream) holdXA(ctx context.Context, e event) (held bool, _ error) {
	x := s.xa
	switch {
	case e.kind == eventRotate: // the server crashed before it had logged the whole transaction
		s.xa = nil
		return false, nil
	case !endsTransaction(e):
		x.add(e)
		return true, nil
	}
	s.xa = nil
	if onePhase := len(e.body) > 0 && e.body[0] != 0; e.kind == eventXAPrepare && !onePhase {
		// The server reuses an ID only after its transaction has ended, so drop an entry whose outcome was not logged.
		s.takePrepared(x.xid)
		// Clip makes append copy the slice, which earlier offsets share.
		s.prepared = append(slices.Clip(s.prepared), &x.xaTransaction)
		s.advance(s.close(e))
		return true, nil
	}

	// The transaction ends without a second phase. Emit its rows now, and let the caller handle the final event.
	return false, s.replayXA(ctx, &x.xaTransaction, x.first, x.thread, func(held event) event {
		held.end = 0 // keeps the stream's read position from moving back
		return held
	})
}

func (x *openXA) add(e event) {
	// Take the ID from XA END, because MariaDB does not log XA START.
	if xid, ok := cutStatement(e, "XA END "); ok {
		x.xid = xid
	}
	if !x.cached {
		return
	}
	x.bytes += heldEventBytes + len(e.body)
	if x.bytes > x.budget {
		x.cached = false
		x.events = nil
		x.bytes = 0
		return
	}
	e.body = bytes.Clone(e.body)
	x.events = append(x.events, e)
}

// cutStatement returns the text after prefix, if the event is a statement that starts with prefix.
func cutStatement(e event, prefix string) (rest string, ok bool) {
	if e.kind != eventQuery {
		return "", false
	}
	q, err := parseQuery(e)
	if err != nil || !q.starts(prefix) {
		return "", false
	}
	return string(q.text[len(prefix):]), true
}

// endsTransaction reports whether an event is the last of its group.
func endsTransaction(e event) bool {
	starts := func(prefix string) bool {
		_, ok := cutStatement(e, prefix)
		return ok
	}
	return e.kind == eventXID || e.kind == eventXAPrepare || starts("COMMIT") || starts(xaCommit) ||
		starts(xaRollback) || starts("ROLLBACK") && !starts("ROLLBACK TO")
}

// findPrepared returns the index of a transaction in prepared, or -1.
func (t *task) findPrepared(xid string) int {
	return slices.IndexFunc(t.prepared, func(x *xaTransaction) bool { return x.xid == xid })
}

// takePrepared removes a transaction from prepared, and reports whether it was there. It builds a new slice, because
// earlier offsets share the old slice.
func (t *task) takePrepared(xid string) bool {
	i := t.findPrepared(xid)
	if i >= 0 {
		t.prepared = slices.Concat(t.prepared[:i], t.prepared[i+1:])
	}
	return i >= 0
}

// commitXA handles the statement XA COMMIT.
func (s *stream) commitXA(ctx context.Context, e event, xid string, thread any) error {
	i := s.findPrepared(xid)
	// The stream has never seen the transaction's rows, so any table may have changed.
	if i < 0 {
		if !s.excluded {
			s.markAllStale("an XA transaction that was prepared before the snapshot or the stored offset")
		}
		return s.commit(ctx, e)
	}
	if s.mariaDB { // MariaDB's other transactions have no source.thread either
		thread = nil
	}
	// The rows get the position and the time of the commit, so that source.pos and the timestamp do not go backwards.
	s.xaRow = new(int32)
	defer func() { s.xaRow = nil }()
	err := s.replayXA(ctx, s.prepared[i], e, thread, func(held event) event {
		return event{kind: held.kind, body: held.body, serverID: e.serverID, seconds: e.seconds, start: e.start}
	})
	if err != nil {
		return err
	}
	s.takePrepared(xid)
	return s.commit(ctx, e)
}

// rollBackXA handles the statement XA ROLLBACK.
func (s *stream) rollBackXA(ctx context.Context, e event, xid string) error {
	// The writer of an offset may have emitted the rows at XA PREPARE, as Debezium does. So the rows of an unknown
	// transaction may be in the topics, unless this run started from its own snapshot.
	if held := s.takePrepared(xid); !held && !s.tookSnapshot && !s.excluded {
		s.markAllStale(rollbackCause)
	}
	return s.commit(ctx, e)
}

// replayXA begins a transaction at the event first, and handles the events of x, each after relocate has adjusted its
// position. The caller ends the transaction.
func (s *stream) replayXA(
	ctx context.Context, x *xaTransaction, first event, thread any, relocate func(event) event,
) error {
	if err := s.begin(ctx, first, thread); err != nil {
		return err
	}
	s.start.event++ // counts first, like a BEGIN
	handle := func(e event) error { return s.handle(ctx, relocate(e)) }
	if x.cached {
		for _, e := range x.events {
			if err := handle(e); err != nil {
				return err
			}
		}
		return nil
	}
	err := s.rereadXA(ctx, x, handle)
	if errors.Is(err, errNotInLog) {
		s.env.Log.Warn("cannot read the rows of an XA transaction", "position", x.start.String(), "error", err)
		s.markAllStale("an XA transaction that the binary log no longer has")
		return nil
	}
	return err
}

// rereadXA passes the events between the first and the last of a transaction to handle, from a second connection.
func (s *stream) rereadXA(ctx context.Context, x *xaTransaction, handle func(event) error) (err error) {
	// The request has the server ID 0. With the connector's own ID, the server would disconnect the main stream. With
	// 0, it also ends this connection at the end of the log instead of waiting.
	request := subscription{mariaDB: s.mariaDB, from: x.start, heartbeat: s.heartbeatPeriod()}
	// After a failover the file position is meaningless, and only GTIDs can locate the transaction.
	if x.start.serverUUID != s.variables["server_uuid"] {
		if !s.usesGTIDs() || x.start.open == "" || x.start.stale {
			return errNotInLog
		}
		if request.after, err = x.start.gtidSet(); err != nil {
			return err
		}
	}
	c, err := dial(ctx, s.env)
	if err != nil {
		return err
	}
	defer c.close()
	if err := s.checkServer(c); err != nil {
		return err
	}
	log, err := startBinlog(c, request)
	if err != nil {
		return c.explain(err)
	}
	defer log.close()

	for found := false; ; {
		e, err := log.next()
		switch {
		case !found && (errors.Is(err, errEndOfLog) || hasCode(err, mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG)):
			return fmt.Errorf("%w: %w", errNotInLog, err)
		case err != nil:
			return fmt.Errorf("cannot read the XA transaction at %s again: %w", x.start, c.explain(err))
		case !found:
			found = x.startsWith(e)
		case endsTransaction(e):
			return nil
		default:
			if err := handle(e); err != nil {
				return err
			}
		}
	}
}

// startsWith reports whether an event is the transaction's first. MariaDB does not log XA START.
func (x *xaTransaction) startsWith(e event) bool {
	if e.kind == eventMariaDBGTID {
		g, err := parseMariaDBGroup(e)
		return err == nil && g.gtid.String() == x.start.open
	}
	xid, ok := cutStatement(e, "XA START ")
	return ok && xid == x.xid
}

// describePrepared returns the number of prepared transactions, as a suffix for the task's status.
func (t *task) describePrepared() string {
	if len(t.prepared) == 0 {
		return ""
	}
	return ", holding " + human.Count(len(t.prepared), "prepared XA transaction", "prepared XA transactions")
}
