package mysql

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
	"ottla.dev/ottla/internal/client/repair"
)

// This file finds the DDL statements that make a table differ from its topic, and decides what to do about them.
//
// ALTER TABLE … DROP PARTITION deletes rows, RENAME TABLE can replace all rows, and a new primary key gives every row
// another record key. The binary log has only the statement in each case, so a consumer would keep the old rows for
// ever. Such a difference is called a divergence. By default the table gets a warning, which cdc.Repairs clears by
// reading the table again. With ottla.divergence.handling.mode, the task can instead fail before the statement.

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
		Doc: "What the task does if a DDL statement changes rows or their keys without row events, or a table " +
			"cannot be captured. With `correct` and `warn` it continues, and the topic has a warning until it is " +
			"repaired. `fail` fails the task, and `adaptive` does so if it cannot repair the topic. `ignore` does " +
			"nothing, as Debezium does, and a start with it dismisses earlier warnings. Unless this is set, a new " +
			"connector suspends the table where no repair would help.",
	}}
}

// severity decides in which modes a divergence fails the task.
type severity int

const (
	// possible is for a statement that usually keeps the rows. It never fails the task.
	possible severity = iota
	// tolerable fails the task in the mode adaptive only if the topic is meant to be a full copy of the table. For a
	// connector that skips truncate events or reads no existing rows, a warning is enough.
	tolerable
	// severe has no such exception.
	severe
)

// divergence is a way in which a statement makes a table differ from the records in its topic.
type divergence struct {
	cdc.Warning
	severity severity
	emptied  bool // the table has no rows, so a truncate event corrects the topic
}

func newDivergence(fault cdc.Fault, id cdc.TableID, level severity, format string, args ...any) divergence {
	warning := cdc.Warning{Fault: fault, Table: id, Message: fmt.Sprintf(format, args...)}
	return divergence{Warning: warning, severity: level}
}

// handleDivergences adds a warning for each divergence of a statement, or returns an error if the task must stop before
// the statement. It returns the tables that are now empty, and need only a truncate event.
func (s *stream) handleDivergences(changes []ddl.Change) (truncated []cdc.TableID, err error) {
	mode := s.cfg.String(divergenceProperty)
	if mode == "ignore" {
		return nil, nil
	}
	for _, change := range changes {
		for _, d := range s.divergences(change) {
			// Cancel an earlier truncation of the table by this statement. Truncate events are emitted last, and would
			// clear the warning that is added below.
			truncated = slices.DeleteFunc(truncated, func(id cdc.TableID) bool { return id == d.Table })
			if d.emptied && !s.Skips(cdc.Truncate) {
				truncated = append(truncated, d.Table)
				continue
			}
			if reason := s.stopsAt(d); reason != "" {
				problem := fmt.Errorf("%s, and the task cannot correct that, because %s", d.Message, reason)
				return nil, d.Fault.Stop(problem)
			}
			d.Customary = s.isCustomary(d)
			s.chunks.noteChange(d.Table)
			s.emitter.Warnings.Add(d.Warning)
		}
	}
	return truncated, nil
}

// isCustomary reports whether a connector without automatic repairs reads the table again at this divergence
// (cdc.Warning.Customary). Unless the topic only lacks rows, that needs a truncate event first.
func (s *settings) isCustomary(d divergence) bool {
	truncates := s.cfg.String(divergenceProperty) != "warn" && !s.Skips(cdc.Truncate)
	return d.severity != possible && s.mirrors(d.Table) && (truncates || d.Fault == cdc.MissingRows)
}

// stopsAt returns why the configuration asks the task to fail at a divergence, or "".
func (s *stream) stopsAt(d divergence) (reason string) {
	mode := s.cfg.String(divergenceProperty)
	asksForCopy := !s.Skips(cdc.Truncate) && s.mirrors(d.Table)
	definition := s.catalog.Table(d.Table)
	// From the third case on, the task fails only if no repair can correct the topic.
	switch {
	case d.severity == possible, !s.FailsAt(d.Fault), mode == "adaptive" && d.severity == tolerable && !asksForCopy:
		return ""
	case mode == "fail" && d.Fault != cdc.MissingRows:
		return divergenceProperty + " is fail"
	case !s.mirrors(d.Table) || s.SelectOverride(d.Table) != "":
		return "snapshots do not read all rows of the table"
	case !s.emitter.Repairs.Automatic() && (!s.isCustomary(d) || s.cfg.String(repair.ModeProperty) == "manual"):
		return repair.ModeProperty + " is not auto"
	case definition == nil: // the definition will be read from the server
		return ""
	}
	return s.obstacle(definition)
}

