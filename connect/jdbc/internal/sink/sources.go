package sink

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"ottla.dev/ottla/connect/jdbc/internal/database"
	rowchange "ottla.dev/ottla/internal/data/change"
)

// The tables "docs" of two databases can go to one target table, even through two connectors that know nothing of each
// other. A truncation of either would then delete the rows of both. So the sink records the source tables of each
// target in an entry of its own table, stateTable. As soon as there is a second source, owners.go tracks which source
// owns each row.
//
// Each transaction locks the entries of its targets: shared while a target has one known source, so that tasks write in
// parallel, and otherwise exclusively. A new source therefore waits for the running transactions, and sees all rows
// that were written without an owner.

// sources is the content of an entry of kindSources.
type sources struct {
	rowchange.Writers
	// Preloaded means that the table had rows before its first known source.
	Preloaded bool `json:"preloaded,omitempty"`
}

// hasOnly reports whether the changes are all from the target's single source.
func (t *sources) hasOnly(changes []*change) bool {
	return t != nil && len(t.Tables) > 0 &&
		!slices.ContainsFunc(changes, func(c *change) bool { return t.HasOthers(c.route.source.TableID()) })
}

// isShared reports whether the table of a change has other sources too.
func (s *sink) isShared(c *change) bool {
	t := s.sources[c.shape.target]
	return t != nil && c.route.hasSource() && t.HasOthers(c.route.source.TableID())
}

// firstOfEachSource returns the first change of each source, grouped by scope, the digest of the target's name.
func firstOfEachSource(changes []change) map[string][]*change {
	first := map[string][]*change{}
	seen := map[[2]string]bool{}
	for i := range changes {
		c := &changes[i]
		// Only records from change capture have a source. Consecutive changes mostly share their source (route) and
		// their table (shape), which saves the lookup.
		if !c.route.hasSource() || (i > 0 && c.route == changes[i-1].route && c.shape == changes[i-1].shape) {
			continue
		}
		if pair := [2]string{c.shape.target, c.route.owner}; !seen[pair] {
			seen[pair] = true
			scope := digest(c.shape.target)
			first[scope] = append(first[scope], c)
		}
	}
	return first
}

// lockSources locks the entries of the targets in writing, the result of firstOfEachSource, and registers new sources.
// It reports whether any target has several sources.
func (s *sink) lockSources(ctx context.Context, writing map[string][]*change) (anyShared bool, _ error) {
	if s.sources == nil {
		s.sources = map[string]*sources{}
	}

	// First take shared locks where the cached entry has only this source. The read may reveal another source, so
	// isSettled is evaluated again below.
	isSettled := func(scope string) bool { return s.sources[writing[scope][0].shape.target].hasOnly(writing[scope]) }
	scopes := slices.Sorted(maps.Keys(writing))
	settled := slices.DeleteFunc(slices.Clone(scopes), func(scope string) bool { return !isSettled(scope) })
	// The three clauses are for PostgreSQL, MySQL and SQLite, which has no row locks.
	if err := s.readSources(ctx, writing, settled, s.pick(" FOR SHARE", " LOCK IN SHARE MODE", "")); err != nil {
		return false, err
	}
	// Lock the other entries exclusively. All locks must precede the first plain read, which in MySQL fixes the
	// snapshot that the transaction sees.
	scopes = slices.DeleteFunc(scopes, isSettled)
	if err := s.ensureSources(ctx, scopes); err != nil {
		return false, err
	}
	if err := s.readSources(ctx, writing, scopes, s.forUpdate()); err != nil {
		return false, err
	}
	for _, scope := range scopes {
		if err := s.addSources(ctx, writing[scope]); err != nil {
			return false, topicError(writing[scope][0].record, err)
		}
		anyShared = anyShared || !isSettled(scope)
	}
	return anyShared, nil
}

// readSources reads and locks entries. Without stateTable, a task knows only the sources that it has seen.
func (s *sink) readSources(ctx context.Context, writing map[string][]*change, scopes []string, lock string) error {
	if !s.state.ready || len(scopes) == 0 {
		return nil
	}
	contents := map[string]string{}
	// ORDER BY makes all tasks lock these rows in the same order.
	rest := among("scope", scopes...) + " AND id = '' ORDER BY scope" + lock
	err := s.queryState(ctx, "scope, content", kindSources, rest, func(scope, text string) { contents[scope] = text })
	if err != nil {
		return err
	}
	for _, scope := range scopes {
		target := writing[scope][0].shape.target
		s.sources[target] = &sources{}
		if contents[scope] == "" {
			continue
		}
		if err := json.Unmarshal([]byte(contents[scope]), s.sources[target]); err != nil {
			return stateError(fmt.Errorf("invalid sources of %s: %w; delete that row", target, err))
		}
	}
	return nil
}

// storedSources returns the sources of a table, which need not exist. It must not be called in a transaction.
func (s *sink) storedSources(ctx context.Context, id database.TableID) (known sources, err error) {
	if id, err = s.conn.Qualify(ctx, id); err != nil {
		return known, err
	}
	// If the sink cannot use stateTable, fall back to the sources that this task has seen.
	if err := s.openState(ctx, false); err != nil || !s.state.ready {
		return *cmp.Or(s.sources[id.String()], &known), err
	}
	// The entry is read without a lock, and its ID is empty.
	contents, err := s.readEntries(ctx, kindSources, id.String(), "", "")
	if err == nil && contents[""] != "" {
		err = stateError(json.Unmarshal([]byte(contents[""]), &known))
	}
	return known, err
}

// ensureSources adds the missing entries, because only a row that exists can be locked.
func (s *sink) ensureSources(ctx context.Context, scopes []string) error {
	if !s.state.ready || len(scopes) == 0 {
		return nil
	}
	rows := make([]string, len(scopes))
	for i, scope := range scopes {
		rows[i] = entryKey(kindSources, scope, "")
	}
	return s.ensureEntries(ctx, rows)
}

// addSources adds the sources of some changes to the locked entry of their target.
func (s *sink) addSources(ctx context.Context, changes []*change) (err error) {
	sh := changes[0].shape
	t := cmp.Or(s.sources[sh.target], &sources{})
	s.sources[sh.target] = t
	isFirst := len(t.Tables) == 0
	if !t.add(changes) || !s.state.ready {
		return nil
	}
	hasRows := true
	if s.op == database.Upsert { // inserts need no right to read the table
		if hasRows, err = anyRow(ctx, s.conn, sh.table.ID, "1 = 1"); err != nil {
			return fmt.Errorf("table %v: %w", sh.table.ID, err)
		}
	}
	if isFirst {
		t.Preloaded = hasRows
	} else if !hasRows { // the earlier sources own nothing, as when the table was dropped for a new copy
		*t = sources{}
		t.add(changes)
		if err := s.deleteEntries(ctx, kindOwner, among("scope", digest(sh.target))); err != nil {
			return err
		}
	}
	content, _ := json.Marshal(t) // all its types have a JSON form
	return s.writeEntries(ctx, kindSources, entry{target: sh.target, content: string(content)})
}

// add registers the sources of the changes, and reports whether any of them is new.
func (t *sources) add(changes []*change) (gained bool) {
	for _, c := range changes {
		gained = t.Add(&c.route.source) || gained
	}
	return gained
}
