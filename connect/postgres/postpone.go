package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// When a table is added, the task interrupts the stream to take a snapshot of it. That snapshot needs a temporary
// replication slot, and creating a slot waits for the server's open write transactions. A batch job that runs for an
// hour would thus stop the capture of all tables for an hour.
//
// So the task waits only briefly, goes back to streaming with a warning, and tries again once the oldest transaction
// has ended. It also postpones the snapshot while the server has no free slot.

// firstSlotWait is how long the stream at first waits for open transactions.
const firstSlotWait = 5 * time.Second

// errPostponed means that a snapshot has not started, and that the stream continues.
var errPostponed = errors.New("the snapshot is postponed")

// postponement records the last attempt that timed out.
type postponement struct {
	oldestXID int64 // the next attempt is due when this transaction has ended; 0 if nothing is postponed
	// waited is the attempt's timeout. It doubles with each attempt, so that the snapshot eventually starts even on a
	// server that always has long transactions.
	waited time.Duration
}

// createSlotOrPostpone creates a temporary slot, or returns errPostponed if that takes long.
func (s *snapshot) createSlotOrPostpone(ctx context.Context) (createdSlot, error) {
	// Read the oldest transaction ID before the wait. If the transaction ended just after the timeout, a later query
	// could return an ID that an idle server never passes, and no retry would become due.
	attempt := postponement{waited: max(firstSlotWait, 2*s.postponed.waited)}
	if err := s.conn.QueryRow(ctx, "SELECT "+oldestXID).Scan(&attempt.oldestXID); err != nil {
		return createdSlot{}, fmt.Errorf("cannot start the snapshot: %w", err)
	}
	if limit := s.cfg.Millis(queryTimeout); limit > 0 { // stay below the connection's timeout, which fails the task
		attempt.waited = min(attempt.waited, limit/2)
	}

	slot, err := s.createSlot(ctx, true, attempt.waited)
	if sqlState(err) == lockNotAvailable {
		s.postponed = attempt
		s.reviewSoon() // the review adds the warning
		return slot, errPostponed
	}
	s.postponed = postponement{}
	return slot, err
}

// snapshotObstacle describes why a snapshot cannot start yet and how to fix that. It returns "" if it can start.
func (t *task) snapshotObstacle(srv *server) string {
	switch {
	case srv.slots >= srv.maxSlots:
		return "a free replication slot; " + srv.hosting.freeSlot()
	case srv.oldestXID <= t.postponed.oldestXID:
		return "the end of a long transaction; find it in pg_stat_activity or pg_prepared_xacts, and end it"
	}
	return ""
}
