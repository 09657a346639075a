package sink

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// Schema evolution must widen a column without losing what it already holds. If a column is decimal(8,2) and its field
// becomes decimal(6,4), neither type holds all values of the other, and the column needs decimal(10,4). This file
// parses the column's type and the type that the sink would create for the field, and computes such a union.

// A typeFit is the result of comparing a column's type with a field's type.
type typeFit int8

const (
	fits         typeFit = iota // the column holds every value of the field
	widens                      // another type holds every value of both
	incompatible                // no such type is known, so the database accepts or rejects each value
)

// family is a group of types that differ only in their size.
type family int8

const (
	otherFamily family = iota
	integers
	decimals
	floats
	characters
	binaries
	bitStrings
	dates
	timestamps
	zonedTimestamps
	times
	zonedTimes
	enums
	sets
)

const (
	unlimited = math.MaxInt32
	// mysqlPrecision is MySQL's limit, which the sink also uses for a decimal of unknown precision.
	mysqlPrecision = 65
	// The decimal digits that a floating-point type always keeps.
	floatDigits  = 6
	doubleDigits = 15
)

// sqlType is a parsed type of PostgreSQL or MySQL.
type sqlType struct {
	sql    string // without the brackets of an array
	array  string // "[]" for an array, or else empty
	family family
	// size is the digits of a number before the point, the length of a string, or the digits of a
	// second's fraction.
	size     int
	scale    int
	unsigned bool
	padded   bool     // char(n), which pads its values with spaces
	labels   []string // of an enum or set, as they are written in its definition
}

// parseType reads a type as the catalog prints it, or as the sink writes it.
func parseType(d database.Dialect, text string) sqlType {
	t := sqlType{sql: strings.TrimRight(text, "[]")}
	if t.sql != text {
		t.array = "[]" // PostgreSQL ignores the number of dimensions
	}
	name := t.sql
	var arguments string
	start := strings.Index(name, "(")
	end := strings.LastIndex(name, ")")
	if 0 <= start && start < end {
		arguments = name[start+1 : end]
		name = name[:start] + name[end+1:]
	}
	name, t.unsigned = strings.CutSuffix(name, " unsigned")
	t.family, t.size = typeFamily(d, name)
	t.padded = name == "char" || name == "character"
	switch {
	case t.family == enums || t.family == sets:
		t.labels = splitLabels(arguments)
		t.size = labelsLength(t.family, t.labels)
	// An unsigned integer ranks above the signed type. An integer's argument is only a display width, and is ignored.
	case t.family == integers && t.unsigned:
		t.size++
	case t.family == decimals && arguments == "":
		t.scale = unlimited
	case t.family == decimals:
		precision, scale, _ := strings.Cut(arguments, ",")
		t.size, _ = strconv.Atoi(precision)
		t.scale, _ = strconv.Atoi(scale)
		t.size -= t.scale
	case t.family != integers && t.family != floats && arguments != "":
		t.size, _ = strconv.Atoi(arguments)
	}
	return t
}

// typeFamily returns the family of a type, and its size if it has no arguments.
func typeFamily(d database.Dialect, name string) (family, int) {
	const maxCharacterBytes = 4
	fraction := postgresFractionDigits
	text := unlimited
	bit := otherFamily // PostgreSQL cannot assign bit(m) to bit(n)
	if d == database.MySQL {
		fraction = 0
		// MySQL limits text in bytes, and size counts characters.
		text = math.MaxUint16 / maxCharacterBytes
		bit = bitStrings
	}
	for _, t := range []struct {
		names  string
		family family
		size   int
	}{
		{"tinyint", integers, 3},
		{"smallint", integers, 5},
		{"mediumint", integers, 7},
		{"int,integer", integers, 10},
		{"bigint", integers, 19},
		{"decimal,numeric", decimals, unlimited},
		{"real,float", floats, floatDigits},
		{"double,double precision", floats, doubleDigits},
		{"char,character,varchar,character varying,longtext", characters, unlimited},
		{"text", characters, text},
		{"tinyblob", binaries, math.MaxUint8},
		{"blob", binaries, math.MaxUint16},
		{"mediumblob", binaries, 1<<24 - 1},
		{"varbinary,longblob,bytea", binaries, unlimited},
		{"bit", bit, 1},
		{"varbit,bit varying", bitStrings, unlimited},
		{"date", dates, 0},
		{"datetime,timestamp,timestamp without time zone", timestamps, fraction},
		{"timestamptz,timestamp with time zone", zonedTimestamps, fraction},
		{"time,time without time zone", times, fraction},
		{"timetz,time with time zone", zonedTimes, fraction},
		{"enum", enums, 0},
		{"set", sets, 0},
	} {
		if slices.Contains(strings.Split(t.names, ","), name) {
			return t.family, t.size
		}
	}
	return otherFamily, 0
}

// splitLabels splits a list of literals at the commas that are outside quotes.
func splitLabels(list string) (labels []string) {
	quoted := false
	start := 0
	for i, c := range list {
		if c == '\'' {
			quoted = !quoted
		} else if c == ',' && !quoted {
			labels = append(labels, list[start:i])
			start = i + 1
		}
	}
	return append(labels, list[start:])
}

// labelsLength returns an upper bound for the length of a value.
func labelsLength(f family, labels []string) (length int) {
	for _, label := range labels {
		if f == sets {
			length += utf8.RuneCountInString(label)
		} else {
			length = max(length, utf8.RuneCountInString(label)-len("''"))
		}
	}
	return length
}

