package sql

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/text/human"
)

// This file checks CREATE TABLE, which declares how the records of a topic are read as rows. DeclareTable validates the
// statement alone. InspectTable then reads the topic's last records: for CREATE TABLE orders WITH (format =
// 'debezium'), it takes the columns from the newest schema, and the primary key from the record's key. It also decodes
// a sample as a query would, so that a misspelled column or a wrong type is reported at once, and not by a later query.

// NeedsTopic reports whether a CREATE TABLE defines a new table, as it would in a database, rather than describe the
// records of a topic.
func NeedsTopic(s syntax.Statement, topics []string) bool {
	return len(s.Options) == 0 && len(s.Columns) > 0 && !hasTopic(topics, s.Name)
}

func hasTopic(topics []string, name syntax.Name) bool {
	return len(named(topics, name, func(topic string) string { return topic })) > 0
}

// DeclareTable checks a CREATE TABLE, and returns the table as far as the statement defines it. InspectTable
// completes it.
func DeclareTable(s syntax.Statement, topics []string) (Table, error) {
	b := binderOf(s)
	t := Table{Name: s.Name.Text, InferredColumns: len(s.Columns) == 0}
	topic := s.Name
	b.options(s.Options, map[string]func(syntax.Name){
		"topic": func(v syntax.Name) {
			topic = v
			// The option is a string, so it names the topic with its exact case.
			topic.Quoted = true
		},
		"format": func(v syntax.Name) {
			switch strings.ToLower(v.Text) {
			case FormatDebezium:
				t.Format = FormatDebezium
			case "json", "avro", "protobuf": // each record shows its format
			default:
				b.failAs(sqlstate.InvalidParameterValue, v.Span,
					"unknown format %q: expected debezium, json, avro or protobuf", v.Text)
			}
		},
		"value_format":                  func(v syntax.Name) { t.ValueFormat = strings.ToLower(v.Text) },
		"partial":                       func(v syntax.Name) { t.Partial = b.booleanOption(v) },
		"unavailable_value_placeholder": func(v syntax.Name) { t.Placeholder = v.Text },
	})
	if !hasTopic(topics, topic) {
		b.failAs(sqlstate.UndefinedTable, topic.Span,
			"unknown topic %q: create it with `ottla topic create %s`, unless you are only not authorized to describe it%s",
			topic.Text, human.ShellWord(topic.Text), suggest(topic.Text, topics))
	}
	t.Topic = b.topicNamed(topic, topics)
	b.limitColumns(s.Name.Span, len(s.Columns))
	for i, name := range s.Columns {
		if slices.ContainsFunc(t.Columns, func(c TableColumn) bool { return c.Name == name.Text }) {
			b.failAs(sqlstate.DuplicateColumn, name.Span, "duplicate column %q", name.Text)
		}
		typ := b.declaredType(s.Types[i])
		t.Columns = append(t.Columns, TableColumn{
			Name: name.Text, Type: typ.String(), Quoted: name.Quoted, NotNull: slices.Contains(s.NotNull, name),
		})
	}
	if !t.InferredColumns {
		t.PrimaryKey = b.keyColumns(t, s.Key)
	}
	if err := t.rowFormat().checkValueFormat(); err != nil {
		b.failAs(sqlstate.InvalidTableDefinition, s.Name.Span, "%v", err)
	}
	return t, b.err
}

// keyColumns returns the names of the columns that a PRIMARY KEY means.
func (b *binder) keyColumns(t Table, key []syntax.Name) (names []string) {
	for _, name := range key {
		found := named(t.Columns, name, func(c TableColumn) string { return c.Name })
		switch {
		case len(found) == 0:
			b.failAs(sqlstate.UndefinedColumn, name.Span, "unknown column %q in PRIMARY KEY", name.Text)
		case slices.Contains(names, found[0].Name):
			b.failAs(sqlstate.DuplicateColumn, name.Span, "duplicate column %q in PRIMARY KEY", name.Text)
		default:
			names = append(names, found[0].Name)
		}
	}
	return names
}

// InspectTable completes the result of DeclareTable from the records of its topic, and warns where it does not
// fit them. It uses Source, Registry and Warn of the options.
func InspectTable(ctx context.Context, s syntax.Statement, t Table, o Options) (Table, error) {
	var err error
	if t.ValueFormat == "" {
		t.ValueFormat, err = inferValueFormat(ctx, t, o)
	}
	if err != nil {
		return t, err
	}
	// A binary number starts like a value with a schema ID, so such values must not be decoded for their shape.
	if t.ValueFormat != "" {
		return t, checkRecords(ctx, t, shape{}, o)
	}
	return inspectRows(ctx, s, t, o)
}

