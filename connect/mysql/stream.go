package mysql

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// This file is the main loop of change capture. It reads the events of the binary log, tracks where transactions begin
// and end, and passes rows to changes.go and statements to schemachange.go.
//
// A typical transaction is five events: GTID, BEGIN, a table map, rows, and XID, which commits it. Rows are emitted as
// they arrive, so a transaction of any size needs little memory, but the task can stop in the middle of it. The offsets
// within a transaction therefore point to its BEGIN, and count the events and rows that are done. A restarted stream
// reads the transaction again, and skips that many. Incremental snapshots and repairs run between transactions, on the
// same goroutine.

// reportInterval is how often the status is brought up to date.
const reportInterval = time.Second

// stream follows the binary log.
type stream struct {
	*task
	log        *binlog
	collations map[string]string // character sets by the ID of a collation
	source     sourceBlock
	resume     offset    // where the stream started
	done       *gtidSet  // the complete transactions; nil if they are not known
	read       offset    // the file, and the end of the last event
	micros     int64     // the time of the current change
	started    bool      // the server has named the first file
	reported   time.Time // when the status was last updated
	nextReview time.Time // see reviewTables
	chunks     chunkReader
	cascades   cascades
	awaited    map[cdc.TableID]*awaitedDefinition // see table_reload.go
	adopted    map[cdc.TableID]*ddl.Table         // the last definition that was read from the server

	// The remaining fields describe the current event group: a transaction or a single statement, from its GTID event
	// on.
	inGroup, inTransaction bool
	gtid                   gtid
	excluded               bool     // the gtid.source filters drop the group's rows
	noOp                   bool     // see mariaDBGroup.noOp
	repeated               bool     // Debezium has already emitted the group's statement
	start                  offset   // the group's position, with the number of its complete events
	skip                   progress // the part of the group that an earlier run has emitted
	transactionID          string
	xa                     *openXA                  // set while the events of an XA transaction are buffered
	xaRow                  *int32                   // the next source.row during XA COMMIT, whose rows share one position
	numbers                map[uint64]*mapping      // the current statement's tables by number; nil if rows are skipped
	parents                map[uint64]*parent       // the statement's tables that foreign keys refer to
	mappings               map[cdc.TableID]*mapping // a cache that lasts until the next DDL statement
}

// follow streams from the task's position up to until. If until is nil, it streams until ctx ends.
func (t *task) follow(ctx context.Context, until *offset) error {
	c, err := dial(ctx, t.env)
	if err != nil {
		return err
	}
	defer c.close()
	if err := t.checkServer(c); err != nil {
		return err
	}
	s := &stream{
		task:     t,
		resume:   t.position,
		read:     offset{file: t.position.file, pos: t.position.pos},
		source:   t.newSourceBlock(t.position, cdc.SnapshotFalse),
		numbers:  map[uint64]*mapping{},
		parents:  map[uint64]*parent{},
		mappings: map[cdc.TableID]*mapping{},
		cascades: cascades{tables: map[cdc.TableID]*outline{}, parents: map[cdc.TableID]*parent{}},
		awaited:  map[cdc.TableID]*awaitedDefinition{},
		adopted:  map[cdc.TableID]*ddl.Table{},
	}
	if s.collations, err = c.queryMap("SELECT id, character_set_name FROM information_schema.collations"); err != nil {
		return err
	}
	request := subscription{mariaDB: t.mariaDB, serverID: uint32(t.cfg.Int("database.server.id")), from: t.position}
	// Resume by GTIDs where possible, because they stay valid after a failover.
	if t.byGTID() || t.noGTIDsYet {
		s.done, err = t.position.gtidSet()
		request.after = s.done
	} else if t.mariaDB && t.usesGTIDs() {
		err = s.learnMariaDBGTIDs(c)
	}
	if err != nil {
		return err
	}
	request.heartbeat = t.heartbeatPeriod()
	if s.log, err = startBinlog(c, request); err != nil {
		return c.explain(err)
	}
	defer s.log.close()
	defer s.chunks.endSession()
	// An idle server sends heartbeats, so from here on a long silence means that the connection is broken.
	c.socket.timeout = t.cfg.Millis("connect.keep.alive.interval.ms")
	c.socket.property = "connect.keep.alive.interval.ms"
	return s.run(ctx, c, until)
}

