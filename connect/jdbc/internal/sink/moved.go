package sink

import (
	"context"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// When a row with a large value gets another key, PostgreSQL's events are a delete, and a create with a placeholder for
// the value. So the sink saves the row before the delete, and the create takes the value from there.
//
// The saved row is found by the position of the update in the source's log, and outlives the create. If the sink or
// the source repeats the events after a crash, the old key may have another row by then, whose value would be wrong.

const (
	// movedLifetime is how long the events of a changed key can be repeated with the same result.
	movedLifetime = 7 * 24 * time.Hour
	// pruneInterval is also the time that a new task has for repeated events before it deletes old entries.
	pruneInterval = time.Hour
)

// moveID returns the ID that both events of a changed key have, or "" for any other event.
func moveID(r *connect.SinkRecord, e event, from *route) string {
	if e.read || e.source == nil || (!leavesKey(r) && !slices.ContainsFunc(r.Headers, marksNewKey)) {
		return ""
	}
	position, hasPosition := e.source.Get("lsn").(int64)
	if !hasPosition {
		return ""
	}
	return digest(fmt.Sprint(from.owner, position, e.source.Get("txId")))
}

// dropWholeMoves unmarks the changed keys whose create event has all values, as most have.
func dropWholeMoves(changes []change) {
	whole := map[string]bool{}
	for i := len(changes) - 1; i >= 0; i-- {
		c := &changes[i]
		if c.move != "" && (whole[c.move] || (c.statement.Op != database.Delete && c.unavailable == nil)) {
			whole[c.move] = true
			c.move = ""
		}
	}
}

// saveMoved saves the row that a delete is about to remove. waiting has the values that are newer than the table's.
func (s *sink) saveMoved(ctx context.Context, c *change, waiting []savedCell) error {
	earlier, err := s.readEntries(ctx, kindMoved, c.shape.target, "", c.move)
	if err != nil || len(earlier) > 0 {
		return err
	}
	stored, err := s.storedCells(ctx, c.shape.table, c)
	if err != nil {
		return err
	}
	row := saveChange(c).over(waiting).over(stored)
	return s.writeEntries(ctx, kindMoved, entry{target: c.shape.target, id: c.move, content: row.String()})
}

// fillMoved gives the create event of a changed key its unavailable values, if the delete has saved all of them.
func (s *sink) fillMoved(ctx context.Context, c *change) error {
	saved, err := s.readEntries(ctx, kindMoved, c.shape.target, "", c.move)
	if err != nil || len(saved) == 0 {
		return err
	}
	old, err := parseRow(saved[c.move])
	if err != nil {
		return err
	}
	// A placeholder never stands for null, so a null means that the old row lacked the value too.
	known := slices.DeleteFunc(old.Cells, func(saved savedCell) bool {
		return saved.value() == nil || !slices.Contains(c.unavailable, saved.Column)
	})
	if len(known) < len(c.unavailable) {
		return nil
	}
	row := saveChange(c).over(known)
	row.Unchanged = ""
	c.unavailable = nil
	c.statement, c.values, err = s.restore(c.shape.table, row)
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
