package capture

import (
	"encoding/json"
	"fmt"
	"maps"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

// This file detects collections that the user has added to the filters. Say collection.include.list grows from shop.b
// to shop.a,shop.b. Resuming the stream would miss the existing documents of shop.a, and a full snapshot would repeat
// all of shop.b. So each offset stores the "selection", the properties that select collections. If it differs at a
// start, the task takes a snapshot that omits the collections of the old selection.

// selectionOf returns the properties that select collections, as JSON.
func selectionOf(cfg connect.Config) string {
	values := map[string]string{}
	for _, name := range []string{
		"database.include.list", "database.exclude.list", "collection.include.list", "collection.exclude.list",
		"filters.match.mode", "capture.scope", "capture.target",
	} {
		values[name] = cfg.String(name)
	}
	// Add this member only if it is set. Stored offsets may lack it, and selections are compared as text.
	if removed := cfg.String(cdc.ExcludeProperty); removed != "" {
		values[cdc.ExcludeProperty] = removed
	}
	text, _ := json.Marshal(values) // strings always encode
	return string(text)
}

// withSelection returns a copy of the settings in which a stored selection replaces the current filters.
func (s *settings) withSelection(selection string) (*settings, error) {
	var values map[string]string
	if err := json.Unmarshal([]byte(selection), &values); err != nil {
		return nil, fmt.Errorf("invalid selection in the offset: %w", err)
	}
	properties := s.cfg.Original()
	// A selection omits this property if it was empty, so the current value must not remain.
	delete(properties, cdc.ExcludeProperty)
	maps.Copy(properties, values)
	cfg, problems := Properties().Parse(properties)
	earlier, more := parseSettings(cfg)
	if err := connect.Errors(append(problems, more...)); err != nil {
		return nil, fmt.Errorf("invalid selection in the offset: %w", err)
	}
	return earlier, nil
}

// planAdded adds a snapshot to from if the selection has changed since the stored offset. It sets s.complete to the
// earlier selection, also when it resumes such a snapshot.
func (s *settings) planAdded(stored offset, from *reader.Position) (err error) {
	complete := stored.Complete
	if stored.Selection != "" && stored.Selection != s.selection && s.readsData() {
		// The old selection counts as complete only if no copy was in progress. An interrupted copy starts again,
		// because an added collection can sort before its position.
		if from.Copy == nil {
			complete = stored.Selection
		}
		from.Copy = &reader.Copy{}
	}
	if complete != "" && from.Copy != nil {
		s.complete, err = s.withSelection(complete)
	}
	return err
}

// isComplete reports whether the snapshot may leave out a collection, because it was captured before.
func (s *settings) isComplete(name reader.Namespace) bool {
	return s.complete != nil && s.complete.scope.Contains(name) && s.complete.captures(name)
}

// skipReason returns why ottla.skip.unfit.tables skips a collection, with the remedy, or else "".
func (s *settings) skipReason(c reader.Collection) string {
	if !s.SkipsUnfit || !c.TimeSeries {
		return ""
	}
	return "MongoDB does not report the changes of a time series collection; keep its documents in an ordinary one"
}
