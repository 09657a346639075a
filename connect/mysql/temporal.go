package mysql

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// This file converts DATE, TIME, DATETIME and TIMESTAMP values to the representation that time.precision.mode selects.
// Queries, column defaults and row events all end up here.
//
// MySQL can store dates that do not exist, such as 0000-00-00 and 2023-02-30. Go's time.Date would silently turn the
// latter into 2 March. Values are therefore first parsed into their separate fields, as a civil, and checked before
// they become a time.Time.

const microsPerDay = 24 * 3600 * 1_000_000

// civil is a date and time as MySQL stores it. Its month and day may be 0.
type civil struct{ year, month, day, hour, minute, second, micros int }

func (c civil) isZero() bool { return c.month == 0 || c.day == 0 }

func (c civil) time() time.Time {
	return time.Date(c.year, time.Month(c.month), c.day, c.hour, c.minute, c.second, c.micros*1000, time.UTC)
}

// parseNumbers stores the groups of digits in text into numbers, whatever separates them. It returns how many it found,
// and the fraction after a full stop in microseconds.
func parseNumbers(text string, numbers ...*int) (found, micros int) {
	text, fraction, _ := strings.Cut(text, ".")
	for i := range 6 {
		micros *= 10
		if i < len(fraction) && isDigit(fraction[i]) {
			micros += int(fraction[i] - '0')
		}
	}
	for i := 0; i < len(text) && found < len(numbers); i++ {
		if isDigit(text[i]) {
			*numbers[found] = *numbers[found]*10 + int(text[i]-'0')
			if i+1 == len(text) || !isDigit(text[i+1]) {
				found++
			}
		}
	}
	return found, micros
}

func isDigit(b byte) bool { return b >= '0' && b <= '9' }

func parseCivil(text string) (c civil, err error) {
	var found int
	if found, c.micros = parseNumbers(text, &c.year, &c.month, &c.day, &c.hour, &c.minute, &c.second); found < 3 {
		return c, errors.New("invalid date")
	}
	return c, nil
}

// parseDuration parses a TIME, such as -100:30:00.5, into microseconds.
func parseDuration(text string) (int64, error) {
	var hours, minutes, seconds int
	found, micros := parseNumbers(text[strings.LastIndexByte(text, ' ')+1:], &hours, &minutes, &seconds)
	if found < 2 {
		return 0, errors.New("invalid time")
	}
	total := int64(hours*3600+minutes*60+seconds)*1e6 + int64(micros)
	if strings.HasPrefix(text, "-") {
		return -total, nil
	}
	return total, nil
}

// describeTemporal returns the kind and the schema of a date or time column. A TIMESTAMP is a string in every mode.
func (f *field) describeTemporal() (kind, *connect.Schema) {
	k := kindDateTime
	name := "Timestamp"
	switch f.column.JDBCType {
	case ddl.Timestamp:
		return kindTimestamp, cdc.Semantic(connect.TypeString, "time.ZonedTimestamp")
	case ddl.Date:
		k = kindDate
		name = "Date"
	case ddl.Time:
		k = kindTime
		name = "Time"
	}
	switch {
	case f.times == "connect" && k == kindDate:
		return k, connect.DateSchema()
	case f.times == "connect" && k == kindTime:
		return k, connect.TimeSchema()
	case f.times == "connect":
		return k, connect.TimestampSchema()
	case f.times == "isostring":
		return k, cdc.Semantic(connect.TypeString, "time.Iso"+name)
	case k == kindDate:
		return k, cdc.Semantic(connect.TypeInt32, "time.Date")
	case f.times == "nanoseconds":
		name = "Nano" + name
	case k == kindTime || f.inMicros():
		name = "Micro" + name
	}
	return k, cdc.Semantic(connect.TypeInt64, "time."+name)
}

// inMicros reports whether a DATETIME is in microseconds: by the mode, or because it has over three fractional digits.
func (f *field) inMicros() bool { return f.times == "microseconds" || f.column.Length > 3 }

// year applies enable.time.adjuster, which maps two-digit years to the range from 1970 to 2069.
func (f *field) year(y int) int {
	switch {
	case !f.adjust || y > 99:
		return y
	case y < 70:
		return y + 2000
	}
	return y + 1900
}

var errZeroDate = errors.New("a date with a zero month or day does not exist, and can only be written as null, or in " +
	"a NOT NULL column as the default or 1970; update such rows")

// civil converts a DATE, DATETIME or TIMESTAMP.
func (f *field) civil(c civil) (any, error) {
	if c.isZero() && !f.carries() {
		if err := f.approximate(errZeroDate); err != nil {
			return nil, err
		}
	}
	value, err := f.existingDate(c)
	if (err != nil || c.isZero()) && f.carries() {
		return f.exactDate(c), nil
	}
	return value, err
}

// existingDate is civil without exact values. A zero date becomes null, or in a NOT NULL column the default, or else
// 1970-01-01.
func (f *field) existingDate(c civil) (any, error) {
	switch {
	case !c.isZero():
		c.year = f.year(c.year)
	case f.schema.Optional:
		return nil, nil
	case f.schema.Default != nil:
		return f.schema.Default, nil
	default:
		c = civil{year: 1970, month: 1, day: 1}
	}
	if f.kind == kindDate {
		c = civil{year: c.year, month: c.month, day: c.day}
	}
	t := c.time()
	switch {
	case t.Day() != c.day: // time.Date has moved it into the next month
		return nil, errors.New("the date does not exist")
	case f.kind == kindTimestamp && f.inKey:
		// The stream writes all fractional digits of the column. A snapshot must do the same in a key, or one row would
		// have two keys.
		return f.timestamp(t, f.column.Length), nil
	case f.kind == kindTimestamp:
		return f.timestamp(t, 0), nil
	case f.times == "connect":
		return t.Truncate(time.Millisecond), nil
	case f.times == "isostring" && f.kind == kindDate:
		return t.Format("2006-01-02Z"), nil
	case f.times == "isostring":
		return t.Format(time.RFC3339Nano), nil
	case f.kind == kindDate:
		return int32(t.Unix() / (24 * 3600)), nil
	case f.times == "nanoseconds":
		if micros := t.UnixMicro(); micros > math.MaxInt64/1000 || micros < math.MinInt64/1000 {
			return nil, errors.New(
				"the date is outside the years 1678 to 2261, which nanoseconds can represent; change time.precision.mode")
		}
		return t.UnixNano(), nil
	case f.inMicros():
		return t.UnixMicro(), nil
	}
	return t.UnixMilli(), nil
}

// timestamp converts a TIMESTAMP with this many fractional digits, or else with as few as it needs.
func (f *field) timestamp(t time.Time, digits int) any {
	if digits <= 0 {
		return t.Format(time.RFC3339Nano)
	}
	const layout = "2006-01-02T15:04:05.000000"
	return t.Format(layout[:len(layout)-6+min(digits, 6)]) + "Z"
}

// duration converts a TIME, which is between -839 and 839 hours.
func (f *field) duration(micros int64) (any, error) {
	switch f.times {
	case "nanoseconds":
		return micros * 1000, nil
	case "connect", "isostring":
		if micros < 0 || micros >= microsPerDay {
			if f.carries() {
				return f.exactDuration(micros), nil
			}
			return nil, fmt.Errorf("the time is not a time of day, which time.precision.mode=%s needs", f.times)
		}
		t := time.UnixMicro(micros).UTC()
		if f.times == "connect" {
			return t.Truncate(time.Millisecond), nil
		}
		return t.Format("15:04:05.999999Z"), nil
	}
	return micros, nil
}
