package value

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"ottla.dev/ottla/internal/text/timetext"
)

// Units of time, in milliseconds.
const (
	Second = 1000
	Minute = 60 * Second
	Hour   = 60 * Minute
	Day    = 24 * Hour
)

const (
	microsPerMilli  = 1000
	microsPerSecond = Second * microsPerMilli
	microsPerMinute = Minute * microsPerMilli
	microsPerHour   = Hour * microsPerMilli
	microsPerDay    = Day * microsPerMilli
)

// The range of timestamps is the years 1 to 9999, which RFC 3339 can express.
const (
	minTime = -62135596800000
	maxTime = 253402300799999
)

// ValidTime reports whether ms is in the range of timestamps.
func ValidTime(ms int64) bool { return minTime <= ms && ms <= maxTime }

func validTime(v Value) (Value, error) {
	if !ValidTime(v.N) {
		return Value{}, ErrTimeOverflow
	}
	return v, nil
}

// Time returns the timestamp that is ms milliseconds after the Unix epoch.
func Time(ms int64) Value { return Value{Kind: Timestamp, N: ms} }

// TimeMicros returns the timestamp that is a number of microseconds after the Unix epoch.
func TimeMicros(micros int64) Value {
	ms, rest := floorDivide(micros, microsPerMilli)
	return Value{Kind: Timestamp, extra: int32(rest), N: ms}
}

// FromTime returns the timestamp of t, rounded down to a microsecond.
func FromTime(t time.Time) Value { return TimeMicros(t.UnixMicro()) }

// DateFromDays returns the date that is a number of days after 1970-01-01.
func DateFromDays(days int64) Value {
	const beyondRange = 1 << 32 // keeps an invalid date from wrapping around to a valid one
	return Value{Kind: Date, N: max(-beyondRange, min(days, beyondRange)) * Day}
}

// Clock returns the time of day that is a number of microseconds after midnight, up to 24 hours.
func Clock(micros int64) Value { return Value{Kind: TimeOfDay, N: micros} }

// Micros returns the microseconds of a timestamp or date since the epoch, of a time since midnight, or of an
// interval in which a month has 30 days.
func (v Value) Micros() int64 {
	if v.Kind == TimeOfDay {
		return v.N
	}
	return v.N*microsPerMilli + int64(v.extra)
}

// Days returns the days from 1970-01-01 to a date, or to the day of a timestamp.
func (v Value) Days() int64 {
	days, _ := floorDivide(v.N, Day)
	return days
}

// Time returns a timestamp or date in UTC.
func (v Value) Time() time.Time { return time.UnixMicro(v.Micros()).UTC() }

// EventMillis returns the time of a row for windows and watermarks, rounded down. It accepts a timestamp, a date,
// epoch milliseconds and text.
func EventMillis(v Value) (int64, bool) {
	switch {
	case v.Class() == Timestamp:
		return v.N, true
	case v.Kind == Text:
		if wall, offset, ok := usualTime(v.S); ok {
			ms := TimeMicros(wall - offset).N
			return ms, ValidTime(ms)
		}
		t, err := parseTime(trimSpace(v.S))
		return t.UnixMilli(), err == nil && ValidTime(t.UnixMilli())
	case v.IsNumber():
		ms, ok := v.Floor()
		return ms, ok && ValidTime(ms)
	}
	return 0, false
}

// addMonths keeps the day of the month, or takes the last day of a month that is too short for it.
func addMonths(v Value, months int64) Value {
	year, month, day := v.Time().Date()
	month += time.Month(months)
	lastDay := time.Date(year, month+1, 0, 0, 0, 0, 0, time.UTC).Day()
	midnight := time.Date(year, month, min(day, lastDay), 0, 0, 0, 0, time.UTC)
	_, clock := floorDivide(v.Micros(), microsPerDay)
	return TimeMicros(midnight.UnixMicro() + clock)
}

