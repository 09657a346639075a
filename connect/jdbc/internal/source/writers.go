package source

import (
	"context"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// This file finds out whether an open transaction can still add a row before the oldest row of a window. It needs no
// right but SELECT:
//
//   - PostgreSQL shows every user the locks of all transactions. Once the transactions that were writing a table at
//     some time have ended, the rows that the table had at that time are final.
//   - MySQL shows the uncommitted rows themselves, to a second connection with READ UNCOMMITTED.
//   - SQLite has one writer at a time.

// bystanderPatience is how long a row waits for the transactions that have not touched its table. PostgreSQL's now()
// is the start of the transaction, so any of them could write an earlier timestamp, but most never do.
const bystanderPatience = 5 * time.Minute

// openTransactionsSQL lists the other transactions of the database, and whether each writes a table that this
// transaction has read or uses that table's sequence. Lower OIDs than 16384 are those of the system's catalogs.
const openTransactionsSQL = `WITH locks AS (SELECT * FROM pg_catalog.pg_locks),
	tables AS (SELECT relation FROM locks WHERE pid = pg_backend_pid() AND relation >= 16384),
	watched AS (SELECT relation FROM tables UNION SELECT objid FROM pg_catalog.pg_depend
		WHERE classid = 'pg_catalog.pg_class'::regclass AND refclassid = classid AND deptype IN ('a', 'i')
		AND refobjid IN (SELECT relation FROM tables))
	SELECT CASE WHEN l.pid IS NULL THEN '' ELSE l.virtualtransaction END,
		bool_or(l.mode = 'RowExclusiveLock' AND l.relation IN (SELECT relation FROM watched)
			AND l.database = (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database()))
	FROM locks l LEFT JOIN pg_catalog.pg_stat_activity a ON a.pid = l.pid
	WHERE l.locktype <> 'advisory' AND (l.pid IS NULL OR
		l.pid <> pg_backend_pid() AND a.datname = current_database() AND a.usesysid IS NOT NULL)
	GROUP BY 1`

// prepared stands for all prepared transactions in the result of openTransactionsSQL.
const prepared = ""

// A horizon follows the mark up to which a set of PostgreSQL's transactions cannot add rows.
type horizon struct {
	final    mark
	hasFinal bool
	// next becomes final when the transactions in awaited have ended.
	next    mark
	awaited []string
}

// update takes the table's latest row, and the transactions that were open after that row was read.
func (h *horizon) update(latest mark, open []string) {
	// A transaction gets another name when it is prepared, so any prepared transaction may be an awaited one.
	isAwaited := func(name string) bool { return name == prepared || slices.Contains(h.awaited, name) }
	switch {
	case len(open) == 0:
		*h = horizon{final: latest, hasFinal: true}
	case len(h.awaited) == 0:
		h.next = latest
		h.awaited = open
	case !slices.ContainsFunc(open, isAwaited):
		*h = horizon{final: h.next, hasFinal: true, next: latest, awaited: open}
	}
}

func (h *horizon) covers(m mark) bool { return h.hasFinal && m.compare(h.final) <= 0 }

// watchWriters updates the horizons of a PostgreSQL table, and reports whether the table may have rows after its cursor.
func (p *poller) watchWriters(ctx context.Context, t *table, end time.Time) (hasNew bool, _ error) {
	newest, err := t.selectGroups(ctx, p.conn, t.after(t.cursor, end), true, 1)
	if err != nil || len(newest) == 0 && t.window.rows <= keptIdleRows {
		return false, err
	}
	latest := t.cursor.mark()
	if len(newest) > 0 {
		latest = newest[0].mark
	}
	var all, writers []string
	err = p.conn.Query(ctx, openTransactionsSQL, nil, func(values []any) error {
		all = append(all, database.Text(values[0]))
		if database.Text(values[1]) == "t" {
			writers = append(writers, database.Text(values[0]))
		}
		return nil
	})
	if database.IsTransient(err) {
		return false, err
	}
	t.noteBlindness(err)
	t.writers.update(latest, writers)
	t.bystanders.update(latest, all)

	// With REPEATABLE READ, this transaction would not see the rows of the transactions that have just ended.
	if err := p.conn.Exec(ctx, "ROLLBACK"); err != nil {
		return false, err
	}
	if err := p.begin(ctx); err != nil {
		return false, err
	}
	return len(newest) > 0, t.describe(ctx, p.conn)
}

// noteBlindness takes the result of a search for open transactions. After an error, the source acts as if there were
// none, because the server may only speak the database's protocol, or allow the user a single connection.
func (t *table) noteBlindness(err error) {
	t.blindness = ""
	if err != nil {
		t.blindness = fmt.Sprintf("cannot find the open transactions of %s, so a row is missed if it commits after "+
			"%d later rows: %v", t.label(), keptRows, err)
	}
}

// The number of groups that one query for uncommitted rows returns grows between these limits, because the query may
// have to sort the whole table.
const (
	firstPage = 2 * maxWindowRows
	lastPage  = 1 << 20
)

// An uncommittedPage has the groups of a MySQL table after the floor of its window, with the uncommitted rows.
type uncommittedPage struct {
	groups []group
	upTo   mark // the page lacks no group up to it
	size   int  // the limit of its query; 0 before the first query of a poll
	failed bool // the query has met an outage or a lock, so the table waits for the next poll
}

// isFinal reports whether no row can appear any more between the floor of a table's window and its oldest group.
func (p *poller) isFinal(ctx context.Context, t *table) bool {
	oldest := t.window.passed[0]
	switch t.target.Dialect {
	case database.SQLite:
		return true
	case database.Postgres:
		isOld := !t.timestamped || oldest.micros < t.now.Add(-bystanderPatience).UnixMicro()
		return t.writers.covers(oldest.mark) && (isOld || t.bystanders.covers(oldest.mark))
	}
	page := &t.uncommitted
	if !page.failed && (page.size == 0 || oldest.compare(page.upTo) > 0) {
		p.readUncommitted(ctx, t)
	}
	// dropGapless drops groups without this check.
	floor := t.window.floor
	for len(page.groups) > 0 && floor.hasID && page.groups[0].compare(floor.mark()) <= 0 {
		page.groups = page.groups[1:]
	}
	if page.failed || len(page.groups) == 0 {
		return !page.failed
	}
	first := page.groups[0]
	if first.mark != oldest.mark || t.exceeds(first, oldest) {
		return first.compare(oldest.mark) > 0
	}
	page.groups = page.groups[1:]
	return true
}

// readUncommitted reads the next page of a MySQL table.
func (p *poller) readUncommitted(ctx context.Context, t *table) {
	page := &t.uncommitted
	page.size = min(max(firstPage, 2*page.size), lastPage)
	page.upTo = t.window.passed[len(t.window.passed)-1].mark
	page.groups = nil
	err := p.beginOn(ctx, &p.second, "READ UNCOMMITTED")
	if err == nil {
		// An ALTER TABLE that waits for the poll would block this query, for which the poll waits.
		err = p.second.Exec(ctx, "SET SESSION lock_wait_timeout = 1")
	}
	if err == nil {
		page.groups, err = t.selectGroups(ctx, p.second, t.after(t.window.floor, time.Time{}), false, page.size)
	}
	if err == nil {
		err = p.second.Exec(ctx, "COMMIT")
	}
	if len(page.groups) == page.size {
		page.upTo = page.groups[page.size-1].mark
	}
	if err != nil {
		closeConn(&p.second)
	}
	if page.failed = database.IsTransient(err) || ctx.Err() != nil; page.failed {
		p.env.Log.Warn("cannot look for uncommitted rows; the next poll tries again", "table", t.label(), "error", err)
		return
	}
	t.noteBlindness(err)
}
