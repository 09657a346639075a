package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/cdc"
)

// This file turns a table's definition into record schemas and column decoders, and decodes rows with them. Snapshots
// and the stream share it, so a row looks the same in both.
//
// Some values do not fit their schema, such as NaN in a decimal field. decode then substitutes null, a default or an
// approximation, and keeps the text as the exact value. That does not help in a key, where the connector's policy decides.

// table is one version of a table, with a decoder for each column.
type table struct {
	*cdc.Table
	relation        relation
	qualified       string // the name, as in the topic map
	columns         []column
	identity        []int // see relation.identityColumns
	namespace, name any   // for the source block
	keyInIdentity   bool  // an old key in the stream has all columns of the record's key
	deferrable      bool  // two rows can have the record's key until their transaction ends
	warnings        *cdc.Warnings
}

type column struct {
	decode      decoder // nil if no record has the column
	required    bool
	missing     any             // stands for a required value that an old key lacks
	fallback    any             // the default in its schema, if it has one
	unavailable any             // stands for a TOASTed value that was not sent
	labels      map[string]bool // of an enum

	carriesExact     bool // see cdc.CarriesExact
	lacksPlaceholder bool // unavailable is null or zero, which consumers cannot tell from a real value
}

var errUnsent = errors.New("an update has left out a large unchanged value, and its type has no placeholder; " +
	"give the table REPLICA IDENTITY FULL, with which later updates include it")

// snapshotTable is newTable for a snapshot. If the stream cannot send a key column, the snapshot's key omits that
// column too, so that later changes replace the snapshot's records.
func (t *task) snapshotTable(ctx context.Context, rel relation) (*table, error) {
	rel.keyProblem = t.checkKeyIsSent(rel.id, rel)
	if l := t.position.topicMap; l != nil { // there is none with snapshot.mode=initial_only
		rel.keyProblem = cmp.Or(rel.keyProblem, t.checkOverrideIsWhole(rel.id, rel, l.key(rel.oid)))
	}
	if err := t.checkKey(rel); err != nil {
		return nil, err
	}
	return t.newTable(ctx, t.withComputed(rel))
}

func (t *task) newTable(ctx context.Context, rel relation) (*table, error) {
	result := &table{
		relation:      rel,
		qualified:     rel.id.String(),
		columns:       make([]column, len(rel.columns)),
		identity:      rel.identityColumns(),
		namespace:     rel.id.Namespace,
		name:          rel.id.Name,
		keyInIdentity: true,
		warnings:      t.emitter.Warnings,
	}

	// Map each column's type, and collect warnings about columns that the records cannot represent.
	described := make([]cdc.Column, len(rel.columns))
	var conditions []string
	for i, a := range rel.columns {
		if a.unsent {
			described[i] = cdc.Column{Name: a.name, Absent: true}
			continue
		}
		typ, err := t.dataType(ctx, a.typ)
		if err != nil {
			return nil, err
		}
		if a.computed {
			a.expression = "" // it is no default
		}
		described[i], result.columns[i] = t.types.column(a, typ, rel.streamed)
		described[i].Absent = a.computed
		if schema := described[i].Schema; schema != nil {
			result.columns[i].fallback = schema.Default
		}
		if described[i].Schema == nil && t.IncludesColumn(rel.id, a.name) {
			conditions = append(conditions, fmt.Sprintf(
				"column %s.%s is left out, because its type %s is not supported; "+
					"set %s=true, or add it to column.exclude.list", rel.id, a.name, typ.name, unknownsAsTextProperty))
		}
	}
	var err error
	if result.Table, err = t.NewTable(rel.id, described, rel.key, t.sourceSchema); err != nil {
		return nil, cdc.TableError{Err: err}
	}
	if err := t.keepKeyDefaults(ctx, result); err != nil {
		return nil, err
	}
	result.HasUniqueIndex = rel.hasUniqueIndex
	if rel.keyProblem != nil {
		result.WrongKey = rel.keyProblem.Error()
	}
	// These properties of the table's index do not apply to a key from message.key.columns.
	if t.KeyOverride(rel.id, rel.columnNames()) == nil {
		result.SparseKey = rel.sparse
		result.deferrable = rel.deferrable
	}

	// Do not decode columns that are in neither the key nor the value.
	for i := range result.columns {
		if !result.Uses(i) {
			result.columns[i] = column{}
		}
	}
	for _, i := range result.KeyColumns {
		result.keyInIdentity = result.keyInIdentity && rel.columns[i].inIdentity
	}
	// Without any replica identity there are no deletes, and validation has warned.
	if !result.keyInIdentity && !t.Skips(cdc.Delete) &&
		slices.ContainsFunc(rel.columns, func(a attribute) bool { return a.inIdentity }) {
		conditions = append(conditions, unsentOldKey(rel.id))
	}
	t.setConditions(rel.oid, conditions)
	if rel.streamed {
		return result, t.announceOldValues(result)
	}
	return result, nil
}

// unsentOldKey describes a table whose replica identity lacks a column of the record's key.
func unsentOldKey(id cdc.TableID) string {
	return fmt.Sprintf("the replica identity of %s lacks a key column, so PostgreSQL does not send the key of a "+
		"deleted row, or the old key of an updated one; run: ALTER TABLE %s REPLICA IDENTITY FULL;", id, quoteTable(id))
}

