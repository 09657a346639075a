package mysql

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect/internal/cdc"
)

// This file detects tables that the user has added to the filters between two runs. Say table.include.list grows from
// shop.orders to shop.orders,shop.users. The task resumes from its offset without a snapshot, so the topic of users
// would get only future changes. If users was captured in the past, its topic could also still hold rows that have been
// deleted since.
//
// The task therefore stores its filters in the schema history topic, and task.restore compares them with the
// configuration at each start. Every added table gets a warning, which cdc.Repairs clears by reading the table again.

// filtersKey is the key prefix of a history record that stores the filters. The rest of the key is a storedFilters in
// JSON, which applies from that record on. The record has no value, so other readers, such as Debezium, skip it.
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
	// The errors are ignored, because the patterns were validated when their configuration was parsed.
	databases.Include, _ = cdc.ParsePatterns(f.Databases)
	databases.Exclude, _ = cdc.ParsePatterns(f.ExcludedDatabases)
	tables.Include, _ = cdc.ParsePatterns(f.Tables)
	tables.Exclude, _ = cdc.ParsePatterns(f.ExcludedTables)
	removed, _ := cdc.ParsePatterns(f.RemovedTables)
	tables.Exclude = append(tables.Exclude, removed...)
	return func(id cdc.TableID) bool { return databases.Match(id.Namespace) && tables.Match(id.String()) }
}

// noteAddedTables adds a warning for each table that is captured now but was not selected by the earlier filters, and
// then stores the current filters. If the history has no record of filters, earlier is the zero value, which selects
// every table, so no table counts as added.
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
	// The warnings are stored in the offset. Commit it first: once the new filters are in the history, a restarted task
	// would not detect the added tables again.
	if added {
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
