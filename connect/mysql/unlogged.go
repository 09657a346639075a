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
	// tolerable is enough of a warning for a connector that skips truncate events or reads no rows.
	tolerable
	severe
)

// divergence is a way in which a statement makes a table differ from what its topic says.
type divergence struct {
	cdc.Warning
	severity severity
	emptied  bool // the table has no rows, so a truncate event corrects the topic
}

func newDivergence(fault cdc.Fault, id cdc.TableID, level severity, format string, args ...any) divergence {
	warning := cdc.Warning{Fault: fault, Table: id, Message: fmt.Sprintf(format, args...)}
	return divergence{Warning: warning, severity: level}
}

// judge reports the divergences of a statement, or returns an error if the task must stop before it. The tables
// that it returns need a truncate event.
func (s *stream) handleDivergences(changes []ddl.Change) (truncated []cdc.TableID, err error) {
	mode := s.cfg.String(divergenceProperty)
	if mode == "ignore" {
		return nil, nil
	}
	for _, change := range changes {
		for _, d := range s.divergences(change) {
			// A truncate event would end the warning of a table that the statement goes on to change.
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

// isCustomary reports whether the releases before ottla.repair.mode read a table again at a divergence. Unless it only
// lacked rows, they did that after a truncate event.
func (s *settings) isCustomary(d divergence) bool {
	truncates := s.cfg.String(divergenceProperty) != "warn" && !s.Skips(cdc.Truncate)
	return d.severity != possible && s.mirrors(d.Table) && (truncates || d.Fault == cdc.MissingRows)
}

// stopsAt returns why the configuration asks the task to fail at a divergence, or "".
func (s *stream) stopsAt(d divergence) (reason string) {
	mode := s.cfg.String(divergenceProperty)
	asksForCopy := !s.Skips(cdc.Truncate) && s.mirrors(d.Table)
	definition := s.catalog.Table(d.Table)
	switch {
	case d.severity == possible, !s.FailsAt(d.Fault), mode == "adaptive" && d.severity == tolerable && !asksForCopy:
		return ""
	case mode == "fail" && d.Fault != cdc.MissingRows:
		return divergenceProperty + " is fail"
	case !s.mirrors(d.Table) || s.SelectOverride(d.Table) != "":
		return "snapshots do not read all rows of the table"
	case !s.emitter.Repairs.Automatic() && (!s.isCustomary(d) || s.cfg.String(repair.ModeProperty) == "manual"):
		return repair.ModeProperty + " is not auto"
	case definition == nil: // it is read from the server
		return ""
	}
	return s.obstacle(definition)
}

// divergences returns how a change, which the catalog already has, affects the captured tables.
func (s *stream) divergences(c ddl.Change) (found []divergence) {
	for _, u := range c.Unlogged {
		t := s.catalog.Table(u.Table)
		isExcluded := u.Column != "" && !s.IncludesColumn(u.Table, u.Column) && !s.isKeyColumn(t, u.Column)
		if s.captures(u.Table) && (t == nil || !t.Unwritten) && !isExcluded {
			found = append(found, unloggedDivergence(u))
		}
	}
	if c.Kind != ddl.Create && c.Kind != ddl.Alter && c.Like.Name == "" || !s.captures(c.ID) || isRetired(c) {
		return found
	}
	if c.Table != nil && s.catalog.Table(c.ID) == nil { // the statement uses the name only for an exchange
		return found
	}
	hasRecords := c.Old != nil && !c.Old.Unwritten
	renamed := c.Previous.Name != ""
	bringsRows := renamed && (c.Table == nil || !c.Table.Unwritten)
	isEmpty := c.Kind != ddl.Alter || renamed && !bringsRows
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
	case !bringsRows, s.position.cursor != nil: // an interrupted snapshot starts again, and reads them
		return found
	default:
		d = newDivergence(cdc.MissingRows, c.ID, severe,
			"%s was renamed to %s without events, so the topic of that name lacks its rows", c.Previous, c.ID)
		if s.captures(c.Previous) || !s.readsRows() {
			d.severity = tolerable
		}
	}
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

// isRetired reports whether one of those tools sets a table aside. Nothing needs a topic of its rows.
func isRetired(c ddl.Change) bool {
	derives := func(stem string) bool { return strings.HasPrefix(stem, c.Previous.Name) } // gh-ost can add a time
	return c.Previous.Name != "" &&
		(strings.HasPrefix(c.ID.Name, "lhma_") || slices.ContainsFunc(stems(c.ID.Name, "_del", "_old"), derives))
}

// stems returns what can stand between one or more underscores and one of the suffixes in a name.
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

// keyDivergence reports a change after which the records of a row have another key than its earlier
// ones. The names and the schemas of its columns are part of a key.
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
	sameSchemas := slices.EqualFunc(before, after, func(a, b *field) bool {
		return reflect.DeepEqual(a.schema, b.schema)
	})
	level := severe
	switch {
	case same && sameNames && sameSchemas:
		return nil
	case same && sameNames: // whether the bytes differ depends on the converter
		level = possible
	case same, len(before) == 0: // the values still identify a row, or none did before either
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
