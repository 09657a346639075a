package rows

import (
	"math"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/reshape"
	"ottla.dev/ottla/internal/iceberg/datafile"
)

// Iceberg stores dates as days, and times and timestamps as microseconds. Records have them as ISO 8601 text, as
// time.Time, or as integers whose unit only the schema's name shows: 7 is 7 ms in io.debezium.time.Timestamp, but 7 µs
// in MicroTimestamp. An integer without such a name counts as days in a date column, and as milliseconds otherwise. A
// value that would lose precision is rejected.

const (
	day           = 24 * time.Hour
	secondsPerDay = int64(day / time.Second)

	// PostgreSQL's infinite timestamps are stored as this value and its negative, which DuckDB reads as infinity.
	infinityMicros = math.MaxInt64
	// Debezium's values for the infinite timestamps, in milliseconds.
	infinityMillis      = 9223372036825200000
	minusInfinityMillis = -9223372036832400000

	// A number whose schema names no unit must be before the year 10000. A larger number is most likely in another unit
	// than the sink assumes.
	maxPlainDays   = 2_932_897
	maxPlainMillis = maxPlainDays * secondsPerDay * 1000

	// nanosLayout is as long as the longest fraction that package time does not cut off.
	nanosLayout = ".000000000"
)

// SchemaName returns the name of a schema, or "" for nil.
func SchemaName(schema *connect.Schema) string {
	if schema == nil {
		return ""
	}
	return schema.Name
}

// IsDebeziumTime reports whether a number is a date, a time or a duration, in a unit that its schema names.
func IsDebeziumTime(name string) bool { return strings.HasPrefix(name, "io.debezium.time.") }

