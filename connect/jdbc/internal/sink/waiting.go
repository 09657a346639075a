package sink

import (
	"context"
	"fmt"
	"time"

	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// User 1 signs up and is deleted, and user 2 takes the email address. If these events are repeated after a crash, the
// insert of user 1 conflicts with user 2 in the unique index. Failing would block the topic for good, because the event
// that resolves the conflict comes later. The same happens in a compacted topic, and in a second snapshot.
//
// So a row that conflicts waits in the sink's own table, stateTable, while the sink continues. A later change of its
// key replaces it, and otherwise waiting_retry.go writes it when the conflict has ended. The sink never removes the
// other row, which may be an application's, or may conflict only in an index that the source lacks.

// maxWaiting limits the waiting rows of a table. A further conflict is a bad record.
const maxWaiting = 10_000

// waitingRows is what a task knows about the rows that wait.
type waitingRows struct {
	// keys has the digests of the rows' keys, by target table. Each transaction of a Put reads them again, because
	// another task may have had the partition.
	keys     map[string]map[string]bool
	pending  bool      // some rows may be waiting
	due      time.Time // of the next retry
	warnings []string
}

func (w *waitingRows) add(target, id string) {
	if w.keys[target] == nil {
		w.keys[target] = map[string]bool{}
	}
	w.keys[target][id] = true
	w.pending = true
}

// affectedBy reports whether a change replaces or removes a waiting row.
func (w *waitingRows) affectedBy(c *change) bool {
	keys := w.keys[c.shape.target]
	return len(keys) > 0 && (c.statement.Op == database.Truncate || keys[digest(c.key)])
}

// loadWaiting reads which rows wait for the tables of the changes.
func (s *sink) loadWaiting(ctx context.Context, changes []change) error {
	s.waiting.keys = map[string]map[string]bool{}
	if !s.state.ready || s.op != database.Upsert {
		return nil
	}
	var scopes []string
	seen := map[string]bool{}
	for i := range changes {
		// Consecutive changes mostly have the same shape (schemas and table), which saves the lookup.
		if sh := changes[i].shape; (i == 0 || sh != changes[i-1].shape) && !seen[sh.target] {
			seen[sh.target] = true
			scopes = append(scopes, digest(sh.target))
		}
	}
	return s.queryState(ctx, "target, id", kindWaiting, among("scope", scopes...), s.waiting.add)
}

// needsState reports whether any change depends on stateTable, and so must be written by itself after a call of
// applyState.
func (s *sink) needsState(changes []change) bool {
	for i := range changes {
		// moveID is a digest that pairs the delete and the create of a changed primary key. It is set if the create may
		// lack large values, which the delete then saves for it in stateTable.
		if c := &changes[i]; c.moveID != "" || s.waiting.affectedBy(c) {
			return true
		}
	}
	return false
}

// applyState gives a change the values that only stateTable has, and deletes the waiting rows that the change replaces.
func (s *sink) applyState(ctx context.Context, c *change) error {
	if !s.state.ready {
		return nil
	}
	waiting, err := s.takeWaiting(ctx, c)
	switch {
	case err != nil:
		return err
	case c.moveID != "" && c.statement.Op == database.Delete:
		// Save the row under moveID before it is deleted. The create takes the values from there, in the next case.
		return s.saveMoved(ctx, c, waiting.Cells)
	case c.moveID != "":
		err = s.fillMoved(ctx, c)
	}
	if err != nil || waiting.Cells == nil || c.statement.Op == database.Delete {
		return err
	}

	// The waiting row is newer than the table's row, so it supplies the columns that this change leaves out.
	row := toSavedRow(c).over(waiting.Cells)
	// Unchanged names a column whose value is unknown, which restricts a row to an update. If the waiting row had all
	// values, the merged row has them too. It must then be an upsert, because the table may not have the key yet.
	if waiting.Unchanged == "" {
		row.Unchanged = ""
	}
	c.statement, c.values, err = s.statementFor(c.shape.table, row)
	return err
}

// takeWaiting deletes and returns the waiting row of a change's key. For a truncation, it deletes all waiting rows of
// the table.
func (s *sink) takeWaiting(ctx context.Context, c *change) (savedRow, error) {
	target := c.shape.target
	if !s.waiting.affectedBy(c) {
		return savedRow{}, nil
	}
	if c.statement.Op == database.Truncate {
		return savedRow{}, s.deleteEntries(ctx, kindWaiting, among("scope", digest(target)))
	}
	id := digest(c.key)
	// The lock keeps another task's retry from writing the row after this change.
	found, err := s.readEntries(ctx, kindWaiting, target, s.forUpdate(), id)
	if err != nil || len(found) == 0 {
		return savedRow{}, err
	}
	// Writing an entry without content deletes it.
	if err := s.writeEntries(ctx, kindWaiting, entry{target: target, id: id}); err != nil {
		return savedRow{}, err
	}
	return parseRow(found[id])
}

// mayWait reports whether a conflicting change may wait instead of being rejected. That makes sense only in a copy of a
// table, where later records resolve conflicts. Unless the table is declared a replica, a user who has a dead-letter
// topic expects the conflicts there.
func (s *sink) mayWait(c *change) bool {
	// hasSource recognizes the records of change capture. A repair makes up its records, which name no source, so in
	// Debezium's sink they are assumed to be captured rows.
	isCaptured := c.route.hasSource() || (s.debezium && s.isRepair())
	return s.op == database.Upsert && s.keyMode != keyKafka &&
		(c.statement.Op == database.Upsert || c.statement.Op == database.Update) &&
		(s.replica || (isCaptured && !badrecord.HasDeadLetters(s.env.Config)))
}

// isRepair reports whether the sink writes for `ottla connect verify --repair`.
func (s *sink) isRepair() bool {
	_, is := s.task.(*repairer)
	return is
}

// storeWaiting makes a row wait, or rejects it if it cannot.
func (s *sink) storeWaiting(ctx context.Context, c *change, conflict error) error {
	target := c.shape.target
	switch {
	// The database user may not create or write stateTable.
	case !s.state.ready:
		return s.reject(ctx, c.record,
			fmt.Errorf("%w; for the row to wait until later records resolve the conflict, %s",
				conflict, s.stateRemedy()))
	// A row that replaces the waiting row of its key does not add to the count.
	case len(s.waiting.keys[target]) >= maxWaiting && !s.waiting.affectedBy(c):
		return s.reject(ctx, c.record, fmt.Errorf("%w; %d rows already wait for such conflicts to end; "+
			"drop the index or constraint, at least until the sink has caught up", conflict, maxWaiting))
	}
	id := digest(c.key)
	s.waiting.add(target, id)
	return s.writeEntries(ctx, kindWaiting, entry{target: target, id: id, content: toSavedRow(c).String()})
}
