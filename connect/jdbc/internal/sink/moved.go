package sink

import (
	"context"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// When an update changes a row's key from 1 to 2, PostgreSQL's change events are a delete of 1 and a create of 2 (a
// "move"). If the row has an unchanged large (TOAST) value, the create has only a placeholder for it, and the delete
// would destroy the only copy. So the sink saves the row in its own table, stateTable, before the delete, and the
// create takes the value from there.
//
// The saved row is found by the position of the update in the source's log, and is kept after the create. If the sink
// or the source repeats the events after a crash, key 1 may belong to another row by then, whose value would be wrong.

const (
	// movedLifetime is how long the events of a changed key can be repeated with the same result.
	movedLifetime = 7 * 24 * time.Hour
	// pruneInterval is the time between deletions of old saved rows. A new task also waits this long before the first
	// deletion, so that it can finish the repeated events.
	pruneInterval = time.Hour
)

// moveID returns the ID that both events of a changed key have, or "" for any other event.
func moveID(r *connect.SinkRecord, e event, from *route) string {
	// The source marks both events with a header that has the other key.
	if e.snapshot || e.source == nil || (!leavesKey(r) && !slices.ContainsFunc(r.Headers, marksNewKey)) {
		return ""
	}
	position, hasPosition := e.source.Get("lsn").(int64)
	// Only PostgreSQL's events have this field. The events of other sources are not paired.
	if !hasPosition {
		return ""
	}
	return digest(fmt.Sprint(from.owner, position, e.source.Get("txId")))
}

// dropWholeMoves clears change.moveID in both events of a changed key if the create has all values, as most creates do.
// Such changes need no saved row, and can be written in batches.
func dropWholeMoves(changes []change) {
	whole := map[string]bool{}
	// Go backward, to see each create before its delete.
	for i := len(changes) - 1; i >= 0; i-- {
		c := &changes[i]
		if c.moveID != "" && (whole[c.moveID] || (c.statement.Op != database.Delete && c.unavailable == nil)) {
			whole[c.moveID] = true
			c.moveID = ""
		}
	}
}

// saveMoved saves the row that a delete is about to remove. If a newer version of the row was waiting for a conflict to
// end (see waiting.go), waiting has its values, which take precedence over the table's.
func (s *sink) saveMoved(ctx context.Context, c *change, waiting []savedCell) error {
	earlier, err := s.readEntries(ctx, kindMoved, c.shape.target, "", c.moveID)
	// If the delete is repeated, keep the row that was saved the first time.
	if err != nil || len(earlier) > 0 {
		return err
	}
	stored, err := s.storedCells(ctx, c.shape.table, c)
	if err != nil {
		return err
	}
	// For each column, the first of these has precedence: the delete's key, the waiting row, the table's row.
	row := toSavedRow(c).over(waiting).over(stored)
	return s.writeEntries(ctx, kindMoved, entry{target: c.shape.target, id: c.moveID, content: row.String()})
}

// fillMoved gives the create event of a changed key its unavailable values, if the delete has saved all of them.
func (s *sink) fillMoved(ctx context.Context, c *change) error {
	saved, err := s.readEntries(ctx, kindMoved, c.shape.target, "", c.moveID)
	if err != nil || len(saved) == 0 {
		return err
	}
	old, err := parseRow(saved[c.moveID])
	if err != nil {
		return err
	}
	// A placeholder never stands for null, so a null means that the old row lacked the value too.
	known := slices.DeleteFunc(old.Cells, func(saved savedCell) bool {
		return saved.value() == nil || !slices.Contains(c.unavailable, saved.Column)
	})
	// The change stays as it is, and the sink warns of its missing values after the commit.
	if len(known) < len(c.unavailable) {
		return nil
	}
	row := toSavedRow(c).over(known)
	// The row is complete, so it can be written as an upsert instead of an update.
	row.Unchanged = ""
	c.unavailable = nil
	c.statement, c.values, err = s.statementFor(c.shape.table, row)
	return err
}

// pruneMoved deletes the connector's old entries from time to time.
func (s *sink) pruneMoved(ctx context.Context) error {
	if s.pruned.IsZero() {
		s.pruned = time.Now()
	}
	if !s.state.ready || time.Since(s.pruned) < pruneInterval {
		return nil
	}
	s.pruned = time.Now()
	return s.deleteEntries(ctx, kindMoved,
		fmt.Sprintf("%s AND written < %d", s.ofConnector(), s.pruned.Add(-movedLifetime).Unix()))
}

// ofConnector returns the condition for the entries that this connector has written.
func (s *sink) ofConnector() string { return "connector = " + s.conn.Literal(s.env.Connector) }
