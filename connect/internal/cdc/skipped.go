package cdc

import (
	"cmp"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
)

// A pattern such as public.* may select a log table that has no key. With SkipProperty, a source leaves such a table
// out instead of failing. The source decides which tables it cannot capture, and reads a table once the user has fixed
// it. This file keeps the list of skipped tables for the offset and the status.

// The properties with which a connector captures a whole database.
const (
	SkipProperty    = "ottla.skip.unfit.tables"
	ExcludeProperty = "ottla.table.exclude.list"
)

// sinkTables matches the tables in which the JDBC sink keeps its state. If database A is copied to B and B to C,
// capturing these tables in B would overwrite the state of the sink that writes C.
const sinkTables = `.+[.]ottla_sink_(state|warnings)`

func selectionProperties() connect.ConfigDef {
	return connect.ConfigDef{
		{
			Name:  ExcludeProperty,
			Check: CheckPatterns,
			Doc: "Comma-separated regular expressions for the qualified names of tables to leave out, even if an " +
				"include list selects them. Their warnings end, and their topics are repaired if they are selected again.",
		},
		{
			Name:    SkipProperty,
			Type:    connect.PropertyBoolean,
			Default: "false",
			Doc: "Whether a selected table that cannot be captured is [skipped](../capture.md#skipped-tables) " +
				"until it can be, instead of being an error.",
		},
	}
}

// skippedTable is a table that is left out. Its reason is not stored, because hundreds of reasons would be part of
// each offset, and the source finds them again after a restart.
type skippedTable struct {
	storedTable
	// Outdated is set if the table was captured before, so its topic has rows that are no longer updated.
	Outdated bool `json:"outdated,omitempty"`
}

// Skip leaves a table out for a reason, which includes the remedy. It ends the table's repair and warnings, because
// the source must replace all rows of the topic after Unskip anyway.
func (r *Repairs) Skip(id TableID, reason string, wasCaptured bool) {
	earlier, known := r.skipped[id]
	if known && earlier == reason {
		return
	}
	r.log.Warn("a table is not captured", "table", id.String(), "reason", reason)
	r.skipped[id] = reason
	if !known {
		r.state.Skipped = append(r.state.Skipped, skippedTable{storedTable: storedTable(id), Outdated: wasCaptured})
		r.forget(id)
	}
	r.changed()
}

// Unskip removes a table from the skipped tables, because it can be captured or no longer exists.
func (r *Repairs) Unskip(id TableID) {
	delete(r.skipped, id)
	r.state.Skipped = slices.DeleteFunc(r.state.Skipped, func(t skippedTable) bool {
		return TableID(t.storedTable) == id
	})
	r.changed()
}

// Skipped reports whether a table is left out.
func (r *Repairs) Skipped(id TableID) bool {
	_, skipped := r.skipped[id]
	return skipped
}

// SkippedTables returns the tables that are left out.
func (r *Repairs) SkippedTables() (ids []TableID) {
	for _, t := range r.state.Skipped {
		ids = append(ids, TableID(t.storedTable))
	}
	return ids
}

func (r *Repairs) skippedStatus(id TableID) connectstatus.Table {
	return connectstatus.Table{
		Table:  id.String(),
		State:  connectstatus.TableSkipped,
		Detail: cmp.Or(r.skipped[id], "the task has not checked it again since its start"),
	}
}

// outdatedTopics returns the warning about the skipped tables that were captured before, if there are any.
func (r *Repairs) outdatedTopics() []string {
	var ids []TableID
	for _, t := range r.state.Skipped {
		if t.Outdated {
			ids = append(ids, TableID(t.storedTable))
		}
	}
	if ids == nil {
		return nil
	}
	return []string{fmt.Sprintf("the topic is out of date for %s, which can no longer be captured; "+
		"apply the remedy in the table's status, or add it to %s", someOf(ids), ExcludeProperty)}
}

// restoreSelection loads the skipped tables from the offset, and drops the warnings and repairs of the tables in
// ExcludeProperty. A repair of such a table would stay blocked, and the task would count as unhealthy.
func (r *Repairs) restoreSelection() {
	for _, id := range r.SkippedTables() {
		r.skipped[id] = ""
	}
	for _, id := range r.withWarnedTables(r.SkippedTables()) {
		if r.emitter.settings.Removed.Match(id.String()) {
			r.forget(id)
			r.Unskip(id)
		}
	}
}

// forget ends the repair and the warnings of a table.
func (r *Repairs) forget(id TableID) {
	if j := r.jobs[id]; j != nil {
		r.remove(j)
	}
	r.emitter.Warnings.truncated(id)
}
