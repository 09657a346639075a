package sink

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/reshape"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// Records have dates and times in three forms: Kafka Connect's logical types, Debezium's integers, whose unit is in the
// schema's name, and Debezium's ISO 8601 strings. These encoders convert them to the text that the target database
// reads. For example, the MicroTime 3723000004 becomes "01:02:03.000004". The handling of time zones follows the Java
// connector that the config names, so that existing tables keep getting the same values.

// Change capture represents PostgreSQL's infinite timestamps and dates by numbers of at least these magnitudes.
// infiniteUnits applies to a timestamp in any unit since 1970, from milliseconds to nanoseconds.
const (
	infiniteUnits = 9223372036825200000
	infiniteDays  = 2146033979
	secondsPerDay = 24 * 3600
)

// temporalEncoder returns the encoder for a date, a time or a duration, and nil for any other schema. It also returns
// nil for Debezium's integers in an integer column, which are written unchanged.
func (m mapper) temporalEncoder(schema *connect.Schema, column *database.Column) encoder {
	// semantic strips the prefix "io.debezium.", so "time.Time" below is Debezium's type and not Go's.
	name := cmp.Or(m.semantic(schema), schema.Name)
	e := m.logicalEncoder(name, column)
	if e != nil || !strings.HasPrefix(name, "time.") || isInteger(column.Type) && schema.Type != connect.TypeString {
		return e
	}
	if !m.debezium {
		// Confluent's own sink creates text columns for Debezium's ISO 8601, and its calendar is for Connect's types.
		if schema.Type == connect.TypeString && isText(column.Type) {
			return nil
		}
		own := *m.settings
		own.julian = false
		own.dateZone = time.UTC
		m = mapper{&own}
	}
	ofInteger := func(f func(int64) (any, error)) encoder {
		return func(v any) (any, error) {
			if n, ok := reshape.Int64(v); ok {
				return f(n)
			}
			return nil, fmt.Errorf("the value has the type %T, which does not match its schema", v)
		}
	}
	unit := m.ownUnit(name)
	switch name {
	case "time.Date":
		return ofInteger(func(days int64) (any, error) { return m.date(time.Unix(days*secondsPerDay, 0)), nil })
	case "time.Time", "time.MicroTime", "time.NanoTime":
		return ofInteger(func(n int64) (any, error) { return formatClock(time.Duration(n) * unit), nil })
	case "time.Timestamp", "time.MicroTimestamp", "time.NanoTimestamp":
		return ofInteger(func(n int64) (any, error) {
			if n >= infiniteUnits || n <= -infiniteUnits {
				return m.infinity(n < 0, true), nil
			}
			// These types are wall-clock times without a zone, so the configured zone must not shift them.
			return m.timestamp(epochPlus(n, unit), time.UTC), nil
		})
	case "time.MicroDuration", "time.NanoDuration":
		if column.Type == "interval" {
			return ofInteger(func(n int64) (any, error) {
				return fmt.Sprintf("%d microseconds", n/int64(time.Microsecond/unit)), nil
			})
		}
	}
	return m.isoEncoder(name, column)
}

// logicalEncoder returns the encoder for Kafka Connect's Date, Time and Timestamp, and for listedTimestamp. That is the
// sink's own schema name for a field that the user has declared a time since 1970 in timestamp.fields.list. It returns
// nil for any other name.
func (m mapper) logicalEncoder(name string, column *database.Column) encoder {
	zone := m.zone
	if m.debezium { // Debezium's sink writes these types without converting them to a zone
		zone = time.UTC
	}
	asMillis := !m.debezium && m.takesMillis(column)
	instant := func(format func(time.Time) any) encoder {
		return typed(func(t time.Time) (any, error) {
			if asMillis {
				return t.UnixMilli(), nil
			}
			return format(t), nil
		})
	}
	timestamp := instant(func(t time.Time) any {
		if n := t.UnixMilli(); n >= infiniteUnits || n <= -infiniteUnits {
			return m.infinity(n < 0, true)
		}
		return m.timestamp(t, zone)
	})
	switch name {
	case connect.DateName:
		return instant(func(t time.Time) any { return m.date(t) })
	case connect.TimeName:
		return instant(func(t time.Time) any {
			// Formatting the time as a duration keeps 24:00:00, which Format would turn into 00:00:00.
			if zone == time.UTC {
				return formatClock(t.Sub(time.Unix(0, 0)))
			}
			return t.In(zone).Format("15:04:05.999999")
		})
	case connect.TimestampName:
		return timestamp
	case listedTimestamp:
		return func(v any) (any, error) {
			n, err := strconv.ParseInt(database.Text(v), 10, 64)
			if err != nil {
				return nil, fmt.Errorf("timestamp.fields.list needs a number: %w", err)
			}
			return timestamp(epochPlus(n, m.timestampUnit))
		}
	}
	return nil
}

