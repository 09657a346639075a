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
	keys    *Encoder // encodes the primary key; nil unless a _key was added as the last column
	rows    []Change
}

// newAssignment matches the columns of a query with the columns of a table, by name. The records get all columns of the
// table, and any further fields that the statement names.
func newAssignment(t *Table, given []Column, zone value.SessionZone) *assignment {
	a := &assignment{given: given, zone: zone}
	add := func(name string, typ value.Type) {
		a.columns = append(a.columns, Column{Name: name, Type: typ})
		a.from = append(a.from, slices.IndexFunc(given, func(c Column) bool { return c.Name == name }))
	}
	has := func(name string) bool {
		return slices.ContainsFunc(a.columns, func(c Column) bool { return c.Name == name })
	}
	var keyColumns []Column
	for _, c := range t.Columns {
		if t.isPseudo(c) && !isRecordColumn(c.Name) { // an INSERT cannot set a column such as _offset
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
	for _, c := range given {
		if !has(c.Name) {
			add(c.Name, value.Type{})
		}
	}
	// The versions of a row need one key, so that they are in one partition and compaction keeps the last.
	if len(a.key) > 0 && !has("_key") {
		a.keys = newEncoder(keyColumns)
		add("_key", value.Type{})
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

func (a *assignment) convert(given value.Row) (row value.Row, err error) {
	row = make(value.Row, len(a.columns))
	for i, from := range a.from {
		if from < 0 || given[from].IsNull() {
			continue
		}
		c := a.columns[i]
		if row[i], err = a.assign(given[from], a.given[from].Type, c.Type); err != nil {
			return nil, sqlstate.Errorf(sqlstate.Of(err), "column %s is %s, and cannot have the %s",
				c.Name, c.Type, given[from].Describe())
		}
	}

	for _, i := range a.notNull {
		if row[i].IsNull() {
			return nil, sqlstate.Errorf(notNullViolation, "null value in column %q violates its NOT NULL constraint",
				a.columns[i].Name)
		}
	}
	var key value.Row
	for _, i := range a.key {
		if row[i].IsNull() {
			return nil, sqlstate.Errorf(notNullViolation, "column %s is part of the primary key, and cannot be NULL",
				a.columns[i].Name)
		}
		// Equal values, such as 1.0 and 1.00, must give the same Kafka key.
		key = append(key, value.Canonical(row[i]))
	}
	// A key of one column is its plain value. A longer key is a JSON object.
	last := len(row) - 1
	switch {
	case a.keys == nil:
	case len(key) == 1:
		row[last] = key[0]
	default:
		row[last] = value.String(string(a.keys.Encode(key).Value))
	}
	return row, nil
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