// divergences returns how a change, which the catalog already has, affects the captured tables.
func (s *stream) divergences(c ddl.Change) (found []divergence) {
	// First, the clauses that change rows in place. They do not matter for an empty table or an excluded column.
	for _, u := range c.Unlogged {
		t := s.catalog.Table(u.Table)
		isExcluded := u.Column != "" && !s.IncludesColumn(u.Table, u.Column) && !s.isKeyColumn(t, u.Column)
		if s.captures(u.Table) && (t == nil || !t.Unwritten) && !isExcluded {
			found = append(found, unloggedDivergence(u))
		}
	}

	// The rest concerns a captured name that gets a new definition, or another table.
	if c.Kind != ddl.Create && c.Kind != ddl.Alter && c.Like.Name == "" || !s.captures(c.ID) || isRetired(c) {
		return found
	}
	// The name was only temporary, like tmp in RENAME TABLE a TO tmp, b TO a, tmp TO b.
	if c.Table != nil && s.catalog.Table(c.ID) == nil {
		return found
	}
	hasRecords := c.Old != nil && !c.Old.Unwritten
	renamed := c.Previous.Name != ""
	bringsRows := renamed && (c.Table == nil || !c.Table.Unwritten)
	isEmpty := c.Kind != ddl.Alter || renamed && !bringsRows
	// A new key does not matter if a truncate event is about to remove the records with the old key.
	if hasRecords && c.Table != nil && (!isEmpty || s.Skips(cdc.Truncate)) {
		found = append(found, s.keyDivergence(c)...)
	}
	var d divergence
	switch {
	case !renamed && c.Kind == ddl.Alter:
		return found
	case hasRecords && bringsRows:
		d = newDivergence(cdc.StaleRows, c.ID, tolerable, "%s was replaced by %s without events, "+
			"so its topic is right only if both had the same rows", c.ID, c.Previous)
	case hasRecords:
		d = newDivergence(cdc.StaleRows, c.ID, tolerable,
			"%s was replaced by a new table without events, so its topic keeps the old rows", c.ID)
		d.emptied = c.Table != nil
	case !bringsRows, s.position.cursor != nil: // an interrupted snapshot starts again, and reads the rows
		return found
	default:
		d = newDivergence(cdc.MissingRows, c.ID, severe,
			"%s was renamed to %s without events, so the topic of that name lacks its rows", c.Previous, c.ID)
		if s.captures(c.Previous) || !s.readsRows() {
			d.severity = tolerable
		}
	}
	// The copy of an online migration normally has the same rows as the original, so it must not fail the task.
	if bringsRows && slices.Contains(originalsOf(c.Previous.Name), c.ID.Name) {
		d.severity = possible
	}
	return append(found, d)
}

func unloggedDivergence(u ddl.Unlogged) divergence {
	level := possible
	if u.Certain {
		level = severe
	}
	switch {
	case u.Column != "":
		return newDivergence(cdc.OutdatedRows, u.Table, level,
			"%s changes values in %s without events, so its topic has the old ones", u.Cause, u.Table)
	case u.AddsRows:
		return newDivergence(cdc.StaleRows, u.Table, level,
			"%s changes the rows of %s without events, so its topic has other rows", u.Cause, u.Table)
	case u.Certain:
		d := newDivergence(cdc.StaleRows, u.Table, tolerable,
			"%s removes rows from %s without events, so its topic keeps them", u.Cause, u.Table)
		d.HasAllInserts = true
		return d
	}
	return newDivergence(cdc.StaleRows, u.Table, possible,
		"%s may have changed rows of %s without events", u.Cause, u.Table)
}

// originalsOf returns the names of the tables that gh-ost, pt-online-schema-change or LHM would replace with a
// copy of this name.
func originalsOf(name string) []string {
	if original, found := strings.CutPrefix(name, "lhmn_"); found {
		return []string{original}
	}
	return stems(name, "_gho", "_new")
}

// isRetired reports whether a change is the rename with which an online migration tool sets the original table aside,
// as from orders to _orders_del. The new name needs no topic with the old rows.
func isRetired(c ddl.Change) bool {
	derives := func(stem string) bool { return strings.HasPrefix(stem, c.Previous.Name) } // gh-ost can add a time
	return c.Previous.Name != "" &&
		(strings.HasPrefix(c.ID.Name, "lhma_") || slices.ContainsFunc(stems(c.ID.Name, "_del", "_old"), derives))
}

// stems returns each X for which name consists of one or more underscores, X and one of the suffixes. For __a_new and
// the suffix _new, it returns _a and a.
func stems(name string, suffixes ...string) (found []string) {
	for _, suffix := range suffixes {
		for stem, ok := strings.CutSuffix(name, suffix); ok; {
			if stem, ok = strings.CutPrefix(stem, "_"); ok {
				found = append(found, stem)
			}
		}
	}
	return found
}

// keyDivergence reports a change after which new records of a row have another key than its earlier records, and so do
// not replace them. The names and the schemas of the columns count, because converters can serialize them.
func (s *stream) keyDivergence(c ddl.Change) []divergence {
	before := s.keyFields(c.Old)
	after := s.keyFields(c.Table)
	// same is set if the key has the same columns with the same values, possibly under new names.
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
	sameSchemas := slices.EqualFunc(before, after, func(a, b *field) bool {
		return reflect.DeepEqual(a.schema, b.schema)
	})
	level := severe
	switch {
	case same && sameNames && sameSchemas:
		return nil
	case same && sameNames: // whether the bytes differ depends on the converter
		level = possible
	case same, len(before) == 0: // the values still identify a row, or there was no key before
		level = tolerable
	}
	return []divergence{newDivergence(cdc.StaleRows, c.ID, level,
		"the key of %s changes from %s to %s, so new records do not replace the earlier ones of their rows",
		c.ID, describeKey(before), describeKey(after))}
}

// isKeyColumn reports whether the key of a table's records has a column. definition may be nil.
func (s *stream) isKeyColumn(definition *ddl.Table, name string) bool {
	return definition != nil &&
		slices.ContainsFunc(s.keyFields(definition), func(f *field) bool { return f.column.Name == name })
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

// recallWarnings shows the divergence warnings that a stored schema history has. In the mode ignore, it writes a record
// that dismisses them for good.
func (t *task) recallWarnings(ctx context.Context, warnings []string) error {
	if len(warnings) > 0 && t.cfg.String(divergenceProperty) == "ignore" {
		return t.history.produce(ctx, &kgo.Record{Topic: t.history.topic, Key: []byte(dismissalKey)})
	}
	for _, warning := range warnings {
		t.warn(warning)
	}
	return nil
}
