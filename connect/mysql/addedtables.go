package mysql

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect/internal/cdc"
)

// filtersKey starts the key of a history record that has the filters from there on, as JSON. The record has no
// value, so other readers skip it.
const filtersKey = "ottla-filters "

// storedFilters are the properties that select the captured tables.
type storedFilters struct {
	Databases         string `json:"databases,omitempty"`
	ExcludedDatabases string `json:"excluded_databases,omitempty"`
	Tables            string `json:"tables,omitempty"`
	ExcludedTables    string `json:"excluded_tables,omitempty"`
	RemovedTables     string `json:"removed_tables,omitempty"`
}

func (s *settings) filters() storedFilters {
	return storedFilters{
		Databases:         s.cfg.String("database.include.list"),
		ExcludedDatabases: s.cfg.String("database.exclude.list"),
		Tables:            s.cfg.String("table.include.list"),
		ExcludedTables:    s.cfg.String("table.exclude.list"),
		RemovedTables:     s.cfg.String(cdc.ExcludeProperty),
	}
}

// selector returns a function that reports whether the filters select a table.
func (f storedFilters) selector() func(cdc.TableID) bool {
	var databases, tables cdc.Filter
	// The definitions of the properties have checked the patterns.
	databases.Include, _ = cdc.ParsePatterns(f.Databases)
	databases.Exclude, _ = cdc.ParsePatterns(f.ExcludedDatabases)
	tables.Include, _ = cdc.ParsePatterns(f.Tables)
	tables.Exclude, _ = cdc.ParsePatterns(f.ExcludedTables)
	removed, _ := cdc.ParsePatterns(f.RemovedTables)
	tables.Exclude = append(tables.Exclude, removed...)
	return func(id cdc.TableID) bool { return databases.Match(id.Namespace) && tables.Match(id.String()) }
}

// noteAddedTables reports the tables that the filters in the history did not select, and stores the current ones.
// Without such a record, any table counts as selected.
func (t *task) noteAddedTables(ctx context.Context, earlier storedFilters) error {
	if earlier == t.filters() {
		return nil
	}
	wasCaptured := earlier.selector()
	added := false
	for _, id := range t.knownTables() {
		if !wasCaptured(id) && t.snapshots(id) {
			message := fmt.Sprintf("the topic of %s lacks the rows from before the filters selected the table", id)
			t.emitter.Warnings.Add(cdc.Warning{Fault: cdc.StaleRows, Table: id, Message: message})
			added = true
		}
	}
	if added { // a restart that finds the new filters must find the warnings too
		t.advance(t.position)
		if err := t.worker.Commit(ctx); err != nil {
			return err
		}
	}
	return t.storeFilters(ctx)
}

func (t *task) storeFilters(ctx context.Context) error {
	text, _ := json.Marshal(t.filters()) // strings always encode
	return t.history.produce(ctx, &kgo.Record{Topic: t.history.topic, Key: append([]byte(filtersKey), text...)})
}
