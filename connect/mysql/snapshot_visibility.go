package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/sys/retry"
)

// This file makes snapshots wait for transactions that are in the binary log, but not yet visible to queries.
//
// The server logs a transaction before it commits it, and with semisynchronous replication it waits for a replica in
// between. The stream can therefore emit an update to v=1 while a query still returns v=0. If an incremental snapshot
// read the row then, its record would follow the update and restore the old value for good. So before each chunk, the
// stream waits until the server has committed everything that the stream has received.

const (
	// maxChunkWait is how long the stream blocks for a transaction to become visible, before it postpones the chunk.
	maxChunkWait = 250 * time.Millisecond
	// commitPoll is the interval at which the server is polled during a wait.
	commitPoll = 2 * time.Millisecond
)

// visibility lists the tables that the current transaction has changed. If the log ends the transaction with a
// rollback, its emitted rows never become visible, and stream.query marks these tables as stale.
type visibility struct {
	changed []cdc.TableID
}

func (v *visibility) noteChange(id cdc.TableID) {
	if !slices.Contains(v.changed, id) {
		v.changed = append(v.changed, id)
	}
}

// awaitVisible waits briefly until queries see all transactions that the stream has received, and then returns "". If a
// chunk of the table cannot be read yet, it returns the reason, as a suffix for the task's status.
func (s *stream) awaitVisible(ctx context.Context, id cdc.TableID) (waiting string, err error) {
	if s.awaited[id] != nil {
		return ", waiting for the stream to reach the table's current definition", nil
	}
	watch := commitWatch{ordered: s.variables["binlog_order_commits"] == "ON"}
	for range retry.Every(commitPoll).Within(maxChunkWait).Loop(ctx) {
		if visible, err := s.isVisible(&watch); visible || err != nil {
			return "", err
		}
	}
	if ctx.Err() != nil {
		return "", ctx.Err()
	}
	return ", waiting for a transaction that a semisynchronous replica has not confirmed", nil
}

// isVisible reports whether the server has committed all transactions that the stream has received.
func (s *stream) isVisible(watch *commitWatch) (bool, error) {
	c := s.chunks.conn
	if s.mariaDB {
		committed, err := c.mariaDBCommitted()
		order, _ := committed.compare(s.position)
		// If the position is still from another server, the stream has not received a transaction from this server.
		return order >= 0 || s.position.serverUUID != s.variables["server_uuid"], err
	}

	// Without GTIDs, MySQL shows only how many transactions are committing.
	if s.done == nil || s.variables["gtid_mode"] != "ON" {
		committing, err := c.committing()
		return err == nil && watch.observe(committing), err
	}

	// A GTID enters gtid_executed when its transaction commits.
	text, err := c.value("SELECT @@global.gtid_executed")
	if err != nil {
		return false, err
	}
	executed, err := parseGTIDs(text)
	if err != nil {
		return false, err
	}
	// The server need not have the transactions of sources that the gtid.source filters exclude.
	for id, seen := range s.done.intervals {
		if !s.sources.Match(id.String()) {
			executed.intervals[id] = seen
		}
	}
	return executed.Contain(s.done), nil
}

// awaitCommits waits until MySQL has committed the transactions that it has logged so far. An initial snapshot without
// a lock needs that: its stream starts after these transactions, so they would be lost if the snapshot did not see
// them.
func (t *task) awaitCommits(ctx context.Context, c *conn) error {
	t.report(connect.Progress{Activity: "waiting for the transactions that are committing"})
	watch := commitWatch{ordered: t.variables["binlog_order_commits"] == "ON"}
	for attempt := range retry.Every(commitPoll).Within(t.cfg.Millis("snapshot.lock.timeout.ms")).Loop(ctx) {
		committing, err := c.committing()
		if err != nil || watch.observe(committing) {
			return err
		}
		if attempt.IsLast() {
			return errors.New(
				"cannot start the snapshot, because logged transactions are not committed yet, as while " +
					"they wait for a semisynchronous replica; raise snapshot.lock.timeout.ms, or set gtid_mode=ON")
		}
	}
	return ctx.Err()
}

// commitWatch determines, without GTIDs, when MySQL has committed all transactions that it had logged at the first
// observation. The server shows only how many transactions are logged but not committed, and on a busy server that
// count never reaches zero. But they commit in the order of the log, so every decrease is due to the oldest. With the
// counts 2, 9, 8, 7, the first two transactions have committed by the last observation.
type commitWatch struct {
	ordered bool // binlog_order_commits; without it, only a count of zero is proof
	started bool
	last    int // the previous count
	left    int // an upper bound on the awaited transactions that are still uncommitted
}

// observe takes the current count, and reports whether the awaited transactions have all committed.
func (w *commitWatch) observe(committing int) bool {
	switch {
	case !w.started, !w.ordered:
		w.left = committing
	case committing < w.last:
		w.left -= w.last - committing
	}
	w.started = true
	w.last = committing
	return w.left <= 0
}

// committing returns the number of transactions that have been logged and not committed. Each of them owns a
// GTID or counts as anonymous.
func (c *conn) committing() (int, error) {
	const name = "Ongoing_anonymous_transaction_count"
	status, err := c.queryMap("SHOW GLOBAL STATUS LIKE '" + name + "'")
	if err != nil {
		return 0, err
	}
	anonymous, err := strconv.Atoi(status[name])
	if err != nil {
		return 0, fmt.Errorf("the server has no valid status variable %s; set gtid_mode=ON", name)
	}
	owned, err := c.value("SELECT @@global.gtid_owned")
	return anonymous + strings.Count(owned, "#"), err // each GTID is followed by # and its thread
}
