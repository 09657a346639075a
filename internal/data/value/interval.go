package value

import (
	"encoding/binary"
	"math"
	"strconv"
	"strings"
)

const (
	monthsPerYear = 12
	daysPerMonth  = 30 // where intervals are compared or divided, as in PostgreSQL

	// maxInterval is the distance between the first and the last timestamp, in milliseconds.
	maxInterval = maxTime - minTime
	// calendarSize is the length of the months and days in the S of an interval.
	calendarSize = 8
)

// ValidInterval reports whether ms is at most the distance between two timestamps.
func ValidInterval(ms int64) bool { return -maxInterval <= ms && ms <= maxInterval }

// Duration returns an interval of ms milliseconds, in which each 24 hours are a day.
func Duration(ms int64) Value { return Value{Kind: Interval, N: ms} }

// DurationMicros returns an interval of microseconds, in which each 24 hours are a day.
func DurationMicros(micros int64) Value {
	v := TimeMicros(micros)
	v.Kind = Interval
	return v
}

// MakeInterval returns an interval whose three parts stay apart. Its N and extra part are its whole length, by which
// it is compared. Its S has the months and days, unless there are no months and the days are all that fit the length.
func MakeInterval(months, days, micros int64) (Value, error) {
	const maxDays = maxInterval / Day
	if magnitude(months) > maxDays/daysPerMonth || magnitude(days) > maxDays || !ValidInterval(micros/microsPerMilli) {
		return Value{}, ErrTimeOverflow
	}
	length := (months*daysPerMonth+days)*microsPerDay + micros
	v := DurationMicros(length)
	if !ValidInterval(v.N) {
		return Value{}, ErrTimeOverflow
	}
	if months != 0 || days != length/microsPerDay {
		var calendar [calendarSize]byte
		binary.BigEndian.PutUint32(calendar[:4], uint32(months))
		binary.BigEndian.PutUint32(calendar[4:], uint32(days))
		v.S = string(calendar[:])
	}
	return v, nil
}

// Parts returns the months, days and microseconds of an interval.
func (v Value) Parts() (months, days, micros int64) {
	length := v.Micros()
	if v.S == "" {
		return 0, length / microsPerDay, length % microsPerDay
	}
	months = int64(int32(binary.BigEndian.Uint32([]byte(v.S[:4]))))
	days = int64(int32(binary.BigEndian.Uint32([]byte(v.S[4:]))))
	return months, days, length - (months*daysPerMonth+days)*microsPerDay
}

// FixedMillis returns the milliseconds of an interval. It reports false if v is no interval, or has months or a
// fraction of a millisecond.
func (v Value) FixedMillis() (int64, bool) {
	if v.Kind != Interval {
		return 0, false
	}
	months, _, _ := v.Parts()
	return v.N, months == 0 && v.extra == 0
}