// heartbeatPeriod returns how often the server is to send an event while its log is idle.
func (t *task) heartbeatPeriod() time.Duration {
	period := min(time.Second, t.cfg.Millis("connect.keep.alive.interval.ms")/4)
	if interval := t.cfg.Millis("heartbeat.interval.ms"); interval > 0 {
		period = min(period, max(interval, 10*time.Millisecond))
	}
	return period
}

func (s *stream) run(ctx context.Context, c *conn, until *offset) error {
	reached, err := s.goal(until)
	if err == nil {
		s.refreshForeignKeys(s.knownTables()...)
		err = s.loadCascades(ctx)
	}
	if err == nil && until == nil {
		err = s.requestMissingDefinitions(ctx)
	}
	if err != nil {
		return err
	}
	// Never stop inside a group.
	for s.inGroup || !reached() {
		e, err := s.log.next()
		if isServerIDTaken(err) {
			return fmt.Errorf("%w; give each connector its own database.server.id", err)
		} else if err != nil {
			return fmt.Errorf("cannot read the binary log after %s: %w", s.read, c.explain(err))
		}
		if err := s.handle(ctx, e); err != nil {
			return fmt.Errorf("event at %s:%d: %w", s.read.file, e.start, err)
		}
		if err := s.tick(ctx, e); err != nil {
			return err
		}
		// With until set, the stream is catching up for an interrupted initial snapshot, and incremental snapshots
		// wait.
		if until == nil && !s.inGroup {
			if err := s.continueSnapshot(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// goal returns a function that reports whether the stream has read everything before a position.
func (s *stream) goal(until *offset) (func() bool, error) {
	if until == nil {
		return func() bool { return false }, nil
	}
	byPosition := func() bool { return s.reached(*until) }
	if s.done == nil {
		return byPosition, nil
	}
	goal, err := until.gtidSet()
	return func() bool {
		if s.done == nil { // a transaction without a GTID has ended the tracking of GTIDs
			return byPosition()
		}
		return s.done.Contain(goal)
	}, err
}

// tick reports the status and writes a heartbeat, if they are due.
func (s *stream) tick(ctx context.Context, e event) error {
	if now := time.Now(); now.Sub(s.reported) >= reportInterval {
		lag := 0.0
		if e.kind != eventHeartbeat && e.kind != eventHeartbeatV2 && s.micros != 0 {
			lag = max(0, now.Sub(time.UnixMicro(s.micros)).Seconds())
		}
		s.reported = now
		// Close the query session, which is rarely used and could be cut off while it is idle. It is reopened on
		// demand.
		if s.cfg.String("heartbeat.action.query") == "" {
			s.endSession()
		}
		details := s.describePrepared() + s.requests.Describe(s.chunks.waiting)
		s.report(connect.Progress{
			Activity:  "streaming from " + s.read.String() + details,
			Streaming: true,
			Gauges:    map[string]float64{"lag_seconds": lag},
		})
	}
	if s.inGroup && !s.inTransaction { // a heartbeat's offset must wait for the end of the statement
		return nil
	}
	return s.heartbeat(ctx)
}

// handle processes one event, and counts it in s.start.event.
func (s *stream) handle(ctx context.Context, e event) (err error) {
	if e.kind == eventHeartbeat || e.kind == eventHeartbeatV2 {
		// The server does not send the transactions that the requested GTID set contains. A heartbeat's position shows
		// how far it has skipped.
		if string(e.body) == s.read.file && !s.inGroup {
			s.read.pos = max(s.read.pos, e.end)
		}
		return nil
	}
	if e.end != 0 {
		s.read.pos = e.end
	}
	if s.xa != nil {
		if held, err := s.holdXA(ctx, e); held || err != nil {
			return err
		}
	}
	switch e.kind {
	case eventRotate:
		err = s.rotate(e)
	case eventPreviousGTIDs:
		err = s.learnGTIDs(e)
	case eventGTID, eventTaggedGTID, eventAnonymousGTID:
		err = s.beginGroup(e)
	case eventMariaDBGTID:
		err = s.beginMariaDBGroup(ctx, e)
	case eventAnnotateRows:
		s.annotate(e)
		return nil // this event is not counted
	case eventQuery, eventLoadQuery:
		err = s.query(ctx, e)
	case eventRowsQuery:
		if s.cfg.Bool("include.query") && len(e.body) > 0 {
			s.source.values[sourceQuery] = decodeUTF8(e.body[1:])
		}
	case eventTableMap:
		err = s.mapTable(ctx, e)
	case eventWrite, eventWriteV1, eventUpdate, eventUpdateV1, eventDelete, eventDeleteV1, eventPartialUpdate:
		err = s.rows(ctx, e)
	case eventXID, eventXAPrepare:
		err = s.commit(ctx, e)
	case eventIncident:
		err = s.incident(e)
	}
	s.start.event++
	// Without a commit time, a change has the time of the event before it, as in Debezium.
	lacksCommitTime := s.mariaDB || s.gtid.number == 0 || s.gtid.micros == 0 && e.kind == eventGTID
	if lacksCommitTime && e.seconds != 0 && !e.compressed {
		s.micros = e.seconds * 1e6
	}
	return err
}

// incident handles the event with which the server reports that it could not log some changes.
func (s *stream) incident(e event) error {
	if s.FailsAt(cdc.StaleRows) {
		return cdc.StaleRows.Stop(errors.New("incident in the binary log: the server could not log some changes"))
	}
	s.markAllStale("an incident in the binary log")
	if !s.inTransaction {
		s.advance(s.close(e))
	}
	return nil
}

// rotate moves to another file. The stream starts with such an event too.
func (s *stream) rotate(e event) error {
	b := buffer{data: e.body}
	pos := int64(b.uint(8))
	file := string(b.data)
	first := !s.started
	if b.err != nil || file == s.read.file && !first {
		return b.err
	}
	s.read.file = file
	s.read.pos = pos
	s.source.values[sourceFile] = file
	s.source.values[sourceRow] = int32(0)
	s.started = true
	// The first such event only names the file in which the server starts, so it must not move the offset.
	if first {
		return nil
	}
	// If the server crashed while it wrote a transaction, the file ends without that transaction's commit.
	s.inGroup = false
	s.inTransaction = false
	// Keep an offset that counts a partly emitted transaction.
	if s.position.progress == (progress{}) {
		s.advance(s.boundary(e))
	}
	return nil
}

// learnGTIDs handles the event at the start of each file that lists all earlier GTIDs. It lets a stream that began at a
// file position store GTIDs from there on.
func (s *stream) learnGTIDs(e event) error {
	if s.done != nil || !s.usesGTIDs() {
		return nil
	}
	intervals, err := mysql.DecodeMysqlGTIDSet(e.body)
	if err == nil {
		s.done = &gtidSet{intervals: *intervals}
	}
	return err
}

// beginGroup handles MySQL's GTID event.
func (s *stream) beginGroup(e event) (err error) {
	s.gtid, err = parseGTID(e)
	s.inGroup = true
	s.inTransaction = false
	s.excluded = false
	s.source.values[sourceGTID] = nil
	// After a transaction without a GTID, a GTID set no longer describes the position.
	if e.kind == eventAnonymousGTID {
		s.gtid = gtid{}
		s.done = nil
		return err
	}
	s.source.values[sourceGTID] = s.gtid.String()
	if s.gtid.micros != 0 {
		s.micros = s.gtid.micros
	}
	s.excluded = s.cfg.Bool("gtid.source.filter.dml.events") && !s.gtid.matches(s.sources)
	return err
}

// boundary returns the position after the last event, outside of a transaction.
func (s *stream) boundary(e event) offset {
	o := offset{
		file:       s.read.file,
		pos:        s.read.pos,
		serverID:   e.serverID,
		seconds:    s.micros / 1e6,
		serverUUID: s.variables["server_uuid"],
		snapshot:   s.position.snapshot,
		cursor:     s.position.cursor,
	}
	if s.done != nil {
		o.setGTIDs(s.done)
	} else {
		o.gtids = s.position.gtids
		o.stale = s.position.gtids != ""
	}
	return o
}

// open records the start of a transaction or statement, and how much of it an earlier run has emitted. Another server
// may have split the transaction into different events, so after a failover the whole transaction is emitted again.
func (s *stream) open(e event) {
	s.start = s.boundary(e)
	s.skip = progress{}
	s.start.pos = e.start
	if s.resumesIn(e.start) {
		s.skip = s.resume.progress
	}
}

// resumesIn reports whether the stream started at this position of the current file.
func (s *stream) resumesIn(pos int64) bool {
	return s.resume.file == s.read.file && s.resume.pos == pos &&
		(s.resume.serverUUID == "" || s.resume.serverUUID == s.variables["server_uuid"])
}

// close ends the group and returns the position after it.
func (s *stream) close(e event) offset {
	if s.done != nil && s.gtid.number != 0 {
		s.done.add(s.gtid)
	}
	s.inGroup = false
	s.inTransaction = false
	s.source.values[sourceThread] = nil
	s.source.values[sourceQuery] = nil
	clear(s.numbers)
	clear(s.parents)
	return s.boundary(e)
}

const statementWarning = "changes were logged as statements, because a session set binlog_format to STATEMENT or " +
	"MIXED; they have no events, and go unnoticed if a view or a trigger makes them in another database; " +
	"set it to ROW there"

// query handles a query event, which either controls a transaction or has a statement.
func (s *stream) query(ctx context.Context, e event) error {
	q, err := parseQuery(e)
	if err != nil {
		return err
	}
	// Treat the stream as having resumed at the end of this statement, which keeps publish from emitting it again.
	if s.repeated {
		s.resume.pos = e.end
		s.repeated = false
	}
	switch {
	case s.noOp:
		s.advance(s.close(e))
	case q.starts("BEGIN"):
		return s.begin(ctx, e, q.thread)
	case q.starts("XA START"):
		return s.beginXA(ctx, e, q.thread)
	case q.starts(xaCommit) && !s.inTransaction:
		return s.commitXA(ctx, e, string(q.text[len(xaCommit):]), q.thread)
	case q.starts(xaRollback) && !s.inTransaction:
		return s.rollBackXA(ctx, e, string(q.text[len(xaRollback):]))
	case q.starts("COMMIT"), q.starts(xaCommit):
		return s.commit(ctx, e)
	case q.starts("ROLLBACK"), q.starts(xaRollback):
		// The rows before a logged rollback have already been emitted, and applied to the held chunk.
		s.chunks.invalidate()
		if s.inTransaction {
			s.markRolledBack(s.chunks.changed)
		}
		if q.starts("ROLLBACK TO") { // a savepoint; the transaction continues
			return nil
		}
		return s.commit(ctx, e)
	case !q.starts("XA "):
		return s.statement(ctx, e, q)
	case !s.inTransaction:
		s.advance(s.close(e))
	}
	return nil
}

// markRolledBack marks as stale the tables whose changes were emitted before their transaction was rolled back.
func (s *stream) markRolledBack(ids []cdc.TableID) {
	for _, id := range ids {
		s.markStale(id, rollbackCause)
	}
}

const rollbackCause = "the rollback of a transaction that had been logged"

// begin starts a transaction. thread is the value of source.thread.
func (s *stream) begin(ctx context.Context, e event, thread any) error {
	s.open(e)
	s.inGroup = true
	s.inTransaction = true
	s.chunks.changed = s.chunks.changed[:0]
	s.source.values[sourceThread] = thread
	if !s.emitter.Transactions {
		return nil
	}

	// With provide.transaction.metadata, emit a BEGIN record, unless an earlier run has done so.
	s.transactionID = fmt.Sprintf("file=%s,pos=%d", s.start.file, s.start.pos)
	if s.gtid.number != 0 {
		s.transactionID = s.gtid.String()
	}
	begun := s.skip.event > 0
	var p connect.Position
	if !begun {
		p = s.within(progress{event: 1})
	}
	return s.emitter.Begin(ctx, s.transactionID, time.UnixMicro(s.micros), begun, p)
}

func (s *stream) commit(ctx context.Context, e event) error {
	ends := s.inTransaction && s.emitter.Transactions
	after := s.close(e)
	if ends {
		return s.emitter.End(ctx, s.transactionID, time.UnixMicro(s.micros), s.moveTo(after))
	}
	s.advance(after)
	return nil
}

// within moves the task's position to p in the current transaction or statement, and returns it for the next record.
func (s *stream) within(p progress) connect.Position {
	o := s.start
	o.progress = p
	o.open, _ = s.source.values[sourceGTID].(string) // nil if the transaction is anonymous
	o.cursor = s.position.cursor
	return s.moveTo(o)
}

// locate fills the source block for an event.
func (s *stream) locate(e event, micros int64) {
	s.source.values[sourceServerID] = e.serverID
	s.source.values[sourcePos] = e.start
	s.source.setTime(micros)
}

// isServerIDTaken reports whether the server has ended the stream because another replica has connected with its ID.
// The error number is that of any failure to read the binary log.
func isServerIDTaken(err error) bool {
	return err != nil && strings.Contains(err.Error(), "same server_uuid/server_id")
}
