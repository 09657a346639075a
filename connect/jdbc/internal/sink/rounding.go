package sink

import (
	"math/big"
	"regexp"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// This file finds the keys that a column would round, so that several of them could share a row.

// postgresFractionDigits is the precision of a time or timestamp without a size.
const postgresFractionDigits = 6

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
	case strings.HasPrefix(name, "time"), name == "datetime":
		if !sized && s.target.Dialect == database.Postgres {
			digits = postgresFractionDigits
		}
		return func(v any) bool { return fractionDigits(database.Text(v)) > digits }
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
		number := exactNumber(v)
		return number != nil && !number.Mul(number, factor).IsInt()
	}
}

// roundsFloat returns the test for a floating-point column. A value is kept if it is printed as it came.
func roundsFloat(bits int) func(any) bool {
	return func(v any) bool {
		number := exactNumber(v)
		if number == nil {
			return false
		}
		nearest, _ := number.Float64()
		stored := exactNumber(strconv.FormatFloat(nearest, 'f', -1, bits))
		return stored == nil || stored.Cmp(number) != 0
	}
}

func roundsToDate() func(any) bool {
	afterMidnight := regexp.MustCompile(`^\d+-\d+-\d+[ T][0:.]*[1-9]`)
	return func(v any) bool { return afterMidnight.MatchString(database.Text(v)) }
}
