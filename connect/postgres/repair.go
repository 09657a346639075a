package postgres

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
)

// Some statements change rows without producing change events. After ALTER COLUMN price TYPE int, for example, the
// table has rounded prices and the topic does not. A repair corrects that: cdc.Repairs has the table read again while
// the stream continues, and deletes the keys that no longer exist.
//
// This file is the PostgreSQL side of repairs. reconcile and noteColumns turn differences in the catalog into the
// warnings that start a repair, and repairSource gives cdc.Repairs access to the database.

// countTimeout is how long a counting query may block the stream.
const countTimeout = 2 * time.Second

// addCatalogWarning adds a warning that was derived from the catalog. The catalog is ahead of the stream, so it also
// resets the position that the stream must reach before the repair starts; see delaysRepair.
func (t *task) addCatalogWarning(warning cdc.Warning) {
	t.emitter.Warnings.Add(warning)
	delete(t.repairAfter, warning.Table)
}

// reconcile runs after each catalog sync. It records each table's shape (a summary of its columns and storage), and
// adds a warning if a change of the shape may have changed values. earlier is the topic map before the sync.
func (t *task) reconcile(ctx context.Context, srv *server, earlier *topicMap) {
	t.noteSkipped(srv)
	old := t.position.topicMap
	next := old.clone()
	moveHorizon := old.Horizon == 0 || uint32(srv.oldestXID)-old.Horizon > maxHorizonLag
	for _, info := range srv.tables {
		name := info.id.String()
		topic := next.Topics[name]
		if topic.OID != info.oid {
			continue
		}
		current := srv.definitions[info.oid]
		current.id = info.id
		// Skip the comparison if the stream has recorded a shape that is newer than this catalog.
		if !t.shaped[info.oid].After(srv.readAt) {
			delete(t.shaped, info.oid)
			var changed []attribute
			topic.Shape, changed = t.noteShape(topic, current)
			t.warnOfColumns(ctx, topic, current, changed)
		}
		altered := t.alteredColumns(current, old.Horizon)
		if info.partitioned && hasNewFile(earlier.Topics[name].Stamps, topic.Stamps) {
			// A partitioned table has no file of its own, so only its partitions show that a column was converted.
			t.warnOfColumns(ctx, topic, current, altered)
		}
		if !info.partitioned {
			var origin fileOrigin
			topic, origin = syncFile(topic, info, srv)
			// A rewrite that no altered column explains may come from SET UNLOGGED and SET LOGGED.
			if len(altered) == 0 && t.isRewritten(ctx, info, origin) {
				t.warnOfRewrite(ctx, old.Topics[name], info.id, cmp.Or(t.reconciledXID, old.Horizon))
			}
		}
		// A new key may remove the reason why the table was suspended.
		if earlier.Topics[name].getsOtherKey(topic) {
			t.emitter.Repairs.Resume(info.id)
		}
		moveHorizon = moveHorizon ||
			slices.ContainsFunc(current.columns, func(a attribute) bool { return a.changedSince(old.Horizon) })
		t.noteHiddenRows(topic, info)
		next.Topics[name] = t.delegateToRepair(topic, info, current)
	}
	// Advance the horizon only after a column change or a long lag, so that the stored map rarely changes.
	if moveHorizon {
		next.Horizon = uint32(srv.oldestXID)
	}
	t.position.topicMap = next
	t.reconciledXID = uint32(srv.oldestXID)
}

// noteHiddenRows marks a topic as incomplete if a snapshot is about to read its table under row-level security.
// Validation warns too, but stops once the role has BYPASSRLS, although the rows are still missing. This warning is
// stored, and its repair starts once the role sees all rows.
func (t *task) noteHiddenRows(topic topicState, info tableInfo) {
	t.emitter.Warnings.SetHidesRows(info.id, info.rowSecurity)
	isUnread := t.position.inFullSnapshot() || topic.Unread != "" || len(topic.UnreadParts) > 0
	if info.rowSecurity && isUnread && t.mirrors(info.id) && t.SelectOverride(info.id) == "" {
		message := fmt.Sprintf("the topic of %s may lack rows that row-level security hid from its snapshot", info.id)
		t.addCatalogWarning(cdc.Warning{Fault: cdc.MissingRows, Table: info.id, Message: message})
	}
}

// sampledRows is how many rows of a table show whether it was rewritten. A rewrite puts its rows first.
const sampledRows = 100

