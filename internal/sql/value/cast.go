package value

import (
	"math"
	"strconv"
	"strings"
	"time"
)

// Units of intervals, in milliseconds.
const (
	Second = 1000
	Minute = 60 * Second
	Hour   = 60 * Minute
	Day    = 24 * Hour
)

// The range of timestamps is the years 1 to 9999, which RFC 3339 can express.
const (
	minTime = -62135596800000
	maxTime = 253402300799999
)

// ValidTime reports whether ms is in the range of timestamps.
func ValidTime(ms int64) bool { return minTime <= ms && ms <= maxTime }

// ValidInterval reports whether ms is at most the distance between two timestamps.
func ValidInterval(ms int64) bool { return minTime-maxTime <= ms && ms <= maxTime-minTime }

// Cast converts a value that is not NULL to a scalar kind, and reports whether that is possible.
func Cast(v Value, to Kind) (Value, bool) {
	switch {
	case to == Double && v.IsNumber():
		return Float(v.Float()), true
	case v.Kind == to:
		return v, true
	case to == Text && v.Kind == Timestamp:
		return String(v.Time().Format("2006-01-02 15:04:05.999")), true // PostgreSQL's format, not that of AppendText
	case to == Text:
		return String(string(AppendText(nil, v))), true
	case v.Kind == Text:
		return parse(strings.Trim(v.S, " \t\n\r\v\f"), to)
	case to == Bigint && v.Kind == Double:
		n, ok := toInt(math.RoundToEven(v.Float()))
		return Int(n), ok && v.S == "" // a double with digits is an integer that does not fit
	case to == Bigint && v.Kind == Boolean:
		return Int(v.N), true
	case to == Boolean && v.Kind == Bigint:
		return Bool(v.N != 0), true
	case to == Timestamp && v.IsNumber(): // milliseconds since the epoch
		n, ok := v.Floor()
		return Time(n), ok && ValidTime(n)
	}
	return Value{}, false
}

// toInt converts f, and reports whether it is in the range of an int64.
func toInt(f float64) (int64, bool) { return int64(f), f >= -1<<63 && f < 1<<63 }

// Floor returns a number rounded down, or the milliseconds of a timestamp or interval. It reports
// false for a double beyond the range of a bigint.
func (v Value) Floor() (int64, bool) {
	if v.Kind == Double {
		return toInt(math.Floor(v.Float()))
	}
	return v.N, true
}

func parse(s string, to Kind) (Value, bool) {
	switch to {
	case Bigint:
		n, err := strconv.ParseInt(s, 10, 64)
		return Int(n), err == nil
	case Double:
		f, ok := parseDecimal(s)
		return Float(f), ok
	case Boolean:
		// As in PostgreSQL, any unambiguous prefix counts. The empty string is a prefix of both, and so
		// invalid.
		s = strings.ToLower(s)
		yes := s == "1" || s == "on" || strings.HasPrefix("true", s) || strings.HasPrefix("yes", s)
		no := s == "0" || s == "of" || s == "off" || strings.HasPrefix("false", s) || strings.HasPrefix("no", s)
		return Bool(yes), yes != no
	case Timestamp:
		ms, ok := parseTime(s)
		return Time(ms), ok && ValidTime(ms)
	case Interval:
		ms, ok := parseInterval(strings.ToLower(s))
		return Duration(ms), ok
	}
	return Value{}, false
}

// parseDecimal rejects what only Go reads as a number: hexadecimal digits, infinities and NaN.
func parseDecimal(s string) (float64, bool) {
	f, err := strconv.ParseFloat(s, 64)
	return f, err == nil && strings.Trim(s, "0123456789+-.eE") == "" && !strings.ContainsAny(s, "_xX")
}

// parseTime reads a date, optionally followed by a time of day and an offset from UTC.
func parseTime(s string) (int64, bool) {
	if t, err := time.Parse(time.RFC3339, s); err == nil {
		return t.UnixMilli(), true
	}
	const date = len(time.DateOnly)
	if len(s) < date || len(s) > 64 || s[4] != '-' {
		return 0, false
	}
	if len(s) == date {
		s += " 00:00"
	}
	s = strings.ToUpper(s)
	if len(s) <= date || s[date] != ' ' && s[date] != 'T' {
		return 0, false
	}
	s = s[:date] + "T" + strings.TrimSuffix(strings.ReplaceAll(s[date+1:], " ", ""), "UTC")
	for _, clock := range []string{"T15:04:05", "T15:04"} {
		for _, zone := range []string{"", "Z07:00", "Z07", "Z0700"} {
			if t, err := time.Parse(time.DateOnly+clock+zone, s); err == nil {
				return t.UnixMilli(), true
			}
		}
	}
	return 0, false
}

// parseInterval reads amounts with units and times of day, such as "1.5 hours" or "2 days 01:30:00".
func parseInterval(s string) (int64, bool) {
	total := 0.0
	parts := 0
	for s, ago := strings.CutSuffix(s, " ago"); ; parts++ {
		if s = strings.TrimLeft(s, " "); s == "" {
			if ago {
				total = -total
			}
			ms, ok := toInt(math.RoundToEven(total))
			return ms, ok && parts > 0 && ValidInterval(ms)
		}
		rest := strings.TrimLeft(s, "0123456789+-.:")
		amount := s[:len(s)-len(rest)]
		rest = strings.TrimLeft(rest, " ")
		s = strings.TrimLeft(rest, "abcdefghijklmnopqrstuvwxyz")
		unit := rest[:len(rest)-len(s)]
		n, ok := parseDecimal(amount)
		size := Unit(unit)
		switch {
		case unit == "" && strings.Contains(amount, ":"):
			n, ok = parseClock(amount)
			size = Second
		case unit == "" && s == "": // a last amount without a unit is seconds, as in PostgreSQL
			size = Second
		}
		if !ok || size == 0 {
			return 0, false
		}
		total += n * float64(size)
	}
}

// parseClock returns the seconds of hours:minutes or hours:minutes:seconds.
func parseClock(s string) (seconds float64, ok bool) {
	s, negative := strings.CutPrefix(strings.TrimPrefix(s, "+"), "-")
	scale := 3600.0
	for i, part := range strings.Split(s, ":") {
		n, ok := parseDecimal(part)
		// Minutes and seconds are below 60, and only seconds may have a fraction.
		if !ok || n < 0 || i > 2 || i > 0 && n >= 60 || i < 2 && n != math.Floor(n) {
			return 0, false
		}
		seconds += n * scale
		scale /= 60
	}
	if negative {
		seconds = -seconds
	}
	return seconds, true
}

// Unit returns the milliseconds in a unit of fixed length, or 0. The name is in lower case.
func Unit(name string) int64 {
	switch name {
	case "ms", "msec", "msecs", "millisecond", "milliseconds":
		return 1
	case "s", "sec", "secs", "second", "seconds":
		return Second
	case "m", "min", "mins", "minute", "minutes":
		return Minute
	case "h", "hr", "hrs", "hour", "hours":
		return Hour
	case "d", "day", "days":
		return Day
	case "w", "week", "weeks":
		return 7 * Day
	}
	return 0
}
