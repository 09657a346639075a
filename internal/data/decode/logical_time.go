package decode

import (
	"encoding/binary"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/value"
)

// SQL has the years 1 to 9999. A date or timestamp outside them is text: "infinity" or "-infinity" for the values
// with which Debezium writes PostgreSQL's infinities, and otherwise ISO 8601.

const (
	microsPerSecond = int64(time.Second / time.Microsecond)
	microsPerMinute = 60 * microsPerSecond
	microsPerHour   = 60 * microsPerMinute
	microsPerDay    = 24 * microsPerHour
	secondsPerDay   = microsPerDay / microsPerSecond
	monthsPerYear   = 12

	// infiniteDays is beyond PostgreSQL's last date, in the year 5874897, and below both of the numbers of days
	// that its JDBC driver has for the infinities.
	infiniteDays = 2_145_500_000
	// infiniteCount is below the numbers that stand for an infinite timestamp, in any unit: the limits of an int64,
	// and the constants of the JDBC driver, which are some hours closer to zero.
	infiniteCount = 9_223_372_036_800_000_000
	// infiniteYearDigits is the length of the years in the ISO form of those numbers.
	infiniteYearDigits = 7
)

func infinity(negative bool) value.Value {
	if negative {
		return value.String("-infinity")
	}
	return value.String("infinity")
}

// InRange reports whether a time, in seconds since the Unix epoch, is in the years 1 to 9999. SQL and Protobuf's JSON
// have this range.
func InRange(seconds int64) bool {
	const (
		year1     = -62_135_596_800
		year10000 = 253_402_300_800
	)
	return year1 <= seconds && seconds < year10000
}

func dateFromDays(_ *Schema, v value.Value) (value.Value, error) {
	if v.N >= infiniteDays || v.N <= -infiniteDays {
		return infinity(v.N < 0), nil
	}
	if seconds := v.N * secondsPerDay; !InRange(seconds) {
		return value.String(time.Unix(seconds, 0).UTC().Format(time.DateOnly)), nil
	}
	return value.DateFromDays(v.N), nil
}

func timestamp(t time.Time) value.Value {
	if !InRange(t.Unix()) {
		return value.String(t.UTC().Format(time.RFC3339Nano))
	}
	return value.TimeMicros(t.UnixMicro())
}

func timestampIn(unit time.Duration) conversion {
	perSecond := int64(time.Second / unit)
	return func(_ *Schema, v value.Value) (value.Value, error) {
		if v.N >= infiniteCount || v.N <= -infiniteCount {
			return infinity(v.N < 0), nil
		}
		return timestamp(time.Unix(v.N/perSecond, v.N%perSecond*int64(unit))), nil
	}
}

// micros converts a count of units, and reports whether the result fits.
func micros(count int64, unit time.Duration) (int64, bool) {
	if unit < time.Microsecond {
		return count / int64(time.Microsecond/unit), true
	}
	factor := int64(unit / time.Microsecond)
	return count * factor, math.MinInt64/factor <= count && count <= math.MaxInt64/factor
}

// duration returns an interval in which each 24 hours are a day.
func duration(us int64) (value.Value, error) {
	return value.MakeInterval(0, us/microsPerDay, us%microsPerDay)
}

// clockIn converts a time of day. MySQL's TIME can also be negative or several days, and is then an interval.
func clockIn(unit time.Duration) conversion {
	return func(s *Schema, v value.Value) (value.Value, error) {
		us, fits := micros(v.N, unit)
		switch {
		case !fits:
			return v, s.mismatch(v)
		case us < 0 || us > microsPerDay:
			return duration(us)
		}
		return value.Clock(us), nil
	}
}

func durationIn(unit time.Duration) conversion {
	return func(s *Schema, v value.Value) (value.Value, error) {
		us, fits := micros(v.N, unit)
		if !fits {
			return v, s.mismatch(v)
		}
		return duration(us)
	}
}

// outsideRange handles the text of a date or timestamp that is infinite, or whose year has a sign.
func outsideRange(v value.Value) (value.Value, bool) {
	unsigned := strings.TrimLeft(v.S, "+-")
	year, _, _ := strings.Cut(unsigned, "-")
	switch signed := len(unsigned) < len(v.S); {
	case strings.EqualFold(unsigned, "infinity"):
		return infinity(v.S[0] == '-'), true
	case signed && len(year) >= infiniteYearDigits && year > "5874897", signed && len(year) > infiniteYearDigits:
		return infinity(v.S[0] == '-'), true
	default:
		return v, signed
	}
}

