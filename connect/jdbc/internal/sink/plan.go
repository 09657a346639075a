package sink

import (
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// A statement for many rows is much faster than a statement per row, but has only one operation. The changes "upsert 1,
// delete 2, upsert 3, delete 4" take four statements in their order, and two when they are regrouped. plan does that
// regrouping, while it keeps the order of the changes of each key.

// A change is a record, converted to one row of a statement.
type change struct {
	record    *connect.SinkRecord
	shape     *shape
	statement *statement
	values    []any
	key       string // the key's values; empty if there is no key
	// movable means that the change may be reordered relative to other keys. It affects only the row with its key, and
	// any key that the database considers equal differs from that key at most in case.
	movable  bool
	loadable bool // the change is a whole row of a snapshot, and can be part of a bulk load

	route       *route   // nil for a tombstone that is the task's first record of its topic
	unavailable []string // the columns for which the record has only a placeholder
	moveID      string   // pairs the delete and the create of a changed key; see moveID
	creates     bool     // the record is a change event of a new row
	snapshot    bool     // the record is from a snapshot
	truncates   bool     // the change is one of the deletes that replace a truncation
}

// A statement is an interned database.Statement: equal statements have the same address.
type statement struct {
	database.Statement
	mustExist bool // an upsert that had to become an update
}

// plan groups changes into batches of at most limit rows, and returns each batch's statement.
//
// Change capture mixes inserts, updates and deletes, so batches of consecutive changes would be
// short. With reorder, a movable change therefore joins the earliest batch of its statement that
// follows the previous change of its key. Any other change keeps its place, and no later change of
// its table passes it.
func plan(changes []change, limit int, reorder bool) (batches []database.Batch, statements []*statement) {
	type tableState struct {
		floor int            // no change may join an earlier batch
		last  map[string]int // the batch with the latest change of each key
	}
	tables := map[database.TableID]*tableState{}
	// open has, for each statement, the ascending indexes of its batches that are not full.
	open := map[*statement][]int{}
	for _, c := range changes {
		t := tables[c.statement.Table]
		if t == nil {
			t = &tableState{last: map[string]int{}}
			tables[c.statement.Table] = t
		}
		// The database's collation may ignore case, so "a" and "A" keep their order too.
		key := strings.ToLower(c.key)
		earliest := t.floor
		if previous, ok := t.last[key]; ok && key != "" {
			// One statement cannot change a row twice, but it can delete or insert a key twice.
			earliest = max(earliest, previous)
			if c.statement.Op == database.Upsert || c.statement.Op == database.Update {
				earliest = max(earliest, previous+1)
			}
		}
		movable := c.movable && reorder && limit > 1
		// A change that keeps its place can only join the last batch, or start a new batch.
		if !movable {
			earliest = max(earliest, len(batches)-1)
		}

		// Join the first open batch from earliest on, or start a new batch.
		candidates := open[c.statement]
		i, _ := slices.BinarySearch(candidates, earliest)
		if i == len(candidates) {
			candidates = append(candidates, len(batches))
			batches = append(batches, database.Batch{Statement: &c.statement.Statement})
			statements = append(statements, c.statement)
			open[c.statement] = candidates
		}
		index := candidates[i]
		if batches[index].Rows = append(batches[index].Rows, c.values); len(batches[index].Rows) == limit {
			open[c.statement] = slices.Delete(candidates, i, i+1)
		}
		t.last[key] = index
		if !movable {
			t.floor = index
		}
	}
	return batches, statements
}

// reduce drops each change that the next change of its key replaces entirely.
func reduce(changes []change) []change {
	type rowID struct {
		table database.TableID
		key   string
	}
	next := map[rowID]*statement{}
	kept := make([]change, 0, len(changes))
	for _, c := range slices.Backward(changes) {
		id := rowID{c.statement.Table, c.key}
		// A later change with another statement may write fewer columns, so only the same statement or a delete
		// replaces this change.
		if later := next[id]; c.key == "" || later == nil || later != c.statement && later.Op != database.Delete {
			next[id] = c.statement
			kept = append(kept, c)
		}
	}
	slices.Reverse(kept)
	return kept
}