// appendInterval uses PostgreSQL's default style, such as "1 year 2 mons -3 days +01:00:00.5".
func appendInterval(dst []byte, v Value) []byte {
	start := len(dst)
	afterNegative := false
	beginPart := func(n int64) {
		if len(dst) > start {
			dst = append(dst, ' ')
		}
		if n < 0 {
			dst = append(dst, '-')
		} else if afterNegative {
			dst = append(dst, '+')
		}
		afterNegative = n < 0
	}
	part := func(n int64, unit string) {
		if n == 0 {
			return
		}
		beginPart(n)
		dst = append(strconv.AppendUint(dst, magnitude(n), 10), unit...)
		if n != 1 {
			dst = append(dst, 's')
		}
	}

	months, days, micros := v.Parts()
	part(months/monthsPerYear, " year")
	part(months%monthsPerYear, " mon")
	part(days, " day")
	if micros != 0 || len(dst) == start {
		beginPart(micros)
		dst = appendClock(dst, int64(magnitude(micros)))
	}
	return dst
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

// unitMonths returns the months in a unit of the calendar, or 0. The name is in lower case.
func unitMonths(name string) int64 {
	switch name {
	case "mon", "mons", "month", "months":
		return 1
	case "quarter", "quarters":
		return 3
	case "y", "yr", "yrs", "year", "years":
		return monthsPerYear
	case "decade", "decades":
		return 10 * monthsPerYear
	case "century", "centuries":
		return 100 * monthsPerYear
	case "millennium", "millennia":
		return 1000 * monthsPerYear
	}
	return 0
}

// intervalSum adds up the amounts in the text of an interval.
type intervalSum struct {
	months, days, micros int64
	err                  error
}

func (s *intervalSum) fail(err error) {
	if s.err == nil {
		s.err = err
	}
}

// addTo adds n × size to a part.
func (s *intervalSum) addTo(part *int64, n, size int64) {
	product, fits := multiply(n, size)
	sum, err := IntegerArithmetic('+', *part, product)
	if !fits || err != nil {
		s.fail(ErrTimeOverflow)
	}
	*part = sum.N
}

// add adds a signed decimal amount of a unit. As in PostgreSQL, a fraction of a year is rounded to months, and any
// other fraction goes to the smaller parts.
func (s *intervalSum) add(amount, unit string) {
	whole, fraction, err := splitAmount(amount)
	if err != nil {
		s.fail(err)
		return
	}
	fractionDays := 0.0
	switch months, ms := unitMonths(unit), Unit(unit); {
	case months > 1:
		s.addTo(&s.months, whole, months)
		s.addTo(&s.months, int64(math.RoundToEven(fraction*float64(months))), 1)
	case months == 1:
		s.addTo(&s.months, whole, 1)
		fractionDays = fraction * daysPerMonth
	case ms >= Day:
		s.addTo(&s.days, whole, ms/Day)
		fractionDays = fraction * float64(ms/Day)
	case ms > 0:
		s.addMicros(whole, fraction, ms*microsPerMilli)
	case unit == "us", unit == "usec", unit == "usecs", unit == "microsecond", unit == "microseconds":
		s.addMicros(whole, fraction, 1)
	default:
		s.fail(ErrTimeCast)
	}
	days, dayFraction := math.Modf(fractionDays)
	s.addTo(&s.days, int64(days), 1)
	s.addMicros(0, dayFraction, microsPerDay)
}

func (s *intervalSum) addMicros(whole int64, fraction float64, size int64) {
	s.addTo(&s.micros, whole, size)
	s.addTo(&s.micros, int64(math.RoundToEven(fraction*float64(size))), 1)
}

// splitAmount returns the whole part and the fraction of a decimal number, both with its sign.
func splitAmount(amount string) (whole int64, fraction float64, err error) {
	amount, negative := cutSign(amount)
	before, after, _ := strings.Cut(amount, ".")
	if before == "" && after == "" || !allDigits(before) || !allDigits(after) {
		return 0, 0, ErrTimeCast
	}
	if whole, err = strconv.ParseInt("0"+before, 10, 64); err != nil {
		return 0, 0, ErrTimeOverflow
	}
	fraction, _ = strconv.ParseFloat("0."+after, 64)
	if negative {
		return -whole, -fraction, nil
	}
	return whole, fraction, nil
}

// addFields adds an amount such as 01:30:00 or 1-6, whose fields have the units and one sign. Each field after the
// first is below limit, and only seconds may have a fraction.
func (s *intervalSum) addFields(amount, separator string, limit int64, units ...string) {
	digits, _ := cutSign(amount)
	sign := amount[:len(amount)-len(digits)]
	for i, field := range strings.Split(digits, separator) {
		whole, fraction, err := splitAmount(field)
		if err != nil || i >= len(units) || strings.ContainsAny(field, "+-") ||
			i > 0 && whole >= limit || fraction != 0 && units[i] != "s" {
			s.fail(ErrTimeCast)
			return
		}
		s.add(sign+field, units[i])
	}
}

// cutAmount splits a number and the letters after it from the start of a text in lower case.
func cutAmount(text string) (amount, unit, rest string) {
	rest = strings.TrimLeft(text, "0123456789+-.:")
	amount = text[:len(text)-len(rest)]
	text = strings.TrimLeft(rest, " ")
	rest = strings.TrimLeft(text, "abcdefghijklmnopqrstuvwxyz")
	return amount, text[:len(text)-len(rest)], strings.TrimLeft(rest, " ,")
}

// addWords adds amounts with units and times of day, such as "1.5 hours" or "1 year 2 days 01:30:00".
func (s *intervalSum) addWords(text string) {
	for first := true; s.err == nil && (first || text != ""); first = false {
		var amount, unit string
		amount, unit, text = cutAmount(text)
		switch {
		case unit != "":
			s.add(amount, unit)
		case strings.Contains(amount, ":"):
			s.addFields(amount, ":", 60, "h", "m", "s")
		case strings.LastIndexByte(amount, '-') > 0:
			s.addFields(amount, "-", monthsPerYear, "y", "mon")
		case text == "":
			s.add(amount, "s")
		case strings.Contains(text, ":"): // SQL's form, such as "2 01:30:00"
			s.add(amount, "d")
		default:
			s.fail(ErrTimeCast)
		}
	}
}

// addISO adds the amounts of ISO 8601's form, such as "1y2m3dt4h5m6.5s" after its p.
func (s *intervalSum) addISO(text string) {
	date, clock, _ := strings.Cut(text, "t")
	if date == "" && clock == "" {
		s.fail(ErrTimeCast)
	}
	for s.err == nil && date != "" {
		var amount, unit string
		amount, unit, date = cutAmount(date)
		if unit == "m" {
			unit = "mon"
		}
		s.add(amount, unit)
	}
	if clock != "" {
		s.addWords(clock)
	}
}

func parseInterval(text string) (Value, error) {
	var s intervalSum
	text = strings.TrimLeft(strings.TrimPrefix(strings.ToLower(text), "@"), " ")
	text, ago := strings.CutSuffix(text, " ago")
	if iso, ok := strings.CutPrefix(text, "p"); ok {
		s.addISO(iso)
	} else {
		s.addWords(text)
	}
	switch {
	case s.err != nil:
		return Value{}, s.err
	case ago:
		return MakeInterval(-s.months, -s.days, -s.micros)
	}
	return MakeInterval(s.months, s.days, s.micros)
}
