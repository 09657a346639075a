package sink

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// intervalTest returns a function that reports whether a PostgreSQL interval column would silently change a value, so
// that the sink can reject the record. An interval(2) rounds to two digits of a second, and a type with a range of
// fields drops all finer fields: 61 seconds become one minute in an "interval day to minute".
func intervalTest(sizedType string) func(any) bool {
	digits, sized := lastSize(sizedType)
	if !sized {
		digits = postgresFractionDigits
	}
	fields := []string{"year", "month", "day", "hour", "minute", "second"}
	// last is the finest field that the column keeps. A type that does not end in a field's name keeps seconds.
	last := slices.IndexFunc(fields, func(field string) bool { return strings.HasSuffix(sizedType, field) })
	if last < 0 {
		last = len(fields) - 1
	}
	isNonzero := func(number string) bool { return strings.ContainsAny(number, "123456789") }
	return func(v any) bool {
		text := microsecondsAsISO(database.Text(v))
		if fractionDigits(text) > digits {
			return true
		}
		if parts := isoInterval.FindStringSubmatch(text); parts != nil {
			return slices.ContainsFunc(parts[1:][last+1:], isNonzero)
		}
		// Only the server can parse other forms, so assume a loss if the column drops any field.
		return last < len(fields)-1
	}
}

// microsecondsAsISO converts "N microseconds", as the sink encodes a duration, to ISO 8601 without the sign. It returns
// other text as it is.
func microsecondsAsISO(text string) string {
	const (
		second = 1_000_000
		minute = 60 * second
		hour   = 60 * minute
	)
	count, isDuration := strings.CutSuffix(text, " microseconds")
	n, err := strconv.ParseUint(strings.TrimPrefix(count, "-"), 10, 64)
	if !isDuration || err != nil {
		return text
	}
	return fmt.Sprintf("PT%dH%dM%d.%06dS", n/hour, n%hour/minute, n%minute/second, n%second)
}