// keepKeyDefaults gives the key schema the defaults that it had in the topic's first record. A serialized key can
// include its schema. After ALTER COLUMN id SET DEFAULT, each row would then get a second key, which compaction keeps
// and which may hash to another partition.
func (t *task) keepKeyDefaults(ctx context.Context, of *table) error {
	if t.position.topicMap == nil || of.Key == nil {
		return nil
	}
	var names, defaults []string
	for _, i := range of.KeyColumns {
		a := of.relation.columns[i]
		names = append(names, a.name)
		if t.types.function.MatchString(a.expression) {
			a.expression = "f()" // all functions give the same default
		}
		defaults = append(defaults, a.expression)
	}
	topic := t.position.topicMap.Topics[of.qualified]
	switch {
	case topic.OID != of.relation.oid, !slices.Equal(topic.Key.Names, names), slices.Equal(topic.KeyDefaults, defaults):
		return nil
	case len(topic.KeyDefaults) != len(names):
		// No defaults are stored for this key yet.
		t.position.topicMap = t.position.topicMap.withTopic(of.qualified, func(s *topicState) {
			s.KeyDefaults = defaults
		})
		return nil
	}
	for field, i := range of.KeyColumns {
		a := of.relation.columns[i]
		a.expression = topic.KeyDefaults[field]
		typ, err := t.dataType(ctx, a.typ)
		if err != nil {
			return err
		}
		described, _ := t.types.column(a, typ, of.relation.streamed)
		of.Key.Fields[field].Schema = described.Schema
	}
	return nil
}

// decode converts a row. Its errors do not contain values.
func (t *table) decode(text *tuple) ([]any, error) {
	row := make([]any, len(t.columns))
	for i := range t.columns {
		c := &t.columns[i]
		value := text.values[i]
		if value == nil || c.decode == nil {
			row[i] = c.missing
			continue
		}
		var err error
		if row[i], err = c.decode(value); err == nil {
			continue
		}
		if row[i], err = t.replacement(i, value, row[i], err); err != nil {
			return nil, fmt.Errorf("column %s: %w", t.relation.columns[i].name, err)
		}
	}

	// Fill in placeholders for the large values that an update did not change and the server did not send.
	for _, i := range text.unchanged {
		c := &t.columns[i]
		row[i] = c.unavailable
		if !c.lacksPlaceholder {
			continue
		}
		name := t.relation.columns[i].name
		if err := t.accept(name, "null or zero", errUnsent); err != nil {
			return nil, fmt.Errorf("column %s: %w", name, err)
		}
	}
	return row, nil
}

// omitsValues reports whether the record of a new row lacks a large value, because an update has not changed it.
func (t *table) omitsValues(row *tuple) bool {
	return slices.ContainsFunc(row.unchanged, func(i int) bool { return t.columns[i].decode != nil })
}

// replacement returns the substitute for a value that failed to decode, or an error if no substitute is allowed.
func (t *table) replacement(column int, text []byte, decoded any, cause error) (any, error) {
	required := t.columns[column].required
	inKey := slices.Contains(t.KeyColumns, column)
	// Null or zero in a key would be the key of other rows too.
	carries := t.columns[column].carriesExact && (!inKey || errors.Is(cause, errMonths))
	notFinite := errors.Is(cause, errNotFinite)
	var value any
	replacement := "null"
	switch {
	case errors.Is(cause, errMonths):
		value = decoded
		replacement = "approximations"
	case errors.Is(cause, errBounds):
		value = decoded
		replacement = "arrays that start at index 1"
	case notFinite && required && decoded != nil: // a NOT NULL array can still have null elements
		value = decoded
		replacement = "null elements"
	case required && t.columns[column].fallback != nil && !inKey:
		// Debezium leaves the field unset, and Connect then writes the default. Without a default, Debezium's task
		// fails.
		value = t.columns[column].fallback
		replacement = "the column's default"
	case required && carries:
		value = t.columns[column].missing
	case required, !notFinite && inKey:
		return nil, cause
	}
	if carries {
		return exactvalue.Value{StandIn: value, Text: string(text)}, nil
	}
	if err := t.accept(t.relation.columns[column].name, replacement, cause); err != nil {
		return nil, err
	}
	return value, nil
}

// accept applies the connector's policy to a replaced value. It adds a warning and returns nil if the replacement is
// allowed.
func (t *table) accept(column, replacement string, cause error) error {
	message := fmt.Sprintf("values of column %s.%s are replaced with %s: %v", t.qualified, column, replacement, cause)
	warning := cdc.Warning{Fault: cdc.ChangedValues, Table: t.ID, Column: column, Message: message}
	return t.warnings.Accept(warning, cause)
}

// contradicted returns a corrected definition if a row does not fit the table's schema: it has null in a required
// column, or an unknown enum label. That happens when the row was written before SET NOT NULL, or after a label was
// added.
func (t *table) contradicted(row *tuple) (rel relation, stale bool) {
	for i := range t.columns {
		c := &t.columns[i]
		value := row.values[i]
		null := value == nil && c.required && !slices.Contains(row.unchanged, i)
		if !null && (value == nil || c.labels == nil || c.labels[string(value)]) {
			continue
		}
		if !stale {
			rel = t.relation
			stale = true
			rel.columns = slices.Clone(rel.columns)
		}
		a := &rel.columns[i]
		if null {
			a.notNull = false
		} else {
			a.labels = append(slices.Clip(a.labels), string(value))
		}
	}
	return rel, stale
}