// inspectRows is InspectTable for a table whose values are objects.
func inspectRows(ctx context.Context, s syntax.Statement, t Table, o Options) (Table, error) {
	newest, found, err := newestShape(ctx, t.Topic, o)
	if err != nil {
		return t, err
	}
	isDebezium := t.Format == FormatDebezium
	// An empty topic may already have schemas in the registry.
	if !found && (t.InferredColumns || isDebezium && len(s.Key) == 0) {
		newest, found = registeredShape(t.Topic, o.Registry)
	}

	b := binderOf(s)
	// If the topic has change events now, any other record in it is a stray. Otherwise a transform unwraps the events,
	// and plain rows are expected.
	t.OnlyEvents = isDebezium && newest.isEvent
	switch {
	case t.InferredColumns && isDebezium && newest.hasDocuments:
		// Every collection has the same two columns, so later records cannot change them.
		t.InferredColumns = false
		t.Columns = documentColumns()
		t.PrimaryKey = b.keyColumns(t, s.Key)
	case t.InferredColumns:
		t.Columns = b.inferColumns(s, t, newest, found)
		t.PrimaryKey = b.keyColumns(t, s.Key)
	}
	if isDebezium && len(s.Key) == 0 {
		// The key may follow later records only if the columns do, since it must be among them.
		t.InferredKey = t.InferredColumns
		t.PrimaryKey = b.inferKey(s, t, newest, found)
	} else if t.OnlyEvents {
		b.checkKey(s, t, newest)
	}
	if b.err != nil {
		return t, b.err
	}

	// Warn of the connector settings that lose information without making any record invalid.
	if isDebezium && t.InferredColumns && newest.losesTypes {
		o.Warn(fmt.Sprintf("topic %s has Protobuf, whose converter leaves out Debezium's logical types: dates and "+
			"times are integers, and timestamptz, uuid and json are text, unless you declare the columns", t.Topic))
	}
	if isDebezium && newest.losesNulls {
		o.Warn(fmt.Sprintf("topic %s has Protobuf without optional fields, so each NULL of the source table reads as "+
			"0 or ''; set value.converter.optional.for.nullables=true in the connector, and take a new snapshot",
			t.Topic))
	}
	return t, checkRecords(ctx, t, newest, o)
}

// RecallIntegers finds the columns that the table's statement declares as integer or smallint, and that the stored
// definition has as bigint. They keep their range, and their sums stay integers.
func (t *Table) RecallIntegers(statement string) {
	parsed, err := syntax.Parse(statement)
	if err != nil || len(parsed) != 1 || len(parsed[0].Types) != len(t.Columns) {
		return
	}
	for i, written := range parsed[0].Types {
		declared, _ := parseType(written) // an unknown type is no integer
		isSmaller := declared == value.TypeInteger() || declared == value.TypeSmallint()
		t.Columns[i].widened = isSmaller && t.Columns[i].Type == value.TypeBigint().String()
	}
}

// RecallFormat sets HasSchema from the table's statement.
func (t *Table) RecallFormat(statement string) {
	parsed, err := syntax.Parse(statement)
	if err != nil || len(parsed) != 1 {
		return
	}
	for _, option := range parsed[0].Options {
		if strings.EqualFold(option.Name.Text, "format") {
			t.HasSchema = slices.Contains([]string{"avro", "protobuf"}, strings.ToLower(option.Value.Text))
		}
	}
}

func (b *binder) inferColumns(s syntax.Statement, t Table, newest shape, found bool) []TableColumn {
	const declare = "declare them, as in CREATE TABLE name (id bigint PRIMARY KEY, total numeric(10,2)) WITH (…)"
	columns := newest.columns()
	switch {
	case !found:
		b.failAs(sqlstate.InvalidTableDefinition, s.Name.Span,
			"cannot infer the columns: topic %q has no rows, and the schema registry has no schema "+
				"for it or is unavailable; wait for the first record, or %s", t.Topic, declare)
	case newest.isEvent && t.Format != FormatDebezium:
		b.failAs(sqlstate.InvalidTableDefinition, s.Name.Span,
			"topic %q has change events; add the option format = 'debezium'", t.Topic)
	case len(columns) == 0:
		b.failAs(sqlstate.InvalidTableDefinition, s.Name.Span,
			"cannot infer the columns: the records of topic %q have no schema; %s", t.Topic, declare)
	}
	b.limitColumns(s.Name.Span, len(columns))
	return columns
}

