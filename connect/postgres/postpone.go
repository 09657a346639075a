package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// This file keeps the snapshot of an added table from holding up the changes of all others. Such a snapshot needs a
// temporary slot, which the server creates only if it has room, and after its open transactions have ended.

// firstSlotWait is how long the stream at first waits for open transactions.
const firstSlotWait = 5 * time.Second

// errPostponed means that a snapshot has not started, and that the stream continues.
var errPostponed = errors.New("the snapshot is postponed")

// postponement is what a task remembers of a snapshot that an open transaction has held up.
type postponement struct {
	oldestXID int64         // the next attempt is due when this transaction has ended; 0 if nothing is postponed
	waited    time.Duration // the next attempt waits longer, or a server that always has long ones would allow none
}

// createSlotOrPostpone creates a temporary slot, or returns errPostponed if that takes long.
func (s *snapshot) createSlotOrPostpone(ctx context.Context) (createdSlot, error) {
	// The ID is read first, because after the wait no transaction may be left whose end would advance it.
	attempt := postponement{waited: max(firstSlotWait, 2*s.postponed.waited)}
	if err := s.conn.QueryRow(ctx, "SELECT "+oldestXID).Scan(&attempt.oldestXID); err != nil {
		return createdSlot{}, fmt.Errorf("cannot start the snapshot: %w", err)
	}
	if limit := s.cfg.Millis(queryTimeout); limit > 0 { // that limit would fail the task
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

// snapshotObstacle returns what a snapshot would have to wait for, with the remedy, or "".
func (t *task) snapshotObstacle(srv *server) string {
	switch {
	case srv.slots >= srv.maxSlots:
		return "a free replication slot; drop an unused slot, or raise max_replication_slots and restart the server"
	case srv.oldestXID <= t.postponed.oldestXID:
		return "the end of a long transaction; find it in pg_stat_activity or pg_prepared_xacts, and end it"
	}
	return ""
}