// isRewritten reports whether a table's file is from a rewrite. If the last transaction to alter the table truncated
// it, the order of that transaction's commands decides: TRUNCATE updates pg_class before any row is inserted, and a
// rewrite does so after it has copied the rows.
func (t *task) isRewritten(ctx context.Context, info tableInfo, origin fileOrigin) bool {
	if origin != fileOfTruncator || !t.mirrors(info.id) {
		return origin == fileOfRewrite
	}
	query := fmt.Sprintf(`SELECT count(*) FROM (SELECT xmin AS x, cmin AS command FROM ONLY %s LIMIT %d) t, pg_class c
		WHERE c.oid = %d AND x = c.xmin AND command::text::int8 <= c.cmin::text::int8`,
		quoteTable(info.id), sampledRows, info.oid)
	copiedRows, err := t.count(ctx, query)
	// The query fails if the table is locked, as by the next TRUNCATE. Assume a rewrite if the repair is automatic, but
	// do not bother an operator with a guess.
	return copiedRows > 0 || err != nil && t.emitter.Repairs.Automatic()
}

// warnOfRewrite warns about a table that was rewritten after transaction since. The table may have been unlogged for a
// time, during which its changes were not streamed.
func (t *task) warnOfRewrite(ctx context.Context, topic topicState, id cdc.TableID, since uint32) {
	if topic.Stale != "" || topic.Origin != "" || !t.mirrors(id) {
		return
	}
	// SET LOGGED gives all rows its own transaction ID, whereas VACUUM FULL and CLUSTER preserve the rows' IDs. One
	// older row therefore shows that the rewrite was harmless.
	query := fmt.Sprintf(
		"SELECT count(*) FROM (SELECT xmin AS x FROM ONLY %s LIMIT %d) t WHERE age(x) > age('%d'::xid)",
		quoteTable(id), sampledRows, since)
	if olderRows, err := t.count(ctx, query); err == nil && olderRows > 0 {
		return
	}
	warning := cdc.Warning{Fault: cdc.StaleRows, Table: id}
	warning.Message = fmt.Sprintf("the topic of %s may lack changes, because the table was rewritten, "+
		"as it is if it is made UNLOGGED for a time", id)
	if topic.TruncatedXID != 0 && t.Skips(cdc.Truncate) { // the topic is meant to keep the truncated rows
		warning.Fault = cdc.MissingRows
	}
	t.addCatalogWarning(warning)
}

// noteShape returns a table's new shape and its changed columns. If the columns differ, it resumes a suspended table,
// because the column that caused the suspension may have been fixed.
func (t *task) noteShape(topic topicState, current relation) (tableShape, []attribute) {
	next, changed := t.reshape(topic.Shape, current, t.position.topicMap.Horizon)
	if topic.Shape.Last != 0 && next.Sum != topic.Shape.Sum {
		t.emitter.Repairs.Resume(current.id)
	}
	return next, changed
}

// warnOfColumns warns about changed columns. It does nothing if the topic is meant to hold only changes, or if all its
// rows will be replaced anyway.
func (t *task) warnOfColumns(ctx context.Context, topic topicState, current relation, changed []attribute) {
	replaced := topic.Stale != "" && !topic.Summed
	if len(changed) == 0 || replaced || !t.mirrors(current.id) {
		return
	}
	// Migrations often alter tables that are still empty, and only a repair would end the warning.
	if !t.emitter.Repairs.Automatic() && t.countRows(ctx, current.id, 1) == 0 {
		return
	}
	t.addCatalogWarning(t.alteration(current, changed))
}

// noteColumns checks for changed columns when the stream has described a table, without waiting for the next catalog
// sync. The warning thus precedes the first record with the new columns.
func (s *stream) noteColumns(ctx context.Context, sent, current relation) {
	name := sent.id.String()
	topic := s.position.topicMap.Topics[name]
	if current.columns == nil || topic.OID != sent.oid {
		return
	}
	current.id = sent.id
	next, changed := s.noteShape(topic, current)
	if len(changed) == 0 {
		changed = s.outdatedColumns(sent, current, uint32(s.current.xid), topic.Shape.Last != 0)
	}
	s.warnOfColumns(ctx, topic, current, changed)
	if next != topic.Shape {
		s.position.topicMap = s.position.topicMap.withTopic(name, func(topic *topicState) { topic.Shape = next })
		s.shaped[sent.oid] = time.Now()
	}
}

