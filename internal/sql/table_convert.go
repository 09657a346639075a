package sql

import (
	"encoding/base64"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
)

// This file converts a value of a record to the type of its declared column. For Debezium's records without a schema, a
// cast is not enough: a date arrives as a number of days, a timestamp as milliseconds or microseconds, and bytea as
// base64. So the column's type selects the encoding that Debezium uses by default. If a value could be read in two
// ways, like a decimal in base64 whose scale is unknown, the query fails with advice instead of guessing.

// unavailableValue is the marker for a large (TOAST) value that PostgreSQL has left out of an update because it was
// unchanged. The plan step that keeps each key's current row (latest.go) replaces the marker with the value of the
// row's previous version.
func unavailableValue() value.Value { return value.Binary(change.DefaultPlaceholder) }

func isUnavailable(v value.Value) bool {
	return v.Kind == value.Bytea && v.S == change.DefaultPlaceholder
}

// encoding is how the values of a record were written.
type encoding struct {
	debezium  bool   // the defaults of Debezium's connectors apply
	hasSchema bool   // the decoder has already applied the logical types
	protobuf  bool   // ProtobufConverter may write Debezium's logical types as plain numbers and text
	exact     bool   // a value that SQL cannot hold fails the queries that read it, and is not NULL
	standIns  bool   // the record has exact values, which the decoder has put in place of their stand-ins
	documents bool   // JSON's null is a value of a JSON column, and is not read as NULL
	logical   string // the name of the value's schema, if it has one
	connector string // such as "mysql"; "" if unknown
}

// typedColumn is a column of a table with its parsed type.
type typedColumn struct {
	TableColumn
	typ      value.Type
	inferred bool // the type comes from a record's schema, and not from CREATE TABLE
	spelled  bool // the column is json or json[], and keeps its exact text
}

// convert converts a value of a record, which is not NULL, to the column's type. The error's severity says whether only
// this value is lost, the record is invalid, or the query must fail.
func (c *typedColumn) convert(v value.Value, enc encoding) (value.Value, error) {
	written := v
	var err error
	if scalar, isWrapped := c.unwrap(v); isWrapped {
		v = scalar
		written = scalar
	} else if enc.debezium {
		v, err = c.fromDebezium(v, enc)
	} else if c.typ.Kind == value.Date && v.Kind == value.Bigint {
		// Even without format = 'debezium', an integer in a date column counts days since 1970.
		v, err = decode.Logical("io.debezium.time.Date").Convert(v)
	}
	if err != nil && severityOf(err) == ambiguousValue {
		return value.Value{}, err
	}
	if enc.debezium && c.typ.Kind == value.TimeOfDay && v.Kind == value.Interval { // a cast would drop the days
		return value.Value{}, faultf(lostValue, "column %s is %s, and cannot have the %s; MySQL's TIME can be "+
			"negative or exceed 24 hours, so declare the column as interval", c.Name, c.Type, v.Describe())
	}
	// Package decode returns a date or time that SQL cannot hold as text, such as "infinity". The message should quote
	// that text.
	outOfRange := enc.exact && written.Kind == value.Bigint && v.Kind == value.Text
	if outOfRange {
		written = v
	}
	if err == nil && !v.IsNull() {
		v, err = c.cast(v)
	}
	if err == nil {
		return v, nil
	}

	// If the source database really has this value, the change is valid, and only this column is lost. Otherwise the
	// record is broken.
	level := invalidValue
	if enc.debezium && (enc.hasSchema || enc.standIns || isNotFinite(written) || outOfRange) {
		level = lostValue
	}
	return value.Value{}, faultf(level, "column %s is %s, and cannot have the %s%s",
		c.Name, c.Type, written.Describe(), c.advice(written, enc))
}

// unwrap returns the scalar in an object of MongoDB's Extended JSON. A column of text or JSON keeps the object.
func (c *typedColumn) unwrap(v value.Value) (_ value.Value, isWrapped bool) {
	if v.Kind != value.Object || c.typ.Kind == value.Text || c.typ.Kind == value.Null {
		return v, false
	}
	v = decode.FromExtendedJSON(v)
	return v, v.Kind != value.Object
}

// cast casts v to the column's type. If that type was only inferred, a value that has outgrown it is kept as it is, and
// not rounded or rejected, because the source column may have been widened.
func (c *typedColumn) cast(v value.Value) (value.Value, error) {
	typ := c.typ
	// A timestamp(3) states the unit of the numbers in a record without a schema, but an exact value has more digits.
	if c.inferred && v.Kind == value.Text && (typ.Kind == value.TimeOfDay || typ.Kind == value.Timestamp) {
		typ.Sized = false
		typ.Precision = 0
	}
	converted, err := value.CastTo(v, typ)
	if !c.inferred || v.Class() != c.typ.Kind.Class() {
		return converted, err
	}
	if err != nil {
		return v, nil
	}
	if order, _ := value.Compare(v, converted); order != 0 {
		return v, nil
	}
	return converted, nil
}

// advice returns a clause on the likely reason why a value does not fit the column, or "".
func (c *typedColumn) advice(v value.Value, enc encoding) string {
	switch {
	case enc.exact && (isNotFinite(v) || c.typ.Kind.Class() == value.Timestamp && v.Kind == value.Text):
		return "; SQL has no NaN or infinity, and only the years 1 to 9999: change the value, leave the column out " +
			"of the query, or declare it as text"
	case enc.exact && enc.standIns:
		return "; leave the column out of the query, or declare it with a type that holds the value, such as text"
	case enc.exact && enc.hasSchema:
		return "; if its type has changed, " + snapshotAdvice + ", and create the view or the declared table again"
	case isNotFinite(v):
		return ""
	case enc.hasSchema:
		return " (if its type has changed, create the view or the declared table again)"
	case !enc.debezium && c.typ.Kind == value.Timestamp && v.IsNumber(),
		!enc.debezium && c.typ.IsNumber() && isBase64(v):
		return " (if Debezium wrote it, declare the table with format = 'debezium')"
	}
	return ""
}