func parseAny(text string, layouts ...string) (time.Time, bool) {
	for _, layout := range layouts {
		if t, err := time.Parse(layout, text); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

func isoDate(s *Schema, v value.Value) (value.Value, error) {
	if t, err := time.Parse(time.DateOnly, strings.TrimSuffix(v.S, "Z")); err == nil {
		return dateFromDays(s, value.Int(t.Unix()/secondsPerDay))
	}
	if text, ok := outsideRange(v); ok {
		return text, nil
	}
	return v, s.mismatch(v)
}

func isoTimestamp(s *Schema, v value.Value) (value.Value, error) {
	if t, ok := parseAny(v.S, time.RFC3339, "2006-01-02T15:04Z07:00", "2006-01-02T15:04:05"); ok {
		return timestamp(t), nil
	}
	if text, ok := outsideRange(v); ok {
		return text, nil
	}
	return v, s.mismatch(v)
}

// isoClock returns the time of day in UTC.
func isoClock(s *Schema, v value.Value) (value.Value, error) {
	t, ok := parseAny(v.S, "15:04:05Z07:00", "15:04Z07:00", time.TimeOnly)
	if !ok {
		return v, s.mismatch(v)
	}
	t = t.UTC()
	return value.Clock(t.Sub(t.Truncate(24 * time.Hour)).Microseconds()), nil
}

// isoInterval reads the form in which Debezium writes every part with its own sign: P1Y2M-3DT4H5M6.78S.
func isoInterval(s *Schema, v value.Value) (value.Value, error) {
	var years, months, days, hours, minutes int32
	var seconds string
	_, err := fmt.Sscanf(v.S, "P%dY%dM%dDT%dH%dM%s", &years, &months, &days, &hours, &minutes, &seconds)
	if err != nil {
		return v, s.mismatch(v)
	}
	fraction, err := strconv.ParseFloat(strings.TrimSuffix(seconds, "S"), 64)
	if err != nil || math.IsNaN(fraction) || math.Abs(fraction) > math.MaxInt32 {
		return v, s.mismatch(v)
	}
	us := int64(hours)*microsPerHour + int64(minutes)*microsPerMinute
	us += int64(math.Round(fraction * float64(microsPerSecond)))
	return value.MakeInterval(int64(years)*monthsPerYear+int64(months), int64(days), us)
}

// avroDuration reads months, days and milliseconds, each as a little-endian uint32.
func avroDuration(s *Schema, v value.Value) (value.Value, error) {
	var parts struct{ Months, Days, Millis uint32 }
	if size, err := binary.Decode([]byte(v.S), binary.LittleEndian, &parts); err != nil || size != len(v.S) {
		return v, s.mismatch(v)
	}
	us := (time.Duration(parts.Millis) * time.Millisecond).Microseconds()
	return value.MakeInterval(int64(parts.Months), int64(parts.Days), us)
}

// maxProtobufSeconds is 10,000 years, the range that Protobuf specifies for a Duration.
const maxProtobufSeconds = 315_576_000_000

// secondsAndNanos reads a Timestamp or Duration of Protobuf.
func secondsAndNanos(v value.Value) (seconds, nanos int64, ok bool) {
	whole := member(v, "seconds")
	fraction := member(v, "nanos")
	ok = whole.Kind == value.Bigint && fraction.Kind == value.Bigint &&
		-maxProtobufSeconds <= whole.N && whole.N <= maxProtobufSeconds
	return whole.N, fraction.N, ok
}

func protobufTimestamp(s *Schema, v value.Value) (value.Value, error) {
	seconds, nanos, ok := secondsAndNanos(v)
	if !ok {
		return v, s.mismatch(v)
	}
	return timestamp(time.Unix(seconds, nanos)), nil
}

func protobufDuration(s *Schema, v value.Value) (value.Value, error) {
	seconds, nanos, ok := secondsAndNanos(v)
	if !ok {
		return v, s.mismatch(v)
	}
	return duration(seconds*microsPerSecond + nanos/int64(time.Microsecond))
}

// protobufDate keeps the message if it is no whole date. Protobuf allows 0 for a part that is not known.
func protobufDate(s *Schema, v value.Value) (value.Value, error) {
	year := int(member(v, "year").N)
	month := time.Month(member(v, "month").N)
	day := int(member(v, "day").N)
	t := time.Date(year, month, day, 0, 0, 0, 0, time.UTC)
	if t.Year() != year || t.Month() != month || t.Day() != day || year == 0 {
		return v, nil
	}
	return dateFromDays(s, value.Int(t.Unix()/secondsPerDay))
}

func protobufClock(s *Schema, v value.Value) (value.Value, error) {
	us := member(v, "hours").N*microsPerHour + member(v, "minutes").N*microsPerMinute
	us += member(v, "seconds").N*microsPerSecond + member(v, "nanos").N/int64(time.Microsecond)
	if us < 0 || us > microsPerDay {
		return v, s.mismatch(v)
	}
	return value.Clock(us), nil
}