// takesMillis reports whether a column of SQLite gets times as milliseconds, as from SQLite's Java driver. The columns
// that the sink has created with a time type get text instead.
func (m mapper) takesMillis(column *database.Column) bool {
	isOwn := column.Managed && timeKindOfColumn(column) != notTime
	return m.target.Dialect == database.SQLite && !m.target.DatesAsText() && !isOwn
}

// isoEncoder returns the encoder of one of Debezium's types in ISO 8601, or nil.
func (m mapper) isoEncoder(name string, column *database.Column) encoder {
	switch name {
	case "time.ZonedTimestamp", "time.IsoTimestamp", "time.IsoDate":
		zone := m.zone
		// For MySQL's timestamp type, the statement itself converts from UTC; see mapper.codec.
		if name != "time.ZonedTimestamp" || m.takesUTC(column) {
			zone = time.UTC
		}
		return typed(func(text string) (any, error) {
			if strings.HasSuffix(text, "infinity") {
				return m.infinity(text[0] == '-', name != "time.IsoDate"), nil
			}
			t, err := database.ParseTime(text, time.UTC)
			if name == "time.IsoDate" {
				return m.date(t), err
			}
			return m.timestamp(t, zone), err
		})
	case "time.IsoTime", "time.ZonedTime":
		return typed(func(text string) (any, error) {
			clock, offset, _, ok := database.ParseClock(text)
			switch {
			case !ok:
				return nil, fmt.Errorf("invalid time %.40q", text)
			case name == "time.IsoTime":
				return formatClock(clock), nil
			case column.Type == "timetz":
				return text, nil
			}
			// The column has no offset, so convert the time to the configured zone, with that zone's offset on
			// 1970-01-01.
			return time.Unix(0, 0).Add(clock - offset).In(m.zone).Format("15:04:05.999999"), nil
		})
	}
	return nil
}

// epochPlus returns the time n units after the start of 1970. A time.Duration would overflow after 292 years.
func epochPlus(n int64, unit time.Duration) time.Time {
	perSecond := int64(time.Second / unit)
	return time.Unix(n/perSecond, n%perSecond*int64(unit))
}

// calendar applies date.calendar.system=LEGACY, in which old dates are in the Julian calendar, as in Java.
func (m mapper) calendar(t time.Time) time.Time {
	if m.julian {
		return database.ToJulian(t)
	}
	return t
}

func (m mapper) date(t time.Time) string {
	if days := t.Unix() / secondsPerDay; days >= infiniteDays || days <= -infiniteDays {
		return m.infinity(days < 0, false)
	}
	return database.FormatTime(m.calendar(t.In(m.dateZone)), database.DateLayout)
}

// timestamp formats an instant in a zone. PostgreSQL also gets the offset, which it uses for a column with a time zone
// and ignores otherwise.
func (m mapper) timestamp(t time.Time, zone *time.Location) string {
	// The layouts are for PostgreSQL, MySQL and SQLite. SQLite stores the text as it is, with three digits of a second
	// unless the value needs six.
	layout := m.pick(database.ZonedLayout, "2006-01-02 15:04:05.999999", "2006-01-02 15:04:05.000")
	if m.target.Dialect == database.SQLite && t.Nanosecond()%1e6 != 0 {
		layout += "000"
	}
	return database.FormatTime(m.calendar(t.In(zone)), layout)
}

// infinity returns PostgreSQL's infinity, or the limit of another database's range.
func (m mapper) infinity(negative, withTime bool) string {
	switch {
	case m.target.Dialect == database.Postgres && negative:
		return "-infinity"
	case m.target.Dialect == database.Postgres:
		return "infinity"
	case negative:
		return "1000-01-01"
	case withTime:
		return "9999-12-31 23:59:59"
	}
	return "9999-12-31"
}

// formatClock formats a time of day, or a value of MySQL's time type, which may be negative or exceed 24 hours.
func formatClock(d time.Duration) string {
	sign := ""
	if d < 0 {
		sign = "-"
		d = -d
	}
	return fmt.Sprintf("%s%02d:%02d:%02d.%06d", sign, d/time.Hour, d/time.Minute%60, d/time.Second%60,
		d/time.Microsecond%1e6)
}