// delegateToRepair decides how a topic gets rid of stale rows, and returns the topic's new state. If Stale stays set, a
// snapshot writes a truncate event and all rows. Otherwise a warning replaces it, and can start a repair. A repair is
// preferred: some consumers ignore truncate events, and the others are empty until the snapshot ends.
func (t *task) delegateToRepair(topic topicState, info tableInfo, current relation) topicState {
	if topic.Stale == "" || !t.mirrors(info.id) {
		return topic
	}
	isOutbox := t.emitter.Repairs.IsOutbox(info.id)
	// An outbox's topic holds messages and not a copy of the rows, and neither of these causes loses a message.
	if isOutbox && (topic.Stale == stalePartition || topic.Stale == staleRekeyed) {
		topic.Stale = ""
		return topic
	}
	// Never truncate under row-level security. The topic has streamed rows that a snapshot could not see and restore.
	truncates := !t.Skips(cdc.Truncate) && !info.rowSecurity
	// A changed key needs a truncate event, because a consumer cannot delete by key columns that it no longer has.
	repairs := t.emitter.Repairs.Automatic() && topic.Stale != staleRekeyed && topic.Stale != staleRequested &&
		repairKey(current) != nil && !info.rowSecurity && t.SelectOverride(info.id) == "" && !isOutbox
	// A snapshot first compares the table with the checksum, and calls this function again if they differ.
	mayBeEqual := topic.Summed && (truncates || topic.Unread != "")
	if topic.Member == 0 || mayBeEqual || truncates && !repairs {
		return topic
	}
	t.addCatalogWarning(cdc.Warning{
		Fault:     cdc.StaleRows,
		Table:     info.id,
		Message:   fmt.Sprintf("the topic may differ from the table for %s, because %s", info.id, topic.Stale.cause()),
		LacksRows: topic.Unread != "" || len(topic.UnreadParts) > 0,
	})
	topic.Stale = ""
	topic.Summed = false
	if repairs {
		topic.Unread = ""
		topic.UnreadParts = nil
	}
	return topic
}

// repairKey returns the columns by which a table can be read in chunks, or nil. A nullable key does not qualify,
// because a range condition skips nulls.
func repairKey(r relation) []string {
	if !r.primary && slices.ContainsFunc(r.key, func(name string) bool { return !r.columns[r.column(name)].notNull }) {
		return nil
	}
	return r.key
}

// countRows counts the rows of a table up to limit. If the query fails, it returns limit.
func (t *task) countRows(ctx context.Context, id cdc.TableID, limit int64) int64 {
	count, err := t.count(ctx, fmt.Sprintf("SELECT count(*) FROM (SELECT FROM %s LIMIT %d) t", quoteTable(id), limit))
	if err != nil {
		return limit
	}
	return count
}

// count runs a query for one number, for which the stream waits only briefly.
func (t *task) count(ctx context.Context, query string) (count int64, _ error) {
	err := t.with(ctx, func(conn *pgx.Conn) error {
		return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			timeouts := fmt.Sprintf("SET LOCAL lock_timeout = %d; SET LOCAL statement_timeout = %d",
				maxChunkWait.Milliseconds(), countTimeout.Milliseconds())
			if _, err := tx.Exec(ctx, timeouts); err != nil {
				return err
			}
			return tx.QueryRow(ctx, query).Scan(&count)
		})
	})
	return count, err
}

// pollRepairs advances the repairs, and updates the incremental snapshot requests to match the table that they need to
// read. It is called between transactions.
func (s *stream) pollRepairs(ctx context.Context) error {
	if err := s.emitter.Repairs.Poll(ctx, repairSource{s}); err != nil {
		return err
	}
	if next, changed := s.position.requests.Follow(s.emitter.Repairs); changed {
		s.position.requests = next
		s.incremental.chunk = nil
		s.advance(s.position)
	}
	return nil
}

// repairSource is the cdc.Database of a stream.
type repairSource struct{ *stream }

func (s repairSource) Position() connect.Position { return s.at(s.position) }

func (s repairSource) Tables(ctx context.Context) ([]cdc.TableID, error) {
	captured, err := s.capturedTables(ctx)
	return slices.DeleteFunc(captured, func(id cdc.TableID) bool {
		_, feeds := s.position.topicMap.Topics[id.String()]
		return !feeds || s.isSignalTable(id)
	}), err
}

// AwaitEnd implements cdc.EndAwaiter.
func (s repairSource) AwaitEnd(ctx context.Context) (func() bool, error) {
	var end lsn
	err := s.with(ctx, func(conn *pgx.Conn) error { return conn.QueryRow(ctx, flushedLSN()).Scan(&end) })
	return func() bool { return s.reached >= end }, err
}

// delaysRepair reports whether a table's repair must wait for the stream to reach the WAL position at which the repair
// became due. A repair takes every record after its start as proof that the row exists, so changes from before the
// fault must be emitted first.
func (s repairSource) delaysRepair(ctx context.Context, id cdc.TableID) (bool, error) {
	until, known := s.repairAfter[id]
	if !known {
		err := s.with(ctx, func(conn *pgx.Conn) error { return conn.QueryRow(ctx, flushedLSN()).Scan(&until) })
		if err != nil {
			return false, err
		}
	}
	if s.reached < until {
		s.repairAfter[id] = until
		return true, nil
	}
	delete(s.repairAfter, id)
	return false, nil
}