func (b *binder) inferKey(s syntax.Statement, t Table, newest shape, found bool) (names []string) {
	switch {
	case !found:
		b.failAs(sqlstate.InvalidTableDefinition, s.Name.Span,
			"cannot infer the key: topic %q has no rows; declare a PRIMARY KEY", t.Topic)
	case !newest.hasKey:
		b.failAs(sqlstate.InvalidTableDefinition, s.Name.Span,
			"cannot infer the key: the records of topic %q have none, as for a source table without "+
				"a primary key; declare columns that are unique, as in CREATE TABLE name (PRIMARY KEY (id)) WITH (…), "+
				"and in PostgreSQL give the source table REPLICA IDENTITY FULL", t.Topic)
	case len(newest.key) == 0:
		b.failAs(sqlstate.InvalidTableDefinition, s.Name.Span,
			"cannot infer the key: the keys of topic %q have no fields; declare a PRIMARY KEY", t.Topic)
	}
	for _, field := range newest.key {
		columns := named(t.Columns, syntax.Name{Text: field}, func(c TableColumn) string { return c.Name })
		if len(columns) == 0 {
			b.failAs(sqlstate.InvalidTableDefinition, s.Name.Span,
				"the keys of topic %q have the field %q, which is not a column; "+
					"declare that column, or a PRIMARY KEY", t.Topic, field)
			return nil
		}
		names = append(names, columns[0].Name)
	}
	return names
}

// checkKey rejects a declared key that differs from the key of the change events, because a delete event may have no
// other columns.
func (b *binder) checkKey(s syntax.Statement, t Table, newest shape) {
	// A topic router adds a field such as __dbz__physicalTableIdentifier.
	fields := slices.DeleteFunc(slices.Clone(newest.key), func(name string) bool {
		return strings.HasPrefix(name, "__")
	})
	undeclared := func(field string) bool {
		return !slices.ContainsFunc(t.PrimaryKey, func(name string) bool { return strings.EqualFold(name, field) })
	}
	if len(fields) > 0 && (len(fields) != len(t.PrimaryKey) || slices.ContainsFunc(fields, undeclared)) {
		b.failAs(sqlstate.InvalidTableDefinition, s.Key[0].Span,
			"the PRIMARY KEY must be that of the records of topic %q, which is (%s), because a "+
				"delete may have no other columns; the connector's message.key.columns sets another",
			t.Topic, strings.Join(fields, ", "))
	}
}

// checkRecords decodes the last records as a query would. It fails if a record has an ambiguous value, and warns of
// broken records and of columns that no record has.
func checkRecords(ctx context.Context, t Table, newest shape, o Options) error {
	d := newTableDecoder(t.rowFormat(), t.Topic, decode.New(o.Registry, t.Topic))
	var records, broken int64
	var example string
	lengths := make([]textLengths, len(d.columns))
	err := readTail(ctx, o.Source, t.Topic, longTail, func(r *kgo.Record) error {
		// In a table without a key, a tombstone deletes nothing, and says nothing about the columns.
		if r.Value == nil && len(t.PrimaryKey) == 0 {
			return nil
		}
		records++
		_, err := d.read(r)
		for i, v := range d.cells {
			lengths[i].add(v)
		}
		if err == nil || severityOf(err) == harmless {
			return nil
		}
		err = fmt.Errorf("topic %s, partition %d, offset %d: %w", t.Topic, r.Partition, r.Offset, err)
		if decode.IsTemporary(err) || severityOf(err) == ambiguousValue {
			return err
		}
		if broken == 0 {
			example = syntax.Printable(err.Error())
		}
		broken++
		return nil
	})
	if err != nil || records == 0 {
		return err
	}

	sample := "the last " + human.Count(records, "record", "records")
	// If the format is missing, that explains the broken records, and is the more useful warning.
	if newest.isEvent && t.Format != FormatDebezium {
		o.Warn(fmt.Sprintf("topic %s has change events; to read their rows, use the option format = 'debezium'",
			t.Topic))
	} else if broken > 0 {
		o.Warn(fmt.Sprintf("the table does not fit %d of %s, for example %s", broken, sample, example))
	}
	for i, c := range d.columns {
		// A column that the schema has is no misspelling, even if no record of the sample has set it.
		if !d.seen[i] && !t.InferredColumns && newest.row.Field(c.Name) == nil {
			o.Warn(fmt.Sprintf("topic %s: no record has the column %s, so it is NULL (%s read)",
				t.Topic, syntax.Printable(syntax.Quote(c.Name)), sample))
		}
		if l := lengths[i]; d.Debezium && l.padded && !l.vary && !c.typ.IsChar() {
			o.Warn(fmt.Sprintf("topic %s: the column %s looks like a char(%d), but is text, whose trailing spaces "+
				"count; declare its type, or set the connector's datatype.propagate.source.type=.+[.]BPCHAR",
				t.Topic, syntax.Printable(syntax.Quote(c.Name)), l.first))
		}
	}
	return nil
}

// textLengths finds a column whose values are padded to one length.
type textLengths struct {
	first        int
	seen         bool
	vary, padded bool
}

func (l *textLengths) add(v value.Value) {
	if v.Kind != value.Text {
		return
	}
	length := utf8.RuneCountInString(v.S)
	if !l.seen {
		l.seen = true
		l.first = length
	}
	l.vary = l.vary || length != l.first
	l.padded = l.padded || strings.HasSuffix(v.S, " ")
}
