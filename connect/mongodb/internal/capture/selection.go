package capture

import (
	"encoding/json"
	"fmt"
	"maps"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

// This file finds the collections that a change of the configuration has added. An offset has the
// selection with which it was written, and a start with another one reads what that left out.

// selectionOf returns the properties that select collections, as JSON.
func selectionOf(cfg connect.Config) string {
	values := map[string]string{}
	for _, name := range []string{
		"database.include.list", "database.exclude.list", "collection.include.list", "collection.exclude.list",
		"filters.match.mode", "capture.scope", "capture.target",
	} {
		values[name] = cfg.String(name)
	}
	// An empty member would make the selection differ from that in existing offsets.
	if removed := cfg.String(cdc.ExcludeProperty); removed != "" {
		values[cdc.ExcludeProperty] = removed
	}
	text, _ := json.Marshal(values) // strings always encode
	return string(text)
}

// withSelection returns the settings with an earlier selection.
func (s *settings) withSelection(selection string) (*settings, error) {
	var values map[string]string
	if err := json.Unmarshal([]byte(selection), &values); err != nil {
		return nil, fmt.Errorf("invalid selection in the offset: %w", err)
	}
	properties := s.cfg.Original()
	delete(properties, cdc.ExcludeProperty)
	maps.Copy(properties, values)
	cfg, problems := Properties().Parse(properties)
	earlier, more := parseSettings(cfg)
	if err := connect.Errors(append(problems, more...)); err != nil {
		return nil, fmt.Errorf("invalid selection in the offset: %w", err)
	}
	return earlier, nil
}

// planAdded starts a snapshot of the added collections, if the selection has changed since an offset.
func (s *settings) planAdded(stored offset, from *reader.Position) (err error) {
	complete := stored.Complete
	if stored.Selection != "" && stored.Selection != s.selection && s.readsData() {
		// An interrupted copy starts again, because an added collection can precede its position.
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

// unfitness returns why a collection is skipped, with the remedy, or "".
func (s *settings) skipReason(c reader.Collection) string {
	if !s.SkipsUnfit || !c.TimeSeries {
		return ""
	}
	return "MongoDB does not report the changes of a time series collection; keep its documents in an ordinary one"
}
