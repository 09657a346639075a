package sql

import (
	"errors"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
)

const notNullViolation sqlstate.Code = "23502"

// assignment is an Output that turns the rows of an INSERT's query into rows of a declared table. Given the table
// orders (id int PRIMARY KEY, total numeric(10,2), note text), INSERT INTO orders VALUES (1, 9.5) becomes a row with id
// 1, total 9.50, note NULL and the Kafka key 1. Brokers accept any bytes, so types and NOT NULL are checked here,
// before the row is written.
type assignment struct {
	Output
	zone    value.SessionZone
	given   []Column // of the query's rows
	columns []Column // of the rows that it writes
	from    []int    // for each column, its index in the query's rows, or -1
	key     []int    // the indexes of the columns of the primary key
	notNull []int    // the indexes of the columns that are declared NOT NULL
	keys    *Encoder // encodes the primary key; nil if the table has none
	// record is the index of the query's * or _value, or -1. Its fields fill the columns that the query does not name.
	record           int
	table            *Table
	copiesTombstones bool // NULL in the column record is a tombstone, and not a row of an outer join
	lenient          bool // a value that cannot be converted is NULL
	rows             []Change
}

// hasFields reports whether the values of a table's records are objects, and not the column _value.
func (t Table) hasFields() bool {
	return slices.ContainsFunc(t.Columns, func(c TableColumn) bool { return !t.isPseudo(c) })
}

// isWritable reports whether a statement can set a column, unlike _offset, or _value beside the fields that are in it.
func (t Table) isWritable(c TableColumn) bool {
	return !t.isPseudo(c) || isRecordColumn(c.Name) || c.Name == TextColumn && !t.hasFields()
}

// newAssignment matches the columns of a query with the columns of a table, by name. The records get all columns of the
// table, and any further fields that the statement names.
func newAssignment(t *Table, given []Column, zone value.SessionZone) *assignment {
	a := &assignment{given: given, zone: zone, table: t}
	hasFields := t.hasFields()
	a.record = slices.IndexFunc(given, func(c Column) bool { return c.Star || hasFields && c.Name == TextColumn })
	add := func(name string, typ value.Type) {
		a.columns = append(a.columns, Column{Name: name, Type: typ})
		a.from = append(a.from, slices.IndexFunc(given, func(c Column) bool { return c.Name == name }))
	}
	has := func(name string) bool {
		return slices.ContainsFunc(a.columns, func(c Column) bool { return c.Name == name })
	}
	var keyColumns []Column
	for _, c := range t.Columns {
		if !t.isWritable(c) {
			continue
		}
		if slices.Contains(t.PrimaryKey, c.Name) {
			a.key = append(a.key, len(a.columns))
			keyColumns = append(keyColumns, Column{Name: c.Name})
		}
		if c.NotNull {
			a.notNull = append(a.notNull, len(a.columns))
		}
		typ, _ := value.ParseType(c.Type) // checkSupported has accepted it
		add(c.Name, typ)
	}
	for i, c := range given {
		if i == a.record { // the record keeps the fields that the table lacks
			a.columns = append(a.columns, Column{Star: true})
			a.from = append(a.from, i)
		} else if !has(c.Name) {
			add(c.Name, value.Type{})
		}
	}
	// The versions of a row need one key, so that they are in one partition and compaction keeps the last.
	if len(a.key) > 0 {
		a.keys = newEncoder(keyColumns)
		if !has("_key") {
			add("_key", value.Type{})
		}
	}
	return a
}

func (a *assignment) Write(rows []Change) error {
	a.rows = a.rows[:0]
	for _, c := range rows {
		row, err := a.convert(c.Value)
		if err != nil {
			return err
		}
		a.rows = append(a.rows, Change{Value: row})
	}
	return a.Output.Write(a.rows)
}

// convert returns a row with a.columns.
func (a *assignment) convert(given value.Row) (row value.Row, err error) {
	var record value.Value
	if a.record >= 0 {
		if record, err = a.fieldsOf(given[a.record]); err != nil {
			return nil, err
		}
		if record.IsNull() && !a.copiesTombstones {
			record = value.Value{Kind: value.Object, S: "{}"}
		}
	}
	row = make(value.Row, len(a.columns))
	for i, c := range a.columns {
		var v value.Value
		var typ value.Type
		switch from := a.from[i]; {
		case c.Star:
			row[i] = a.undeclaredFields(record)
			continue
		case from >= 0:
			v = given[from]
			typ = a.given[from].Type
		case !isWritablePseudo(c.Name):
			v, _ = record.Member(c.Name, false)
		}
		if v.IsNull() {
			continue
		}
		if row[i], err = a.assign(v, typ, c.Type); err != nil && a.lenient {
			row[i] = value.Value{}
		} else if err != nil {
			return nil, sqlstate.Errorf(sqlstate.Of(err), "column %s is %s, and cannot have the %s",
				c.Name, c.Type, v.Describe())
		}
	}
	// A copied tombstone has only the key of its record, which names the row that it deletes.
	if at := a.recordKey(); a.record >= 0 && record.IsNull() && at >= 0 && !row[at].IsNull() {
		return row, nil
	}
	return row, a.complete(row)
}