// appendClock appends hours, minutes, seconds and any fraction, for microseconds that are not negative.
func appendClock(dst []byte, micros int64) []byte {
	dst = fmt.Appendf(dst, "%02d:%02d:%02d", micros/microsPerHour, micros/microsPerMinute%60, micros/microsPerSecond%60)
	if fraction := micros % microsPerSecond; fraction != 0 {
		dst = append(dst, strings.TrimRight(fmt.Sprintf(".%06d", fraction), "0")...)
	}
	return dst
}

// timeScanner reads the parts of a date or time from the start of a text.
type timeScanner struct {
	rest string
	err  error
}

func (s *timeScanner) fail(err error) {
	if s.err == nil {
		s.err = err
	}
}

// skip skips a prefix, and reports whether it was there.
func (s *timeScanner) skip(prefix string) (found bool) {
	s.rest, found = strings.CutPrefix(s.rest, prefix)
	return found
}

func (s *timeScanner) expect(prefix string) {
	if !s.skip(prefix) {
		s.fail(ErrTimeCast)
	}
}

func (s *timeScanner) atDigit() bool { return s.rest != "" && isDigit(s.rest[0]) }

// number reads between fewest and most digits, whose value must not exceed limit.
func (s *timeScanner) number(fewest, most, limit int) (n int) {
	count := 0
	for ; count < most && s.atDigit(); count++ {
		n = 10*n + int(s.rest[0]-'0')
		s.rest = s.rest[1:]
	}
	if count < fewest {
		s.fail(ErrTimeCast)
	} else if n > limit {
		s.fail(ErrTimeOverflow)
	}
	return n
}

// date reads a date such as 2026-11-01, and returns its midnight in UTC.
func (s *timeScanner) date() time.Time {
	year := s.number(4, 4, 9999)
	s.expect("-")
	month := s.number(1, 2, 12)
	s.expect("-")
	day := s.number(1, 2, 31)
	midnight := time.Date(year, time.Month(month), day, 0, 0, 0, 0, time.UTC)
	if month == 0 || midnight.Day() != day {
		s.fail(ErrTimeOverflow)
	}
	return midnight
}

// skipToClock skips what follows a date, and reports whether a time of day must follow. An offset may follow instead.
func (s *timeScanner) skipToClock() bool {
	hasLetter := s.skip("T") || s.skip("t")
	if !hasLetter && !s.skip(" ") {
		return false
	}
	s.rest = strings.TrimLeft(s.rest, " ")
	return hasLetter || !strings.HasPrefix(s.rest, "+") && !strings.HasPrefix(s.rest, "-")
}

// clock reads hours and minutes, and optionally seconds and their fraction. As in PostgreSQL, 24:00 and a leap
// second are valid.
func (s *timeScanner) clock() time.Duration {
	clock := time.Duration(s.number(1, 2, 24)) * time.Hour
	s.expect(":")
	clock += time.Duration(s.number(1, 2, 59)) * time.Minute
	if s.skip(":") {
		clock += time.Duration(s.number(1, 2, 60)) * time.Second
		if s.skip(".") || s.skip(",") {
			for unit := time.Second / 10; s.atDigit(); unit /= 10 {
				clock += time.Duration(s.number(1, 1, 9)) * unit
			}
		}
	}
	if clock > 24*time.Hour {
		s.fail(ErrTimeOverflow)
	}
	return clock
}

// offset reads a signed offset such as +02, -0330 or +05:45, and returns its seconds.
func (s *timeScanner) offset() int {
	negative := false
	s.rest, negative = cutSign(s.rest)
	s.rest = strings.TrimLeft(s.rest, " ")
	seconds := s.number(1, 2, 24) * 3600
	for _, unit := range [...]int{60, 1} {
		if s.skip(":") || s.atDigit() {
			seconds += s.number(2, 2, 59) * unit
		}
	}
	if negative {
		return -seconds
	}
	return seconds
}

