package sink

import (
	"cmp"
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// This file finds the values that a database rounds or cuts without an error. Such a key is a bad
// record, because several keys could share a row. Any other value causes a warning.

// postgresFractionDigits is the precision of a time or timestamp without a size.
const postgresFractionDigits = 6

// reportLosses makes the encoder of a field warn of the first value that its column does not keep.
func (s *sink) reportLosses(table database.TableID, f *field) {
	cuts := s.encodingLossTest(f)
	rounds := s.lossTest(f)
	if cuts == nil && rounds == nil {
		return
	}
	message := fmt.Sprintf("table %v: column %q has the type %s, which has rounded or cut a value of field %q; "+
		"give the column a type that holds the values, and write the records again",
		table, f.column.Name, cmp.Or(f.column.SizedType, f.column.FullType), f.name)
	encode := f.encode
	warned := s.warnings.has(message)
	f.encode = func(v any) (any, error) {
		encoded, err := encode(v)
		if err != nil || warned {
			return encoded, err
		}
		lost := cuts != nil && cuts(v) || rounds != nil && rounds(encoded)
		switch {
		case !lost, f.isRounded != nil && f.isRounded(encoded): // such a key is not written
		case s.stale: // the user may have widened the column, so Put reads the catalog again
			return nil, errors.New("the column may not hold the value")
		default:
			warned = true
			s.warnOfLoss(message)
		}
		return encoded, nil
	}
}

// lossTest returns a function that reports whether a column changes an encoded value, or nil if it
// changes none.
func (s *sink) lossTest(f *field) func(any) bool {
	if s.target.Dialect == database.SQLite {
		return sqliteRounds(f.column.Type)
	}
	column := *f.column
	size, sized := lastSize(column.SizedType)
	var isArray bool
	column.Type, isArray = strings.CutPrefix(column.Type, "_")
	switch {
	case isArray && f.schema.Type == connect.TypeArray:
		return anyElement(s.lossTest(&field{schema: f.schema.Value, column: &column}))
	case column.Type == "varchar" && sized:
		return cutsSpaces(size)
	case (column.Type == "float" || column.Type == "double") && sized: // MySQL's float(M,D)
		return roundsNumber(size)
	case column.Type == "money":
		const usualScale = 2 // lc_monetary decides
		return roundsNumber(usualScale)
	}
	return s.roundingTest(&field{schema: f.schema, column: &column})
}

// encodingLossTest returns a function that reports whether the encoder drops digits of a second from
// a record's value, or nil if it drops none.
func (s *sink) encodingLossTest(f *field) func(any) bool {
	name := cmp.Or(s.semantic(f.schema), f.schema.Name)
	d := s.target.Dialect
	finerThan := func(unit, kept time.Duration) func(any) bool {
		return func(v any) bool {
			n, _ := strconv.ParseInt(database.Text(v), 10, 64)
			return n%int64(kept/unit) != 0 && -infiniteCount < n && n < infiniteCount
		}
	}
	switch {
	case d == database.Postgres && strings.Contains(strings.ToLower(name), "timestamp"): // the server gets all digits
	case name == listedTimestamp && d == database.SQLite && !s.target.DatesAsText():
		return finerThan(s.timestampUnit, time.Millisecond)
	case name == listedTimestamp:
		return finerThan(s.timestampUnit, time.Microsecond)
	case name == "time.NanoDuration" && f.column.Type == "interval",
		(name == "time.NanoTime" || name == "time.NanoTimestamp") && !isInteger(f.column.Type):
		return finerThan(time.Nanosecond, time.Microsecond)
	case strings.HasPrefix(name, "time.Iso"), strings.HasPrefix(name, "time.Zoned"):
		return func(v any) bool { return fractionDigits(database.Text(v)) > postgresFractionDigits }
	}
	return nil
}

// sqliteRounds returns the test for a declared type, from which SQLite derives the column's affinity.
// A column with a numeric one stores a number as an integer of 64 bits or as a double.
func sqliteRounds(declared string) func(any) bool {
	has := func(parts ...string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(declared, part) })
	}
	if !has("int") && (declared == "" || has("char", "clob", "text", "blob")) {
		return nil
	}
	keepsIntegers := has("int") || !has("real", "floa", "doub") //nolint:misspell // a rule of SQLite
	rounds := roundsFloat(64)
	return func(v any) bool {
		switch v := v.(type) {
		case int64:
			return !keepsIntegers && rounds(v)
		case string:
			_, err := strconv.ParseInt(v, 10, 64)
			return (err != nil || !keepsIntegers) && rounds(v)
		}
		return false
	}
}

