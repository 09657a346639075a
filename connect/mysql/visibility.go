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

const (
	// maxChunkWait is how long the stream stands still for a transaction to become visible.
	maxChunkWait = 250 * time.Millisecond
	// commitPoll is the time between two checks of that.
	commitPoll = 2 * time.Millisecond
)

// visibility tracks the transactions that the stream has had, but that queries may not see. A chunk without
// them would follow their records with older values.
//
// The server logs a transaction before it commits it, and a semisynchronous one waits in between.
type visibility struct {
	changed []cdc.TableID // by the current transaction
}

func (v *visibility) noteChange(id cdc.TableID) {
	if !slices.Contains(v.changed, id) {
		v.changed = append(v.changed, id)
	}
}

// awaitVisible returns "" once queries of a table see all that the stream has had. Otherwise it returns what
// they wait for, as the end of the task's activity.
func (s *stream) awaitVisible(ctx context.Context, id cdc.TableID) (waiting string, err error) {
	if s.awaited[id] != nil {
		return ", waiting for the stream to reach the table's current definition", nil
	}
	watch := commitWatch{ordered: s.variables["binlog_order_commits"] == "ON"}
	for start := time.Now(); time.Since(start) < maxChunkWait; {
		if visible, err := s.isVisible(&watch); visible || err != nil {
			return "", err
		}
		if err := retry.Sleep(ctx, commitPoll); err != nil {
			return "", err
		}
	}
	return ", waiting for a transaction that a semisynchronous replica has not confirmed", nil
}

// isVisible reports whether the server has committed the transactions that the stream has had.
func (s *stream) isVisible(watch *commitWatch) (bool, error) {
	c := s.chunks.conn
	if s.mariaDB {
		committed, err := c.mariaDBCommitted()
		order, _ := committed.compare(s.position)
		// With another server's position, the stream has had no transaction of this one.
		return order >= 0 || s.position.serverUUID != s.variables["server_uuid"], err
	}
	if s.done == nil || s.variables["gtid_mode"] != "ON" {
		committing, err := c.committing()
		return err == nil && watch.observe(committing), err
	}
	text, err := c.value("SELECT @@global.gtid_executed")
	if err != nil {
		return false, err
	}
	executed, err := parseGTIDs(text)
	if err != nil {
		return false, err
	}
	for id, seen := range s.done.intervals { // the server need not have those that are not captured
		if !s.sources.Match(id.String()) {
			executed.intervals[id] = seen
		}
	}
	return executed.Contain(s.done), nil
}

// awaitCommits waits until MySQL has committed the transactions that it has logged. The end of the binary log follows
// them, so a snapshot that did not see them would lose them.
func (t *task) awaitCommits(ctx context.Context, c *conn) error {
	t.report(connect.Progress{Activity: "waiting for the transactions that are committing"})
	watch := commitWatch{ordered: t.variables["binlog_order_commits"] == "ON"}
	deadline := time.Now().Add(t.cfg.Millis("snapshot.lock.timeout.ms"))
	for {
		committing, err := c.committing()
		if err != nil || watch.observe(committing) {
			return err
		}
		if time.Now().After(deadline) {
			return errors.New(
				"cannot start the snapshot, because logged transactions are not committed yet, as while " +
					"they wait for a semisynchronous replica; raise snapshot.lock.timeout.ms, or set gtid_mode=ON",
			)
		}
		if err := retry.Sleep(ctx, commitPoll); err != nil {
			return err
		}
	}
}

// commitWatch finds out, without GTIDs, when MySQL has committed all transactions that it had logged at one
// moment. The server shows only how many are between the log and their commit, and a busy one always has some.
// But they leave in the order of the log, so each decrease of that number is due to the oldest.
type commitWatch struct {
	ordered bool // binlog_order_commits
	started bool
	last    int // the previous number
	left    int // at most this many of the first ones have not been committed
}

// observe takes the current number, and reports whether the first transactions have been committed.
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
	return anonymous + strings.Count(owned, "#"), err // each is followed by # and its thread
}
