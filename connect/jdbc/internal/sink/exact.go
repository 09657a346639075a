package sink

import (
	"cmp"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// A record has null for NaN in a Decimal, and the text "NaN" as the field's exact value. This file decides whether a
// column can hold such a text. The database cannot be left to decide: a bigint column would take the bit string 0010
// for the number 10.

// encodeField is encode for a value that may be an exactvalue.Value. It also returns the value that it has encoded,
// which is the stand-in if the column cannot hold the text. An exact value needs no further checks.
func (m mapper) encodeField(f *field, value any) (bound, encoded any, err error) {
	if v, isExact := value.(exactvalue.Value); isExact {
		return m.encodeExact(f, v)
	}
	bound, err = m.encode(f, value)
	return bound, value, err
}

func (m mapper) encodeExact(f *field, v exactvalue.Value) (bound, encoded any, _ error) {
	if text, fits := m.exactText(f, v); fits {
		if rounds := m.lossTest(f); rounds == nil || !rounds(text) {
			return text, v, nil
		}
	}
	if v.Equivalent || m.acceptsStandIns {
		return m.encodeField(f, v.StandIn)
	}
	return nil, v, badRecordf("table %v: column %q has the type %s, which cannot hold the exact value of field %q; "+
		"give the column a type that holds it, such as text, or set %s to write null or an approximation",
		f.column.Table, f.column.Name, cmp.Or(f.column.SizedType, f.column.FullType), f.name, badrecord.AcceptStandIns)
}

// exactText returns the text to bind, and whether the column has a type that reads it with its meaning.
func (m mapper) exactText(f *field, v exactvalue.Value) (text string, fits bool) {
	if text, isTime := m.finerTime(f, v); isTime {
		return text, fractionDigits(text) == fractionDigits(v.Text)
	}
	column := f.column
	name := strings.TrimPrefix(f.schema.Name, "io.debezium.") // also for Confluent's sink, unlike mapper.semantic
	isDuration := strings.HasSuffix(name, "Duration") || name == "time.Interval"
	isPostgres := m.target.Dialect == database.Postgres
	switch {
	case m.isSQLiteDecimal(column): // the stand-in is stored as a number
		fits = !v.Equivalent
	case strings.HasSuffix(column.FullType, "[]"):
		fits = f.schema.Type == connect.TypeArray
	// The other rows of a text column have these types in another notation, which an equivalent value should keep.
	case isText(column.Type) && column.Type != "uuid":
		fits = !v.Equivalent || !isDuration && f.schema.Type != connect.TypeArray
	case f.schema.Type == connect.TypeArray:
	case name == "data.Bits":
		size, _ := lastSize(column.SizedType)
		fits = isPostgres && (column.Type == "varbit" || column.Type == "bit" && size == len(v.Text))
	case isDuration:
		fits = column.Type == "interval"
	case name == "time.ZonedTime":
		fits = column.Type == "timetz"
	case m.timeKindOf(f.schema) == clockKind:
		fits = column.Type == "interval" || column.Type == "time" && m.target.Dialect == database.MySQL
	case m.timeKindOf(f.schema) == momentKind:
		fits = m.holdsDate(column, v.Text)
	case !strings.HasPrefix(name, "time."):
		fits = m.holdsNumber(column, v.Text)
	}
	return v.Text, fits
}

// finerTime encodes the exact value of Connect's Timestamp or Time, which has more digits than milliseconds. It uses
// the field's encoder, so that the settings for time zones apply as they do to the other rows.
func (m mapper) finerTime(f *field, v exactvalue.Value) (text string, isTime bool) {
	standIn, isTime := v.StandIn.(time.Time)
	exact, err := time.Parse(time.DateTime, v.Text)
	if f.schema.Name == connect.TimeName {
		exact, err = time.Parse(time.DateTime, "1970-01-01 "+v.Text)
	}
	if !isTime || err != nil || !exact.Truncate(time.Millisecond).Equal(standIn) {
		return "", false
	}
	encoded, _ := f.encode(exact) // without a result, the text lacks the fraction
	text, _ = encoded.(string)
	return text, true
}

// holdsDate reports whether a column holds a date that its field cannot. Only MySQL has dates that do not exist, and
// its sql_mode may reject them, so a config that accepts stand-ins does not rely on that.
func (m mapper) holdsDate(column *database.Column, text string) bool {
	date, _, _ := strings.Cut(text, " ")
	_, err := time.Parse(time.DateOnly, date)
	exists := err == nil || len(date) > len(time.DateOnly) // Parse rejects the years after 9999
	switch {
	case timeKindOfColumn(column) != momentKind, column.Type == "timestamptz":
		return false
	case m.target.Dialect == database.Postgres:
		return exists
	}
	return err == nil || !m.acceptsStandIns
}

func (m mapper) holdsNumber(column *database.Column, text string) bool {
	isFinite := exactNumber(text) != nil
	switch m.target.Dialect {
	case database.SQLite:
		return true
	case database.MySQL:
		return isFinite && (column.Type == "decimal" || strings.HasPrefix(column.FullType, "bigint") &&
			strings.Contains(column.FullType, "unsigned"))
	default:
		_, isSized := lastSize(column.SizedType)
		// A numeric with a precision holds NaN, but no infinity.
		return strings.HasPrefix(column.Type, "float") ||
			column.Type == "numeric" && (isFinite || text == "NaN" || !isSized)
	}
}
