package postgres

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"ottla.dev/ottla/connect/internal/cdc"
)

// Say a stream is an hour behind, and the query for an update's large value finds a row with an unknown xmin. Usually
// the row was changed again, and that change will bring a whole record. But the xmin may be a subtransaction of the
// update itself, and then the record with the placeholder would stay the last of its key.
//
// So the task remembers the key until a later change of it arrives. The keys that remain when the stream reaches the
// query are read by an incremental snapshot. The offset names only their tables, which are repaired after a restart.

const (
	// maxIncompleteKeys bounds the remembered keys of a table. Beyond it, the whole table is repaired.
	maxIncompleteKeys = 100_000
	// maxRereadBytes bounds the keys of one incremental snapshot, because its condition is part of each offset.
	maxRereadBytes = 8 << 10
)

// incompleteRows are the rows of one table whose last records have a placeholder.
type incompleteRows struct {
	columns    []string            // quoted
	keys       map[string][]string // by incremental.Identity
	overflowed bool
	until      lsn // the stream has had all changes that the first failed query saw when it reaches this position
}

// incompleteTables holds the incompleteRows of a task.
type incompleteTables struct {
	rows   map[cdc.TableID]*incompleteRows
	stored string // the member ottla_incomplete of an offset
}

// set replaces the rows of a table, or removes the table if rows is nil.
func (n *incompleteTables) set(id cdc.TableID, rows *incompleteRows) {
	if n.rows == nil {
		n.rows = map[cdc.TableID]*incompleteRows{}
	}
	n.rows[id] = rows
	if rows == nil {
		delete(n.rows, id)
	}
	var names [][2]string
	for id := range n.rows {
		names = append(names, [2]string{id.Namespace, id.Name})
	}
	n.stored = ""
	if names != nil {
		text, _ := json.Marshal(names) // strings always encode
		n.stored = string(text)
	}
}

// restore loads the tables of an offset, whose keys are no longer known.
func (n *incompleteTables) restore(stored string) error {
	if stored == "" {
		return nil
	}
	var names [][2]string
	if err := json.Unmarshal([]byte(stored), &names); err != nil {
		return fmt.Errorf("invalid member ottla_incomplete of the offset: %w; remove it", err)
	}
	for _, name := range names {
		n.set(cdc.TableID{Namespace: name[0], Name: name[1]}, &incompleteRows{overflowed: true})
	}
	return nil
}

// forget is called for each change of a table, because its record replaces the earlier records of its row.
func (n *incompleteTables) forget(t *table, before, after *tuple) {
	rows := n.rows[t.ID]
	if rows == nil {
		return
	}
	for _, row := range []*tuple{before, after} {
		_, key := identify(row, t.identity)
		delete(rows.keys, key)
	}
	if len(rows.keys) == 0 && !rows.overflowed {
		n.set(t.ID, nil)
	}
}

// rereadLater remembers the row of an update that gets a placeholder. It returns false if no snapshot can follow: the
// configuration rules that out, or the topic is meant to keep the row after the table has lost it.
func (s *stream) rereadLater(t *table, c rowChange, until lsn) bool {
	repairs := s.emitter.Repairs
	mayRead := repairs.Automatic() && s.mirrors(t.ID) && s.SelectOverride(t.ID) == "" && !repairs.IsOutbox(t.ID)
	if !mayRead || !t.relation.primary || c.key == "" || s.Skips(cdc.Delete) {
		return false
	}
	rows := s.incomplete.rows[t.ID]
	if rows == nil {
		rows = &incompleteRows{columns: t.identityNames(), keys: map[string][]string{}, until: until}
		s.incomplete.set(t.ID, rows)
	}
	// An incremental snapshot writes to the table's own topic, and only a repair also serves those of its former names.
	if len(rows.keys) == maxIncompleteKeys || !slices.Equal(rows.columns, t.identityNames()) || repairs.HasAlias(t.ID) {
		rows.overflowed = true
		rows.keys = nil
	}
	if !rows.overflowed {
		rows.keys[c.key] = c.keyValues
	}
	return true
}

// requestRereads schedules the reading of the incomplete rows that are due. It is called between transactions.
func (s *stream) requestRereads() {
	if len(s.incomplete.rows) == 0 {
		return
	}
	for id, rows := range maps.Clone(s.incomplete.rows) {
		isReread := func(r request) bool { return r.Required && r.ID() == id }
		if q := s.position.requests; s.reached < rows.until || q != nil && slices.ContainsFunc(q.Tables, isReread) {
			continue
		}
		if !rows.overflowed {
			reread := request{Schema: id.Namespace, Table: id.Name, Filter: rows.takeCondition(), Required: true}
			next, err := s.position.requests.Add(reread)
			if rows.overflowed = err != nil; !rows.overflowed {
				s.position.requests = next
				s.incremental.chunk = nil // it has a copy of the former requests
			}
		}
		if rows.overflowed {
			s.repairLargeValues(id)
		}
		if rows.overflowed || len(rows.keys) == 0 {
			s.incomplete.set(id, nil)
		}
		s.advance(s.position)
	}
}

// takeCondition removes some of the keys, and returns the SQL condition for their rows.
func (rows *incompleteRows) takeCondition() string {
	var keys [][]string
	size := 0
	for identity, key := range rows.keys {
		keys = append(keys, key)
		delete(rows.keys, identity)
		if size += len(identity); size > maxRereadBytes {
			break
		}
	}
	return keyCondition(rows.columns, keys)
}

// repairLargeValues has the whole table read again.
func (s *stream) repairLargeValues(id cdc.TableID) {
	if _, isCaptured := s.position.topicMap.Topics[id.String()]; isCaptured {
		message := fmt.Sprintf("the last records of some rows of %s lack their unchanged large values", id)
		s.addCatalogWarning(cdc.Warning{Fault: cdc.OutdatedRows, Table: id, Message: message})
	}
}
