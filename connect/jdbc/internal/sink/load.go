package sink

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// The rows of a first snapshot are new to their table, and a bulk load (COPY in PostgreSQL, plain inserts elsewhere) is
// cheaper than upserts; COPY is several times as fast. The sink cannot know that the rows are new, since a snapshot can
// be repeated. So it tries the load within a savepoint, and falls back to upserts if the database reports an error such
// as a duplicate key.

const (
	// minLoadRows is the number of rows from which a load saves more than its round trips cost.
	minLoadRows = 100
	// maxLoadPause limits the batches that use upserts after a failed load.
	maxLoadPause = 64
)

// A loadPause is the number of batches for which a table does not try another load after a failure. It doubles with
// each failure, because a second snapshot has only duplicates, whereas the duplicates after a restart soon end.
type loadPause struct{ length, left int }

// loadStatement returns the insert that has the effect of a shape's statement on new keys, or nil if there is none.
// A shape maps the fields of records with the same schemas to a table. With batch.size=1, the user has asked for one
// row per statement, so there is no load either.
func (s *sink) loadStatement(sh *shape, op database.Op) *statement {
	// A load runs ahead of the other tables' changes, which is not safe if triggers or foreign keys connect the tables.
	if (op != database.Upsert && op != database.Insert) || sh.table.View || s.isRelated(sh.table) || s.batchSize == 1 {
		return nil
	}
	fields := slices.Clone(sh.fields)
	for i := range fields {
		// An insert needs no guard against keys that the collation considers equal, because the unique index rejects
		// them.
		fields[i].exact = ""
	}
	return s.statement(database.Insert, sh.table, fields, sh.keys, false)
}

// load writes the snapshot rows with which the changes of each table start, and returns the other changes.
func (s *sink) load(ctx context.Context, changes []change) (rest []change, _ error) {
	if !slices.ContainsFunc(changes, func(c change) bool { return c.loadable }) {
		return changes, nil
	}
	passed := map[database.TableID]bool{} // the tables with a change in rest, which no later change may overtake
	for len(changes) > 0 {
		// Take the next run of changes with the same statement.
		first := &changes[0]
		n := 1
		for n < len(changes) && changes[n].statement == first.statement && changes[n].loadable == first.loadable {
			n++
		}
		loaded := false
		if first.loadable && n >= minLoadRows && !passed[first.statement.Table] {
			var err error
			if loaded, err = s.tryLoad(ctx, changes[:n]); err != nil {
				return nil, err
			}
		}
		if !loaded {
			passed[first.statement.Table] = true
			rest = append(rest, changes[:n]...)
		}
		changes = changes[n:]
	}
	return rest, nil
}

// tryLoad loads changes that share one statement. It writes all of them or none, and reports which.
func (s *sink) tryLoad(ctx context.Context, changes []change) (loaded bool, _ error) {
	batch := database.Batch{Statement: &changes[0].shape.load.Statement, Rows: make([][]any, len(changes))}
	pause := s.loadPauses[batch.Table]
	if pause.left > 0 {
		pause.left--
		s.loadPauses[batch.Table] = pause
		return false, nil
	}
	for i := range changes {
		batch.Rows[i] = changes[i].values
	}
	// cause is a failure that try has undone with its savepoint, and err a failure of the whole transaction. cause is
	// not reported, because the normal write meets it again if it is more than a duplicate key.
	cause, err := s.try(ctx, func() error { return s.conn.Load(ctx, batch) })
	if err != nil {
		return false, fmt.Errorf("table %v: %w", batch.Table, err)
	}
	if cause == nil {
		delete(s.loadPauses, batch.Table)
		return true, nil
	}
	if s.loadPauses == nil {
		s.loadPauses = map[database.TableID]loadPause{}
	}
	length := min(2*pause.length+1, maxLoadPause)
	s.loadPauses[batch.Table] = loadPause{length: length, left: length}
	return false, nil
}
