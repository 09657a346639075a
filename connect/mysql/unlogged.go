package mysql

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

const (
	divergenceProperty = cdc.DivergenceProperty
	// dismissalKey is the key of a history record after which earlier divergences are not reported. The
	// record has no value, so other readers skip it.
	dismissalKey   = "ottla-dismissed-warnings"
	reloadingSteps = "delete the table's topic and the connector's offsets to take a new snapshot"
)

func divergenceProperties() connect.ConfigDef {
	return connect.ConfigDef{{
		Name:    divergenceProperty,
		Default: "correct",
		Values:  []string{"correct", "adaptive", "fail", "warn", "ignore"},
		Doc: "What the task does if a DDL statement changes rows or their keys without row events, or a truncate event " +
			"is rejected. `correct` and `adaptive` correct the topic with a truncate event and an incremental snapshot; " +
			"where they cannot, the first warns and the second fails the task. `ignore` does nothing, as Debezium does, " +
			"and a start with it dismisses earlier warnings.",
	}}
}

// divergence is a way in which a statement makes a table differ from what its topic says.
type divergence struct {
	table   cdc.TableID
	message string
	stale   bool // the topic has records that only a truncate event removes
	missing bool // it lacks rows, or would after that event
	// tolerable is set if a warning is enough for a connector that skips truncate events or reads no rows.
	tolerable bool
}

// warning returns the lasting warning for a divergence that an obstacle keeps the task from correcting.
func (d divergence) warning(obstacle string) cdc.Warning {
	fault := cdc.MissingRows
	if d.stale {
		fault = cdc.StaleRows
	}
	message := fmt.Sprintf("%s, and the task cannot correct that, because %s", d.message, obstacle)
	return cdc.Warning{Fault: fault, Table: d.table, Message: message}
}

// divergences returns how a change, which the catalog already has, affects the captured tables.
func (s *stream) divergences(c ddl.Change) (found []divergence) {
	for _, u := range c.Unlogged {
		if t := s.catalog.Table(u.Table); s.captures(u.Table) && (t == nil || !t.Unwritten) {
			found = append(found, unloggedDivergence(u))
		}
	}
	if c.Kind != ddl.Create && c.Kind != ddl.Alter || !s.captures(c.ID) {
		return found
	}
	if c.Table != nil && s.catalog.Table(c.ID) == nil { // the statement uses the name only for an exchange
		return found
	}
	hasRecords := c.Old != nil && !c.Old.Unwritten
	renamed := c.Previous.Name != ""
	bringsRows := renamed && (c.Table == nil || !c.Table.Unwritten)
	isEmpty := c.Kind == ddl.Create || renamed && !bringsRows
	if hasRecords && c.Table != nil && (!isEmpty || s.Skips(cdc.Truncate)) {
		found = append(found, s.keyDivergence(c)...)
	}
	d := divergence{table: c.ID, stale: hasRecords, missing: bringsRows, tolerable: true}
	switch {
	case !renamed && c.Kind == ddl.Alter, isOnlineChange(c) && !isEmpty:
		return found
	case hasRecords && bringsRows:
		d.message = fmt.Sprintf("%s was replaced by %s without events, "+
			"so its topic is right only if both had the same rows", c.ID, c.Previous)
	case hasRecords:
		d.message = fmt.Sprintf("%s was replaced by a new table without events, so its topic keeps the old rows", c.ID)
	case !bringsRows, s.position.cursor != nil: // an interrupted snapshot starts again, and reads them
		return found
	default:
		d.message = fmt.Sprintf("%s was renamed to %s without events, so the topic of that name lacks its rows",
			c.Previous, c.ID)
		d.tolerable = s.captures(c.Previous) || !s.readsRows()
	}
	return append(found, d)
}