// isNotFinite reports whether v is how a connector writes an infinity or NaN.
func isNotFinite(v value.Value) bool {
	// Debezium writes PostgreSQL's infinite timestamps as numbers close to the limits of int64.
	const infiniteTime = 9e18
	if v.Kind == value.Bigint {
		return v.N > infiniteTime || v.N < -infiniteTime
	}
	words := []string{"nan", "inf", "-inf", "infinity", "-infinity", "positive_infinity", "negative_infinity"}
	return v.Kind == value.Text && slices.Contains(words, strings.ToLower(v.S))
}

// fromDebezium decodes a value by the logical type that Debezium uses by default for a column of this type. If a schema
// has already converted the value, it no longer has the raw kind, such as an integer for a date, and stays as it is.
func (c *typedColumn) fromDebezium(v value.Value, enc encoding) (value.Value, error) {
	logical := ""
	switch kind := c.typ.Kind; {
	case c.typ.IsNumber() && v.Kind == value.Object:
		logical = "data.VariableScaleDecimal"
	case kind == value.Numeric || kind == value.Double:
		return v, c.checkDecimal(v)
	case kind == value.Bytea && v.Kind == value.Text:
		data, err := base64.StdEncoding.DecodeString(v.S)
		return value.Binary(asString(data)), err
	case kind == value.Array && c.spelled && v.Kind == value.Array && !enc.hasSchema:
		if parsed, ok := c.parseSpelled(v); ok {
			return parsed, nil
		}
	case kind == value.Null && v.Kind == value.Text && (!enc.hasSchema || enc.protobuf && enc.logical == ""):
		// A JSON column arrives as a string that contains the document. Its type has the Kind value.Null, because a
		// document can be of any kind. If a schema names the logical type, the decoder has parsed the string already.
		parse := value.ParseJSON
		if enc.documents {
			parse = value.ParseJSONB
		}
		if c.spelled {
			parse = func(text string) (value.Value, bool) { return value.ParseDocument(text, c.typ) }
		}
		if parsed, ok := parse(v.S); ok {
			return parsed, nil
		}
	case v.Kind != value.Bigint: // all remaining encodings are integers
	case kind == value.Date:
		logical = "time.Date"
	case kind == value.Interval:
		logical = "time.MicroDuration"
	case kind == value.TimeOfDay && c.inMilliseconds() && enc.connector != "mysql" && enc.connector != "mariadb":
		// MySQL and MariaDB are excluded because their connectors write TIME in microseconds at every precision.
		logical = "time.Time"
	case kind == value.TimeOfDay:
		logical = "time.MicroTime"
	case kind == value.Timestamp && c.inMilliseconds():
		logical = "time.Timestamp"
	case kind == value.Timestamp:
		if err := c.checkMicroseconds(v); err != nil {
			return v, err
		}
		logical = "time.MicroTimestamp"
	}
	if logical == "" {
		return v, nil
	}
	return decode.Logical("io.debezium." + logical).Convert(v)
}

// parseSpelled reads a column of json or json[] from the string, or the strings, that a change event has for it.
func (c *typedColumn) parseSpelled(v value.Value) (value.Value, bool) {
	if c.typ.Kind != value.Array {
		return value.ParseDocument(v.S, c.typ)
	}
	if v.Kind != value.Array {
		return v, false
	}
	return value.ParseElements(v, c.typ.Element())
}

func (c *typedColumn) inMilliseconds() bool {
	const digits = 3
	return c.typ.Sized && c.typ.Precision <= digits
}

// checkDecimal rejects the bytes of a decimal, whose scale is only in the schema.
func (c *typedColumn) checkDecimal(v value.Value) error {
	// Text such as "1234" or "Infinity" is valid base64 too, but is meant as a number.
	if !isBase64(v) || isNotFinite(v) || strings.Trim(v.S, "0123456789") == "" {
		return nil
	}
	return faultf(ambiguousValue,
		"ambiguous value %q of column %s: it looks like a decimal in base64, whose scale is not in the record; "+
			"set the connector's decimal.handling.mode to string, or value.converter.decimal.format to NUMERIC, "+
			"or use a converter with schemas", v.S, c.Name)
}

func isBase64(v value.Value) bool {
	if v.Kind != value.Text || v.S == "" {
		return false
	}
	_, err := base64.StdEncoding.Strict().DecodeString(v.S)
	return err == nil
}

// checkMicroseconds rejects a number that is more likely milliseconds, unless the column's type says which it is.
func (c *typedColumn) checkMicroseconds(v value.Value) error {
	// As milliseconds these are the years 1990 and 2100. As microseconds they are six weeks of 1970.
	const (
		firstLikely = 631_152_000_000
		lastLikely  = 4_102_444_800_000
	)
	if c.typ.Sized || v.N < firstLikely || v.N > lastLikely {
		return nil
	}
	return faultf(ambiguousValue,
		"ambiguous value %d of column %s: whether it is milliseconds or microseconds depends on the source column "+
			"and the connector's time.precision.mode; declare the column as timestamp(3) or timestamp(6)", v.N, c.Name)
}