// find returns a table as the catalog has it now. Its OID is 0 if there is none.
func (s repairSource) find(ctx context.Context, id cdc.TableID) (info tableInfo, r relation, err error) {
	err = s.with(ctx, func(conn *pgx.Conn) error {
		found, err := queryTables(ctx, conn, " AND nspname = $1 AND relname = $2", id.Namespace, id.Name)
		if err != nil || len(found) == 0 {
			return err
		}
		info = found[0]
		all, err := describeAll(ctx, conn, []uint32{info.oid}, false)
		r = all[info.oid]
		return err
	})
	return info, r, err
}

func (s repairSource) Inspect(ctx context.Context, id cdc.TableID) (facts cdc.TableFacts, err error) {
	if !s.captures(id) {
		return cdc.TableFacts{Obstacle: "it is no longer captured"}, nil
	}
	if facts.Later, err = s.delaysRepair(ctx, id); err != nil || facts.Later {
		return facts, err
	}
	info, current, err := s.find(ctx, id)
	topic, feeds := s.position.topicMap.Topics[id.String()]
	facts.Rows = info.rows
	facts.ChangesOnly = !s.mirrors(id)
	facts.Unread = topic.Stale != "" || topic.Unread != ""
	role := quote(s.cfg.String("database.user"))
	switch {
	case err != nil:
		return facts, fmt.Errorf("cannot read the definition of %s: %w", id, err)
	case info.oid == 0:
		facts.Dropped = true
	case !feeds:
		facts.Obstacle = "the publication does not send its changes under its name"
	case !info.readable:
		facts.Obstacle = fmt.Sprintf("the role may not read it; run: GRANT SELECT ON %s TO %s;", quoteTable(id), role)
	case info.rowSecurity:
		facts.Obstacle = fmt.Sprintf("row-level security may hide its rows; run: ALTER ROLE %s BYPASSRLS;", role)
	case repairKey(current) != nil:
		facts.Rows = s.estimateRows(ctx, info)
		// Without an estimate, a large table must not pass for a small one.
		if limit := s.cfg.Int(cdc.MaxRowsProperty); limit > 0 && facts.Rows == 0 {
			facts.Rows = s.countRows(ctx, id, limit+1)
		}
	case s.Skips(cdc.Truncate) || facts.ChangesOnly || topic.Member == 0:
		facts.Obstacle = "it has no primary key; add one, or let snapshots and truncate events replace its rows"
	default:
		// The table has no key to read chunks by, so only a truncate event and a regular snapshot can replace its rows.
		facts.Later = facts.Unread
		facts.Reload = func() { s.reload(id) }
	}
	return facts, nil
}

// reload marks a topic as stale, so that the next catalog sync schedules a truncate event and a snapshot.
func (s repairSource) reload(id cdc.TableID) {
	s.position.topicMap = s.position.topicMap.withTopic(id.String(), func(topic *topicState) {
		topic.Stale = staleRequested
		topic.Summed = false
	})
	s.reviewSoon()
	s.reported = time.Time{}
}

func (s repairSource) Truncate(ctx context.Context, id cdc.TableID) error {
	info, current, err := s.find(ctx, id)
	// Read the full definition, so that the event has the same schema as the table's other records.
	if err == nil && info.oid != 0 {
		err = s.with(ctx, func(conn *pgx.Conn) (err error) {
			current, err = s.describe(ctx, conn, info.oid)
			return err
		})
	}
	if err != nil {
		return err
	}
	current.id = id
	t, err := s.newTable(ctx, s.withComputed(current))
	if cdc.IsTableError(err) {
		return nil // reading the table will report the same error
	} else if err != nil {
		return err
	}
	s.dropChecksum(id.String())
	source := s.newSourceBlock()
	source.setTransaction(0, time.Now().UnixMicro())
	return s.emitTruncate(ctx, t, &source)
}

// emitTruncate emits a truncate event that belongs to no transaction of the database.
func (t *task) emitTruncate(ctx context.Context, of *table, source *sourceBlock) error {
	defer func(enabled bool) { t.emitter.Transactions = enabled }(t.emitter.Transactions)
	t.emitter.Transactions = false
	return t.emitter.Change(ctx, &cdc.Change{
		Table:    of.Table,
		Op:       cdc.Truncate,
		Source:   source.at(of.namespace, of.name, 0, t.position.lsn),
		Position: func(cdc.Step) connect.Position { return t.at(t.position) },
	})
}

// suspendAt suspends the table if err is a cdc.TableError, so that the other tables continue. It returns any other
// error unchanged.
func (t *task) suspendAt(id cdc.TableID, err error) error {
	if !cdc.IsTableError(err) || !t.streams() {
		return err
	}
	return t.emitter.Repairs.Suspend(id, err)
}