// fieldsOf returns the object in a * or a _value, or NULL for a tombstone.
func (a *assignment) fieldsOf(v value.Value) (value.Value, error) {
	if v.IsNull() || v.Kind == value.Object {
		return v, nil
	}
	if parsed, isJSON := value.ParseJSON(v.S); isJSON && (parsed.IsNull() || parsed.Kind == value.Object) {
		return parsed, nil
	}
	return v, sqlstate.Errorf(sqlstate.InvalidTextRepresentation,
		"a row of a table must be an object, but the record has the %s", v.Describe())
}

// undeclaredFields returns an object without the members that have filled columns. The encoder would hide only those
// whose names have the same case.
func (a *assignment) undeclaredFields(record value.Value) value.Value {
	if record.IsNull() {
		return record
	}
	text := []byte{'{'}
	for it := record.Items(); it.Next(); {
		name := it.Name()
		if slices.ContainsFunc(a.table.Columns, func(c TableColumn) bool { return strings.EqualFold(c.Name, name) }) {
			continue
		}
		if len(text) > 1 {
			text = append(text, ',')
		}
		text = append(append(value.AppendQuoted(text, name), ':'), it.Raw()...)
	}
	return value.Value{Kind: value.Object, S: asString(append(text, '}'))}
}

// recordKey returns the index of the column _key, or -1.
func (a *assignment) recordKey() int {
	return slices.IndexFunc(a.columns, func(c Column) bool { return c.Name == "_key" })
}

// complete checks the constraints of a converted row, and gives it a _key unless it has one.
func (a *assignment) complete(row value.Row) error {
	for _, i := range a.notNull {
		if row[i].IsNull() {
			return sqlstate.Errorf(notNullViolation, "null value in column %q violates its NOT NULL constraint",
				a.columns[i].Name)
		}
	}
	for _, i := range a.key {
		if row[i].IsNull() {
			return sqlstate.Errorf(notNullViolation, "column %s is part of the primary key, and cannot be NULL",
				a.columns[i].Name)
		}
	}
	if at := a.recordKey(); a.keys != nil && row[at].IsNull() {
		row[at] = a.keyOf(row)
	}
	return nil
}

// keyOf returns the Kafka key of a row. A key of one column is its plain value. A longer key is a JSON object.
func (a *assignment) keyOf(row value.Row) value.Value {
	// Equal values, such as 1.0 and 1.00, must give the same Kafka key.
	key := each(a.key, func(i int) value.Value { return value.Canonical(row[i]) })
	if len(key) == 1 {
		return key[0]
	}
	return value.String(string(a.keys.Encode(key).Value))
}

// assign converts a value that is not NULL to a column's type. Unlike a cast, it rejects text that is too long, unless
// only spaces would be cut off.
func (a *assignment) assign(v value.Value, from, to value.Type) (value.Value, error) {
	switch {
	case from == value.TypeJSONB() && to == value.TypeJSON():
		v, _ = value.ParseDocument(string(value.AppendJSONB(nil, v)), to) // the text of jsonb is valid
	case !hasItems(v): // a string gives its content, as when the column of a persistent INSERT is read
	case from == value.TypeJSONB() && to.Kind == value.Text:
		v = value.String(string(value.AppendJSONB(nil, v)))
		from = value.TypeText()
	case from == value.TypeJSON() && to.Kind == value.Text:
		v = value.String(string(value.AppendJSONText(nil, v)))
		from = value.TypeText()
	}
	converted, err := value.CastInZone(v, from, to, a.zone.Location())
	if err != nil || to.Kind != value.Text || !to.Sized {
		return converted, err
	}
	// The cast to varchar(n) or char(n) has cut the text silently, so compare it with the whole text.
	whole, err := value.CastInZone(v, from, value.TypeText(), a.zone.Location())
	if err == nil && strings.TrimRight(whole.S, " ") != strings.TrimRight(converted.S, " ") {
		err = sqlstate.With(sqlstate.StringDataRightTruncation, errors.New("value too long"))
	}
	return converted, err
}