// anyElement applies the test for a number or a time to the elements of an array literal.
func anyElement(test func(any) bool) func(any) bool {
	if test == nil {
		return nil
	}
	return func(v any) bool {
		elements := strings.FieldsFunc(database.Text(v), func(r rune) bool { return strings.ContainsRune(`{}",`, r) })
		return slices.ContainsFunc(elements, func(e string) bool { return test(e) })
	}
}

// cutsSpaces returns the test for a varchar, which rejects a longer value unless the excess is spaces.
func cutsSpaces(length int) func(any) bool {
	return func(v any) bool {
		text, _ := v.(string)
		return strings.HasSuffix(text, " ") && utf8.RuneCountInString(text) > length &&
			utf8.RuneCountInString(strings.TrimRight(text, " ")) <= length
	}
}

// roundingTest returns a function that reports whether a column rounds an encoded value, or nil if it
// rounds none.
func (s *sink) roundingTest(f *field) func(any) bool {
	if s.target.Dialect == database.SQLite { // its column types have no precision
		return nil
	}
	digits, sized := lastSize(f.column.SizedType)
	switch name := f.column.Type; {
	case isInteger(name), name == "tinyint":
		return roundsNumber(0)
	case (name == "numeric" || name == "decimal") && sized:
		return roundsNumber(digits)
	case name == "float4", name == "float":
		if f.schema.Type == connect.TypeFloat32 {
			return nil
		}
		return roundsFloat(32)
	case name == "float8", name == "double":
		return roundsFloat(64)
	case name == "date":
		return roundsToDate()
	case name == "interval":
		return roundsInterval(f.column.SizedType)
	case strings.HasPrefix(name, "time"), name == "datetime":
		if !sized && s.target.Dialect == database.Postgres {
			digits = postgresFractionDigits
		}
		isClock := name == "time" || name == "timetz"
		return func(v any) bool {
			text := database.Text(v)
			return fractionDigits(text) > digits || (isClock && hasDate(text))
		}
	}
	return nil
}

// lastSize returns the last number in the parentheses of a type: its scale, or its digits of a second.
func lastSize(sizedType string) (size int, ok bool) {
	start, _, closed := strings.Cut(sizedType, ")")
	size, err := strconv.Atoi(start[strings.LastIndexAny(start, "(,")+1:])
	return size, closed && err == nil
}

// fractionDigits counts the digits after the first point, without trailing zeros.
func fractionDigits(text string) int {
	_, rest, _ := strings.Cut(text, ".")
	fraction := rest[:len(rest)-len(strings.TrimLeft(rest, "0123456789"))]
	return len(strings.TrimRight(fraction, "0"))
}

// exactNumber returns the number that an encoded value has in decimal notation, or nil.
func exactNumber(v any) *big.Rat {
	parsed, err := connect.ParseDecimal(database.Text(v)) // which bounds the exponent
	if err != nil {
		return nil
	}
	number, _ := new(big.Rat).SetString(parsed.String())
	return number
}

// roundsNumber returns the test for a column with a scale, which PostgreSQL allows to be negative.
func roundsNumber(scale int) func(any) bool {
	factor, _ := new(big.Rat).SetString("1e" + strconv.Itoa(scale))
	return func(v any) bool {
		if _, whole := v.(int64); whole && scale >= 0 {
			return false
		}
		if text := database.Text(v); scale >= 0 && !strings.ContainsAny(text, "eE") {
			return fractionDigits(text) > scale
		}
		number := exactNumber(v)
		return number != nil && !number.Mul(number, factor).IsInt()
	}
}

// roundsFloat returns the test for a floating-point column. A value is kept if it is printed as it came.
func roundsFloat(bits int) func(any) bool {
	return func(v any) bool {
		if _, isDouble := v.(float64); bits == 64 && (isDouble || isShortNumber(v)) {
			return false
		}
		number := exactNumber(v)
		if number == nil {
			return false
		}
		nearest, _ := number.Float64()
		stored := exactNumber(strconv.FormatFloat(nearest, 'f', -1, bits))
		return stored == nil || stored.Cmp(number) != 0
	}
}

// isShortNumber reports whether a value has so few digits that a double keeps them.
func isShortNumber(v any) bool {
	text := database.Text(v)
	return len(text) <= doubleDigits && !strings.ContainsAny(text, "eE")
}

func roundsToDate() func(any) bool {
	afterMidnight := regexp.MustCompile(`^\d+-\d+-\d+[ T][0:.]*[1-9]`)
	return func(v any) bool { return afterMidnight.MatchString(database.Text(v)) }
}

// hasDate reports whether a time of day starts with a date. That of a Time in Kafka Connect is the epoch.
func hasDate(text string) bool {
	date, _, _ := strings.Cut(text, ":")
	return strings.Count(date, "-") >= 2 && !strings.HasPrefix(date, "1970-01-01")
}