func unloggedDivergence(u ddl.Unlogged) divergence {
	d := divergence{table: u.Table, stale: true, missing: true}
	switch u.Effect {
	case ddl.RemovesRows:
		d.message = fmt.Sprintf("%s removes rows from %s without events, so its topic keeps them", u.Cause, u.Table)
		d.tolerable = true
	case ddl.AddsRows:
		d.message = fmt.Sprintf("%s changes the rows of %s without events, so its topic has other rows",
			u.Cause, u.Table)
	case ddl.ChangesValues:
		d.message = fmt.Sprintf("%s changes values in %s without events, so its topic has the old ones",
			u.Cause, u.Table)
	}
	return d
}

// isOnlineChange reports whether a renaming is one with which gh-ost or pt-online-schema-change swaps a
// table and its complete copy.
func isOnlineChange(c ddl.Change) bool {
	derives := func(name, from string, suffixes ...string) bool {
		return strings.HasPrefix(name, "_") && slices.ContainsFunc(suffixes, func(suffix string) bool {
			return strings.HasPrefix(strings.TrimLeft(name, "_"), strings.TrimLeft(from, "_")) &&
				strings.HasSuffix(name, suffix)
		})
	}
	return c.Previous.Name != "" &&
		(derives(c.Previous.Name, c.ID.Name, "_gho", "_new") || derives(c.ID.Name, c.Previous.Name, "_del", "_old"))
}

// keyDivergence reports a change after which the records of a row have another key than its earlier
// ones. The names of its columns are part of a key.
func (s *stream) keyDivergence(c ddl.Change) []divergence {
	before := s.keyFields(c.Old)
	after := s.keyFields(c.Table)
	same := slices.EqualFunc(before, after, func(a, b *field) bool {
		name := a.column.Name
		if c.Names != nil {
			name = c.Names[c.Old.Index(name)]
		} else if c.Table.Index(name) < 0 && c.Old.Index(b.column.Name) < 0 { // a copy with a renamed column
			name = b.column.Name
		}
		return strings.EqualFold(name, b.column.Name) && convertAlike(a, b)
	})
	sameNames := slices.EqualFunc(before, after, func(a, b *field) bool { return a.column.Name == b.column.Name })
	if same && sameNames {
		return nil
	}
	return []divergence{{
		table:   c.ID,
		stale:   true,
		missing: true,
		message: fmt.Sprintf(
			"the key of %s changes from %s to %s, so new records do not replace the earlier ones of their rows",
			c.ID,
			describeKey(before),
			describeKey(after),
		),
		tolerable: same || len(before) == 0, // the values still identify a row, or none did before either
	}}
}

// convertAlike reports whether a value is the same in both fields, apart from the width of an integer.
func convertAlike(a, b *field) bool {
	isText := func(f *field) bool { return f.kind == kindText || f.kind == kindEnum }
	if isText(a) && isText(b) {
		return true
	}
	return a.kind == b.kind && a.schema.Name == b.schema.Name && max(a.column.Scale, 0) == max(b.column.Scale, 0)
}

// keyFields returns the fields of the key of a table's records.
func (s *stream) keyFields(definition *ddl.Table) (key []*field) {
	t, err := s.describeTable(definition, s.sourceSchema)
	if err != nil { // the table's next row reports it
		return nil
	}
	for _, i := range t.KeyColumns {
		key = append(key, t.fields[i])
	}
	return key
}

func describeKey(key []*field) string {
	if len(key) == 0 {
		return "none"
	}
	var columns []string
	for _, f := range key {
		columns = append(columns, f.column.Name+" "+f.column.Type)
	}
	return "(" + strings.Join(columns, ", ") + ")"
}

// recallWarnings shows the divergences that an earlier release stored in the history, or dismisses them.
func (t *task) recallWarnings(ctx context.Context, warnings []string) error {
	if len(warnings) > 0 && t.cfg.String(divergenceProperty) == "ignore" {
		return t.history.produce(ctx, &kgo.Record{Topic: t.history.topic, Key: []byte(dismissalKey)})
	}
	for _, warning := range warnings {
		t.warn(warning)
	}
	return nil
}