// zone reads the rest of the text: an offset, the name of a zone, or nothing, for which it returns nil.
func (s *timeScanner) zone() *time.Location {
	s.rest = strings.TrimLeft(s.rest, " ")
	switch {
	case s.err != nil, s.rest == "":
		return nil
	case s.rest == "Z":
		return time.UTC
	case s.rest[0] == '+' || s.rest[0] == '-':
		seconds := s.offset()
		if max(seconds, -seconds) > maxOffset {
			s.fail(ErrTimeOverflow)
		}
		if rest := strings.TrimLeft(s.rest, " "); rest != "" && !strings.EqualFold(rest, "UTC") {
			s.fail(ErrTimeCast)
		}
		return time.FixedZone("", seconds)
	}
	zone, err := LoadZone(s.rest)
	if err != nil {
		s.fail(ErrTimeCast)
		return nil
	}
	return zone
}

// parseWallTime reads a date, optionally followed by a time of day and a zone. It returns the date's midnight in
// UTC, and the other two.
func parseWallTime(text string) (midnight time.Time, clock time.Duration, zone *time.Location, err error) {
	s := timeScanner{rest: text}
	midnight = s.date()
	if s.skipToClock() {
		clock = s.clock()
	}
	zone = s.zone()
	return midnight, clock, zone, s.err
}

// parseTime returns the instant of what parseWallTime reads. Without a zone, the time is in UTC.
func parseTime(text string) (time.Time, error) { return parseTimeIn(text, time.UTC) }

// parseTimeIn is parseTime with another zone for a text that names none.
func parseTimeIn(text string, otherwise *time.Location) (time.Time, error) {
	midnight, clock, zone, err := parseWallTime(text)
	if err != nil {
		return time.Time{}, err
	}
	return timetext.InZone(midnight.Add(clock), cmp.Or(zone, otherwise)), nil
}

// nearestMicro rounds t to a microsecond; see roundMicros.
func nearestMicro(t time.Time) Value {
	return TimeMicros(t.Unix()*microsPerSecond + roundMicros(time.Duration(t.Nanosecond())))
}

// roundMicros rounds a duration that is not negative to microseconds, a half to the even one.
func roundMicros(d time.Duration) int64 {
	micros := d.Microseconds()
	rest := d % time.Microsecond
	if rest > time.Microsecond/2 || rest == time.Microsecond/2 && micros%2 == 1 {
		micros++
	}
	return micros
}

// ParseLocalTime reads a timestamp without time zone as PostgreSQL does, which ignores any zone in the text.
func ParseLocalTime(text string) (Value, error) {
	if wall, _, ok := usualTime(text); ok {
		return TimeMicros(wall), nil
	}
	midnight, clock, _, err := parseWallTime(trimSpace(text))
	if err != nil {
		return Value{}, err
	}
	return validTime(nearestMicro(midnight.Add(clock)))
}

// parseTimeOfDay reads a time, alone or after a date. As in PostgreSQL, a zone is ignored.
func parseTimeOfDay(text string) (Value, error) {
	s := timeScanner{rest: text}
	s.date()
	if s.err != nil || !s.skipToClock() {
		s = timeScanner{rest: text}
	}
	clock := s.clock()
	s.zone()
	return Clock(roundMicros(clock)), s.err
}

// parseDate reads a date, also as eight digits. As in PostgreSQL, a time and a zone are ignored.
func parseDate(text string) (Value, error) {
	if wall, _, ok := usualTime(text); ok {
		return DateFromDays(TimeMicros(wall).Days()), nil
	}
	if len(text) == len("20261101") && allDigits(text) {
		text = text[:4] + "-" + text[4:6] + "-" + text[6:]
	}
	midnight, _, _, err := parseWallTime(text)
	if err != nil {
		return Value{}, err
	}
	return validTime(Value{Kind: Date, N: midnight.UnixMilli()})
}