// parseTime tries each layout. Times without an offset are in UTC.
func parseTime(text string, layouts ...string) (_ time.Time, ok bool) {
	// time.Parse silently drops digits beyond nanoseconds, so reject them first, unless they are zeros.
	if dot := strings.IndexAny(text, ".,"); dot >= 0 {
		digits := text[dot+1:]
		digits = digits[:len(digits)-len(strings.TrimLeft(digits, "0123456789"))]
		if len(strings.TrimRight(digits, "0")) >= len(nanosLayout) {
			return time.Time{}, false
		}
	}
	for _, layout := range layouts {
		if t, err := time.Parse(layout, text); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

func (c *Column) appendDate(row datafile.Row, schema *connect.Schema, value any) (datafile.Row, error) {
	name := SchemaName(schema)
	days, isInteger := reshape.Int64(value)
	t, isTime := value.(time.Time)
	text, isText := value.(string)
	switch {
	// The schema states that the unit is days, so the plausibility check of the next case does not apply.
	case isInteger && name == debeziumDate:
	case isInteger && !IsDebeziumTime(name):
		if days <= -maxPlainDays || days >= maxPlainDays {
			return nil, c.mismatch(schema, value, "the value is out of range as days since 1970")
		}
	case isText:
		t, ok := parseTime(strings.TrimSuffix(text, "Z"), time.DateOnly)
		if !ok {
			return nil, c.mismatch(schema, value, invalidText)
		}
		days = t.Unix() / secondsPerDay
	// Connect's Time is a time.Time too, but its date is always 1970-01-01 and means nothing.
	case isTime && name != connect.TimeName:
		if t.Unix()%secondsPerDay != 0 || t.Nanosecond() != 0 {
			return nil, c.mismatch(schema, value, "the time of day would be lost")
		}
		days = t.Unix() / secondsPerDay
	default:
		return nil, c.mismatch(schema, value, "")
	}
	if days < math.MinInt32 || days > math.MaxInt32 {
		return nil, c.mismatch(schema, value, outOfRange)
	}
	return row.AppendInt(int32(days)), nil
}

// microsOf converts a count of a unit. If it cannot, it returns the reason.
func microsOf(n int64, unit time.Duration) (micros int64, reason string) {
	if unit == time.Nanosecond {
		if n%int64(time.Microsecond) != 0 {
			return 0, wouldRound
		}
		return n / int64(time.Microsecond), ""
	}
	factor := unit.Microseconds()
	if n > math.MaxInt64/factor || n < math.MinInt64/factor {
		return 0, outOfRange
	}
	return n * factor, ""
}

// microsSinceEpoch is microsOf for a point in time.
func microsSinceEpoch(t time.Time) (micros int64, reason string) {
	const maxSeconds = math.MaxInt64/int64(time.Second/time.Microsecond) - 1
	switch seconds := t.Unix(); {
	case seconds > maxSeconds || seconds < -maxSeconds:
		// UnixMicro would overflow. The time is either one of Debezium's infinities or out of range.
		return timestampMicros(t.UnixMilli(), time.Millisecond)
	case t.Nanosecond()%int(time.Microsecond) != 0:
		return 0, wouldRound
	}
	return t.UnixMicro(), ""
}

// timestampMicros is microsOf that also knows Debezium's infinities.
func timestampMicros(n int64, unit time.Duration) (micros int64, reason string) {
	switch {
	case n == math.MaxInt64, unit == time.Millisecond && n == infinityMillis:
		return infinityMicros, ""
	case n == math.MinInt64, unit == time.Millisecond && n == minusInfinityMillis:
		return -infinityMicros, ""
	}
	return microsOf(n, unit)
}

func (c *Column) appendTime(row datafile.Row, schema *connect.Schema, value any) (datafile.Row, error) {
	name := SchemaName(schema)
	n, isInteger := reshape.Int64(value)
	t, isTime := value.(time.Time)
	text, isText := value.(string)
	var micros int64
	var reason string
	switch {
	case isInteger && name == debeziumMicroTime:
		micros = n
	case isInteger && name == debeziumNanoTime:
		micros, reason = microsOf(n, time.Nanosecond)
	case isInteger && (name == debeziumTime || !IsDebeziumTime(name)):
		micros, reason = microsOf(n, time.Millisecond)
	case isTime:
		micros, reason = microsSinceEpoch(t)
	case isText:
		const onEpochDay = "1970-01-01 "
		t, ok := parseTime(onEpochDay+strings.TrimSuffix(text, "Z"), time.DateTime, "2006-01-02 15:04")
		if !ok {
			return nil, c.mismatch(schema, value, invalidText)
		}
		micros, reason = microsSinceEpoch(t)
	default:
		return nil, c.mismatch(schema, value, "")
	}
	// PostgreSQL's 24:00:00, and MySQL's negative or longer times, do not fit Iceberg's time type.
	if reason == "" && (micros < 0 || micros >= day.Microseconds()) {
		reason = "the value is not a time of day"
	}
	if reason != "" {
		return nil, c.mismatch(schema, value, reason)
	}
	return row.AppendLong(micros), nil
}

func (c *Column) appendTimestamp(row datafile.Row, schema *connect.Schema, value any) (datafile.Row, error) {
	name := SchemaName(schema)
	n, isInteger := reshape.Int64(value)
	t, isTime := value.(time.Time)
	text, isText := value.(string)
	var micros int64
	var reason string
	switch {
	// Connect's Time is only a time of day, and must not become a timestamp in 1970.
	case isTime && name != connect.TimeName:
		micros, reason = microsSinceEpoch(t)
	case isText:
		micros, reason = parseTimestamp(text)
	case isInteger && name == debeziumMicroTimestamp:
		micros, reason = timestampMicros(n, time.Microsecond)
	case isInteger && name == debeziumNanoTimestamp:
		micros, reason = timestampMicros(n, time.Nanosecond)
	case isInteger && name == debeziumTimestamp:
		micros, reason = timestampMicros(n, time.Millisecond)
	case isInteger && name == debeziumDate:
		micros, reason = microsOf(n, day)
	case isInteger && !IsDebeziumTime(name):
		micros, reason = microsOf(n, time.Millisecond)
		if n <= -maxPlainMillis || n >= maxPlainMillis {
			reason = "the value is out of range as milliseconds since 1970"
		}
	default:
		return nil, c.mismatch(schema, value, "")
	}
	if reason != "" {
		return nil, c.mismatch(schema, value, reason)
	}
	return row.AppendLong(micros), nil
}

// parseTimestamp reads ISO 8601, also with a space instead of the T.
func parseTimestamp(text string) (micros int64, reason string) {
	switch text {
	case "infinity":
		return infinityMicros, ""
	case "-infinity":
		return -infinityMicros, ""
	}
	text, years := cutExtendedYear(strings.Replace(text, " ", "T", 1))
	const minutes = "2006-01-02T15:04"
	const seconds = minutes + ":05"
	t, ok := parseTime(text, time.RFC3339, seconds, seconds+"Z0700", seconds+"Z07", minutes, minutes+"Z07:00")
	if !ok {
		return 0, invalidText
	}
	return microsSinceEpoch(t.AddDate(years, 0, 0))
}

// cutExtendedYear replaces a signed year such as +10000, which package time cannot parse, by a year near 2000 with the
// same calendar. It returns the number of years to add to the parsed time.
func cutExtendedYear(text string) (_ string, years int) {
	const (
		cycleYears    = 400 // after which the calendar repeats
		baseYear      = 2000
		maxYearDigits = 6
	)
	if text == "" || text[0] != '+' && text[0] != '-' {
		return text, 0
	}
	digits, rest, _ := strings.Cut(text[1:], "-")
	year, err := strconv.Atoi(text[:1] + digits)
	if err != nil || len(digits) > maxYearDigits {
		return text, 0
	}
	substitute := baseYear + year%cycleYears
	return strconv.Itoa(substitute) + "-" + rest, year - substitute
}
