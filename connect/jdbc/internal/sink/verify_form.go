package sink

import (
	"encoding/hex"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/verify"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// `ottla connect verify` compares the values that the sink would bind with the values that the table returns. But a
// database prints a value differently from how it was bound: 1.50 for 1.5, or the members of JSON in another order.
// This file normalizes both sides to the same text. It never rounds, so a value that its column has rounded or cut
// still shows as a difference.

// A form normalizes the values of one column.
type form struct {
	dialect database.Dialect
	// normalize returns the common form of a text.
	normalize func(string) string
	// needsCast is set if only the database knows how it prints a bound value.
	needsCast bool
	isBit     bool // the column is a MySQL bit, which is bound as a number or as bytes
}

// ofStored returns the normalized text of a value that a query has returned.
func (f form) ofStored(value any) string {
	switch v := value.(type) {
	case []byte:
		if f.isBit {
			return new(big.Int).SetBytes(v).String()
		}
	case float32:
		value = float64(v)
	}
	return f.normalize(database.Text(value))
}

// ofBound returns the normalized text of a value that an encoder has returned. It does not apply if the value needs a
// cast.
func (f form) ofBound(value any) string {
	if text, isText := value.(string); isText {
		return f.normalize(text)
	}
	if f.dialect == database.Postgres {
		var space [32]byte
		return f.normalize(string(database.AppendPostgres(space[:0], value)))
	}
	return f.ofStored(value)
}

// selection returns the SQL that reads a column without a conversion by the driver.
func (m mapper) selection(column *database.Column) string {
	name := m.target.Dialect.Quote(column.Name)
	switch {
	// SQLite's driver parses the text of a column whose declared type is a date. An expression has no declared type.
	case m.target.Dialect == database.SQLite:
		return "+" + name
	case m.target.Dialect == database.MySQL && column.Type == "tinyint": // its driver may return a boolean
		return name + " + 0"
	}
	return name
}

func isNumber(columnType string) bool {
	return isInteger(columnType) ||
		slices.Contains([]string{"tinyint", "year", "numeric", "decimal", "float8", "double"}, columnType)
}

func isBinary(columnType string) bool {
	return strings.HasSuffix(columnType, "binary") || strings.HasSuffix(columnType, "blob") || columnType == "bit"
}

func (m mapper) formOf(column *database.Column) form {
	d := m.target.Dialect
	f := form{dialect: d, normalize: func(text string) string { return text }}
	switch name := column.Type; {
	case d == database.SQLite:
		// Only a column with numeric affinity has a rounding test. Such a column converts text like "1.50" to a number.
		if sqliteRoundingTest(name) != nil {
			f.normalize = plainNumber
		}
	case isNumber(name):
		f.normalize = plainNumber
	case name == "float4", name == "float":
		f.normalize = plainFloat32
	case name == "bpchar", name == "char" && d == database.MySQL:
		// char(n) pads with spaces, as binary(n) below pads with zero bytes.
		f.normalize = func(text string) string { return strings.TrimRight(text, " ") }
	case name == "uuid":
		f.normalize = plainUUID
	case name == "bool" && d == database.Postgres:
		// PostgreSQL prints t and f, whereas the sink binds a boolean field as 1 and 0. The cast is for other fields,
		// such as the string "yes"; the caller drops it for a boolean field.
		f.normalize = plainBool
		f.needsCast = true
	// Text compares as it is, and must not reach the general case for PostgreSQL below. An array of text must reach it,
	// because the server prints {"a"} as {a}. Its type is named "_text", which isText accepts by its suffix.
	case isText(name) && !strings.HasSuffix(column.FullType, "[]"):
	case name == "date", name == "datetime", name == "timestamp":
		f.normalize = plainLocalTime
	case name == "timestamptz":
		f.normalize = plainInstant
	case name == "time":
		f.normalize = plainClock
	// This is an array of numerics. The cast normalizes the array's syntax, but keeps trailing zeros.
	case name == "_numeric":
		f.normalize = plainNumbers
		f.needsCast = true
	case d == database.Postgres, name == "json":
		// For all remaining types of PostgreSQL, and for JSON, the database itself normalizes the bound value.
		f.needsCast = true
	case name == "binary":
		f.normalize = func(text string) string { return strings.TrimRight(text, "\x00") }
	// MySQL returns the members of a set in the order of the column's definition.
	case name == "set":
		f.normalize = func(text string) string { return strings.Join(slices.Sorted(strings.SplitSeq(text, ",")), ",") }
	case name == "bit":
		f.isBit = true
	}
	return f
}

// plainBool returns a boolean of PostgreSQL as the sink binds it.
func plainBool(text string) string {
	switch text {
	case "t":
		return "1"
	case "f":
		return "0"
	}
	return text
}

// plainUUID returns a UUID as PostgreSQL prints it.
func plainUUID(text string) string {
	if len(text) == 36 && text[8] == '-' && text[13] == '-' && text[18] == '-' && text[23] == '-' {
		return strings.ToLower(text)
	}
	digits := strings.ToLower(strings.Trim(strings.ReplaceAll(text, "-", ""), "{}"))
	if len(digits) != 32 {
		return digits
	}
	return strings.Join([]string{digits[:8], digits[8:12], digits[12:16], digits[16:20], digits[20:]}, "-")
}

// skipDigits returns the text after the digits at its start.
func skipDigits(text string) string {
	// The subtraction wraps around for bytes below '0'.
	for text != "" && text[0]-'0' <= 9 {
		text = text[1:]
	}
	return text
}

// plainNumber returns a number without an exponent and without needless zeros.
func plainNumber(text string) string {
	// Most numbers, such as 12 and 12.50, need no parsing.
	if text != "" && text[0]-'1' <= 8 && skipDigits(strings.TrimPrefix(skipDigits(text), ".")) == "" {
		return verify.TrimFraction(text)
	}
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return strconv.FormatInt(n, 10)
	}
	if number, err := connect.ParseDecimal(text); err == nil {
		return verify.TrimFraction(number.String())
	}
	if f, err := strconv.ParseFloat(text, 64); err == nil && (math.IsInf(f, 0) || math.IsNaN(f)) {
		return database.Text(f)
	}
	return text
}