// compare decides whether a column holds the values of a field, for which the sink would create the type field. If the
// result is widens, it also returns the type that the column needs. That type holds the column's current values too, so
// records of an older schema never change it back.
func compare(d database.Dialect, column, field string, isKey bool) (typeFit, string) {
	if d == database.SQLite { // its types have no size
		return fits, ""
	}
	have := parseType(d, column)
	want := parseType(d, field)
	// A key that becomes text would need another collation, and would sort differently.
	if have.array != want.array || isKey && have.isExact() && want.family == characters {
		return incompatible, ""
	}
	switch wider := union(d, have, want); wider {
	case "":
		return incompatible, ""
	case have.sql:
		return fits, ""
	default:
		return widens, wider + have.array
	}
}

func (t sqlType) isExact() bool { return t.family == integers || t.family == decimals }

func (t sqlType) hasLabels() bool { return t.family == enums || t.family == sets }

// union returns a type for the values of both types, which is have.sql if that suffices, or "".
func union(d database.Dialect, have, want sqlType) string {
	const signAndPoint = len("-0.")
	switch {
	case have.sql == want.sql:
		return have.sql
	case have.isExact() && want.isExact():
		return numberUnion(d, have, want)
	// A double holds every int exactly, but not every bigint. For bigints and decimals, only PostgreSQL's unlimited
	// numeric holds both kinds of values.
	case have.family == integers && want.family == floats && have.size < doubleDigits:
		if d == database.MySQL {
			return "double"
		}
		return "double precision"
	case have.isExact() && want.family == floats && d == database.Postgres:
		return "numeric"
	case have.isExact() && want.family == characters && !want.padded:
		// A number can become text only if the text is long enough for all its digits.
		if want.size == unlimited || want.size-signAndPoint-have.scale >= have.size {
			return want.sql
		}
	case have.hasLabels() && want.family == have.family:
		return labelUnion(have, want)
	case have.family == characters && want.family == characters && want.padded && !have.padded && want.size > have.size:
		return fmt.Sprintf("varchar(%d)", want.size) // char would drop the trailing spaces of stored values
	// The column is long enough, but as a char it would pad the new values.
	case have.padded && want.family == characters && !want.padded && want.size <= have.size:
		return fmt.Sprintf("varchar(%d)", have.size)
	case have.family == dates && want.family == timestamps,
		have.hasLabels() && want.family == characters && want.size >= have.size:
		return want.sql
	case have.family == timestamps && want.family == dates,
		have.family == characters && want.hasLabels() && have.size >= want.size:
		return have.sql
	case have.family == want.family && have.family != otherFamily:
		if have.size >= want.size {
			return have.sql
		}
		return want.sql
	}
	return ""
}

func numberUnion(d database.Dialect, have, want sqlType) string {
	if have.family == integers && want.family == integers && have.unsigned == want.unsigned {
		if have.size >= want.size {
			return have.sql
		}
		return want.sql
	}
	// An integer type holds a decimal only if that has fewer digits: smallint has 5 digits, but does not hold 99999.
	if have.family == integers && !have.unsigned && want.scale <= 0 && want.size < have.size {
		return have.sql
	}
	size := max(have.size, want.size)
	scale := max(have.scale, want.scale)
	if d == database.MySQL && size+scale > mysqlPrecision {
		// The union exceeds MySQL's limit. A type with all 65 digits stands for an unknown precision, and may give up
		// digits before the point; strict mode fails the ALTER if a stored value needs them. A type with a known
		// precision must keep its digits.
		size = mysqlPrecision - scale
		for _, t := range []sqlType{have, want} {
			if t.size > size && t.size+t.scale < mysqlPrecision {
				return ""
			}
		}
	}
	// An unsigned decimal is replaced even if it has enough digits, because the field may be negative.
	switch {
	case have.family == decimals && !have.unsigned && size == have.size && scale == have.scale:
		return have.sql
	case scale == unlimited:
		return "numeric"
	}
	return fmt.Sprintf("decimal(%d,%d)", size+scale, scale)
}

// labelUnion returns an enum or set with the labels of both types. New labels are appended, which keeps the numbers of
// the existing labels. The column becomes text if its labels cannot be restated, or if a new label differs from an
// existing label only in case.
func labelUnion(have, want sqlType) string {
	labels := slices.Clone(have.labels)
	// A question mark or a backslash may mean that the catalog does not print a label as it is stored.
	restatable := !strings.ContainsAny(have.sql, `?\`)
	for _, label := range want.labels {
		if slices.Contains(have.labels, label) || slices.Contains(have.labels, catalogLabel(label)) {
			continue
		}
		if slices.ContainsFunc(have.labels, func(old string) bool { return strings.EqualFold(old, label) }) {
			restatable = false
		}
		labels = append(labels, label)
	}
	name, _, _ := strings.Cut(have.sql, "(")
	switch {
	case len(labels) == len(have.labels):
		return have.sql
	case !restatable:
		return "longtext"
	}
	return name + "(" + strings.Join(labels, ",") + ")"
}

// catalogLabel returns a label as MySQL's catalog prints it, with "?" for each character of four bytes.
func catalogLabel(label string) string {
	return strings.Map(func(r rune) rune {
		if r > math.MaxUint16 {
			return '?'
		}
		return r
	}, label)
}
