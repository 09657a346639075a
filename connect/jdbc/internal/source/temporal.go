package source

import (
	"errors"
	"fmt"
	"math/big"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// The values that PostgreSQL's Java driver has for infinity.
const (
	infinityMillis      = 9223372036825200000
	minusInfinityMillis = -9223372036832400000
	infinityDays        = 2146033979
	minusInfinityDays   = -2147472691
)

const day = 24 * time.Hour

// instant converts a date or timestamp to UTC. zone applies to a value without an offset.
func (s *settings) instant(v any, zone *time.Location) (time.Time, error) {
	switch v := v.(type) {
	case time.Time: // SQLite's text
		return v.UTC(), nil
	case int64: // SQLite's milliseconds
		return time.UnixMilli(v).UTC(), nil
	case float64: // SQLite's Julian days
		return time.UnixMilli(int64((v-2440587.5)*86400e3 + 0.5)).UTC(), nil
	}
	return database.ParseTime(database.Text(v), zone)
}

// calendar returns a decoder that passes an instant to convert. infinite has the instants for
// PostgreSQL's infinity and -infinity. layout is that of an exact value.
func (s *settings) calendar(
	zone *time.Location, layout string, infinite [2]time.Time, convert func(time.Time) (any, error),
) decoder {
	julian := s.String("date.calendar.system") == "LEGACY" && s.target.Dialect != database.SQLite
	truncates := s.Bool(truncateProperty)
	return func(v any) (any, error) {
		t, err := s.instant(v, zone)
		if err == nil {
			if layout == database.DateLayout { // SQLite's date can have a time
				t = time.Date(t.Year(), t.Month(), t.Day(), 0, 0, 0, 0, time.UTC)
			}
			inCalendar := t
			if julian {
				inCalendar = database.FromJulian(t)
			}
			value, err := convert(inCalendar)
			if truncates {
				t = t.Truncate(time.Millisecond)
			}
			// Connect's types have only milliseconds, and readers take them for Gregorian dates.
			if at, isLogical := value.(time.Time); isLogical && !at.Equal(t) {
				return exactvalue.Value{StandIn: at, Text: database.FormatTime(t, layout)}, nil
			}
			return value, err
		}
		switch text := database.Text(v); {
		case text == "infinity", text == "-infinity":
			standIn, err := convert(infinite[strings.Count(text, "-")].UTC())
			return exactvalue.Value{StandIn: standIn, Text: text}, err
		case strings.HasPrefix(text, "0000-00-00") && s.target.ZeroDateIsNull():
			return nil, nil
		case strings.HasPrefix(text, "0000-00-00"):
			return nil, errors.New("the date is 0000-00-00; add zeroDateTimeBehavior=CONVERT_TO_NULL to connection.url")
		}
		return nil, err
	}
}

// temporalType returns nil unless the column is a date, a time or a timestamp.
func (s *settings) temporalType(f database.Field) (*connect.Schema, decoder) {
	switch f.Type {
	case "date":
		infinite := [2]time.Time{time.Unix(infinityDays*86400, 0), time.Unix(minusInfinityDays*86400, 0)}
		return connect.DateSchema(), s.calendar(time.UTC, database.DateLayout, infinite,
			func(t time.Time) (any, error) { return t, nil })
	case "year":
		return connect.DateSchema(), func(v any) (any, error) {
			year, err := toInt(v, 16)
			return time.Date(int(year), 1, 1, 0, 0, 0, 0, time.UTC), err
		}
	case "time", "timetz":
		return connect.TimeSchema(), s.decodeClock
	case "timestamp", "timestamptz", "datetime":
		schema, convert := s.granularity()
		return schema, s.calendar(s.zone, database.LocalLayout,
			[2]time.Time{time.UnixMilli(infinityMillis), time.UnixMilli(minusInfinityMillis)}, convert)
	}
	return nil, nil
}

func (s *settings) decodeClock(v any) (any, error) {
	clock, offset, zoned, ok := database.ParseClock(database.Text(v))
	if millis, isNumber := v.(int64); isNumber {
		clock = time.Duration(millis) * time.Millisecond
		ok = true
	}
	if !ok || clock < 0 || clock > day {
		return nil, fmt.Errorf("%.40q is not a time of day; cast the column to text in a view or in query",
			database.Text(v))
	}
	if !zoned {
		_, seconds := time.Unix(0, 0).Add(clock).In(s.zone).Zone()
		offset = time.Duration(seconds) * time.Second
	}
	if offset != 0 {
		clock = (clock - offset + day) % day
	}
	value := time.UnixMilli(clock.Milliseconds()).UTC()
	isWhole := clock%time.Millisecond == 0 || s.Bool(truncateProperty)
	switch {
	case zoned && (offset != 0 || !isWhole):
		return exactvalue.Value{StandIn: value, Text: database.Text(v), Equivalent: isWhole}, nil
	case !isWhole:
		return exactvalue.Value{StandIn: value, Text: time.Unix(0, 0).UTC().Add(clock).Format("15:04:05.999999")}, nil
	}
	return value, nil
}

// granularity returns the schema and the conversion for timestamp.granularity.
func (s *settings) granularity() (*connect.Schema, func(time.Time) (any, error)) {
	unitName, form, _ := strings.Cut(s.String("timestamp.granularity"), "_")
	unit := time.Microsecond
	layout := "2006-01-02T15:04:05.000000"
	if unitName == "nanos" {
		unit = time.Nanosecond
		layout = layout + "000"
	}
	count := func(t time.Time) *big.Int {
		n := big.NewInt(t.Unix())
		return n.Add(n.Mul(n, big.NewInt(int64(time.Second/unit))), big.NewInt(int64(t.Nanosecond())/int64(unit)))
	}
	switch form {
	case "long":
		return &connect.Schema{Type: connect.TypeInt64}, func(t time.Time) (any, error) {
			if n := count(t); n.IsInt64() {
				return n.Int64(), nil
			}
			return nil, fmt.Errorf("%v does not fit into a long; set timestamp.granularity=%s_string", t, unitName)
		}
	case "string":
		return &connect.Schema{Type: connect.TypeString}, func(t time.Time) (any, error) {
			return count(t).String(), nil
		}
	case "iso_datetime_string":
		julian := s.String("date.calendar.system") == "LEGACY" && s.target.Dialect != database.SQLite
		return &connect.Schema{Type: connect.TypeString}, func(t time.Time) (any, error) {
			if julian {
				t = database.ToJulian(t)
			}
			return t.In(s.zone).Format(layout), nil
		}
	}
	return connect.TimestampSchema(), func(t time.Time) (any, error) { return time.UnixMilli(t.UnixMilli()).UTC(), nil }
}