// plainFloat32 returns the shortest text of a number that a float holds exactly, which is how the database prints it.
func plainFloat32(text string) string {
	if f, err := strconv.ParseFloat(text, 64); err == nil && float64(float32(f)) == f {
		text = strconv.FormatFloat(f, 'g', -1, 32)
	}
	return plainNumber(text)
}

// plainNumbers returns an array literal whose elements are plain numbers.
func plainNumbers(literal string) string {
	elements := strings.Split(literal, ",")
	for i, element := range elements {
		number := strings.Trim(element, "{}")
		elements[i] = strings.Replace(element, number, plainNumber(number), 1)
	}
	return strings.Join(elements, ",")
}

// plainInstant returns a time in UTC, without an offset and without needless zeros. Midnight is only a date.
func plainInstant(text string) string {
	utc := strings.TrimSuffix(strings.TrimSuffix(text, "+00:00:00"), "+00")
	if iso, isUTC := strings.CutSuffix(text, "Z"); isUTC {
		utc = strings.Replace(iso, "T", " ", 1)
	}
	if !isPlainTime(utc) {
		t, err := database.ParseTime(text, time.UTC)
		if spelled, isDate := parseSpelledDate(text); isDate {
			t = spelled
		} else if text == "" || err != nil { // such as infinity
			return text
		}
		utc = t.Format(time.DateTime + ".999999999")
	}
	return strings.TrimSuffix(verify.TrimFraction(utc), " 00:00:00")
}

// isPlainTime reports whether a text is a date or a time in the layout of plainInstant, and so needs no parsing.
func isPlainTime(text string) bool {
	// highest has the highest digit that each position allows, and the separators between them.
	const highest = "9999-19-39 29:59:59.999999999"
	isDate := len(text) == len(time.DateOnly)
	if !isDate && (len(text) < len(time.DateTime) || len(text) > len(highest) || text[11:13] > "23") {
		return false
	}
	for i := range len(text) {
		// A separator must match exactly, and a digit must not exceed its limit. The colon is the only separator that
		// sorts after the digits, so limit > '9' keeps a digit from passing in its place.
		if c, limit := text[i], highest[i]; c != limit && (c < '0' || c > limit || limit > '9') {
			return false
		}
	}
	return true
}

// plainLocalTime ignores an offset, as a column without a time zone does.
func plainLocalTime(text string) string {
	rest, isBC := strings.CutSuffix(text, " BC")
	clock := strings.IndexByte(rest, ':')
	// A minus before the first colon belongs to the date.
	if offset := strings.LastIndexAny(rest, "+-Z"); clock >= 0 && offset > clock {
		rest = rest[:offset]
	}
	if isBC {
		rest += " BC"
	}
	return plainInstant(rest)
}

func plainClock(text string) string {
	if clock, _, _, ok := database.ParseClock(text); ok {
		return clock.String()
	}
	return text
}

// storedKey converts a key column's value from a query result to a record value, with which a repair can delete the
// row.
func (m mapper) storedKey(column *database.Column, value any) any {
	text := database.Text(value)
	switch _, isBytes := value.([]byte); {
	case value == nil:
		return nil
	case isBytes && (m.target.Dialect == database.SQLite || isBinary(column.Type)):
		return []byte(text)
	case m.target.Dialect == database.SQLite:
		return value
	case column.Type == "bytea":
		stored, _ := hex.DecodeString(strings.TrimPrefix(text, `\x`)) // the scan has set bytea_output
		return stored
	case m.target.Dialect == database.MySQL && isNumber(column.Type): // MySQL would compare text as a double
		if number, err := connect.ParseDecimal(text); err == nil {
			return number
		}
	}
	return text
}

// appendKeyPart appends the normalized text of one key column. The length prefix keeps the columns apart.
func appendKeyPart(key []byte, text string, isNull bool) []byte {
	if isNull {
		return append(key, '-')
	}
	return append(append(strconv.AppendInt(key, int64(len(text)), 10), ':'), text...)
}

// castSQL returns the SQL that makes the database print a bound value as it would print a stored value, or "" if
// form.ofBound suffices. The cast has no size, so it does not round as the column does.
// expr is the SQL that the sink puts around the parameter when it writes the column, such as "?::jsonb".
func (m mapper) castSQL(f form, column *database.Column, expr string) string {
	switch {
	case m.target.Dialect == database.MySQL && column.Type == "json":
		return "CAST(? AS JSON)"
	// The write converts the value on the server, with CONVERT_TZ or STRING_TO_VECTOR. The cast of a number is left
	// out, because it has the column's scale and would hide rounding.
	case m.target.Dialect == database.MySQL && expr != "?" && !isNumber(column.Type):
		return expr
	case f.needsCast:
		return expr
	}
	return ""
}
