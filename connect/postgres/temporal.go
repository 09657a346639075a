package postgres

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
)

// This file decodes dates, times, timestamps and intervals into Debezium's types, according to time.precision.mode and
// interval.handling.mode. It relies on the session settings DateStyle=ISO and IntervalStyle=postgres. The text is
// parsed by hand, because PostgreSQL has values that time.Parse rejects: infinity, years BC or after 9999, and
// 24:00:00.

const (
	secondsPerDay   = 86400
	microsPerDay    = secondsPerDay * 1_000_000
	secondsPerMonth = 2629800 // 30.4375 days

	// The values that PostgreSQL's JDBC driver has for infinity.
	infinityDays        = 2146033979
	minusInfinityDays   = -2147472691
	infinityMillis      = 9223372036825200000
	minusInfinityMillis = -9223372036832400000
)

// fractionDigits returns the precision of a time type. A type without a modifier (-1) has 6 digits.
func fractionDigits(typmod int) int { return min(typmod&0xffff, 6) }

// scanner reads the parts of a date or time in the ISO style.
type scanner struct {
	text    []byte
	invalid bool
}

func (s *scanner) skip(c byte) bool {
	found := len(s.text) > 0 && s.text[0] == c
	if found {
		s.text = s.text[1:]
	}
	return found
}

// number reads digits, and then the separator if it follows.
func (s *scanner) number(separator byte) (n int64) {
	i := 0
	for ; i < len(s.text) && s.text[i]-'0' <= 9; i++ {
		n = n*10 + int64(s.text[i]-'0')
	}
	s.text = s.text[i:]
	s.invalid = s.invalid || i == 0
	s.skip(separator)
	return n
}

// clock reads a time of day, in microseconds.
func (s *scanner) clock() int64 {
	micros := (s.number(':')*3600 + s.number(':')*60 + s.number(0)) * 1e6
	if s.skip('.') {
		for unit := int64(1e5); len(s.text) > 0 && s.text[0]-'0' <= 9; unit /= 10 {
			micros = micros + unit*int64(s.text[0]-'0')
			s.text = s.text[1:]
		}
	}
	return micros
}

// zone reads an offset from UTC, if there is one, in microseconds.
func (s *scanner) zone() (micros int64) {
	sign := int64(1)
	if s.skip('-') {
		sign = -1
	} else if !s.skip('+') {
		return 0
	}
	for unit := int64(3600e6); unit >= 1e6 && len(s.text) > 0; unit /= 60 {
		micros += unit * s.number(':')
	}
	return sign * micros
}

// instant is a date or timestamp. infinite is 1 or -1 for the two infinities.
type instant struct {
	time.Time
	infinite int
}

// parseInstant reads a date, or a timestamp with or without a zone.
func parseInstant(text []byte) (instant, error) {
	switch string(text) {
	case "infinity":
		return instant{time.UnixMilli(infinityMillis).UTC(), 1}, nil
	case "-infinity":
		return instant{time.UnixMilli(minusInfinityMillis).UTC(), -1}, nil
	}
	text, beforeChrist := bytes.CutSuffix(text, []byte(" BC"))
	s := scanner{text: text}
	year := s.number('-')
	month := s.number('-')
	day := s.number(' ')
	micros := int64(0)
	if len(s.text) > 0 {
		micros = s.clock() - s.zone()
	}
	if beforeChrist {
		year = 1 - year // 1 BC is year 0
	}
	if s.invalid || len(s.text) > 0 {
		return instant{}, invalid("date or timestamp")
	}
	return instant{
		Time: time.Date(int(year), time.Month(month), int(day), 0, 0, 0, 0, time.UTC).
			Add(time.Duration(micros) * time.Microsecond),
	}, nil
}

// count returns the time since 1970 in a unit. Infinity becomes the JDBC driver's constant in milliseconds, and the
// largest or smallest int64 in finer units.
func (t instant) count(unit time.Duration) (any, error) {
	perSecond := int64(time.Second / unit)
	switch {
	case unit == time.Millisecond:
		return t.UnixMilli(), nil
	case t.infinite > 0:
		return int64(math.MaxInt64), nil
	case t.infinite < 0:
		return int64(math.MinInt64), nil
	case t.Unix() >= math.MaxInt64/perSecond || t.Unix() < math.MinInt64/perSecond:
		return nil, errors.New("the timestamp is out of range for 64 bits; set time.precision.mode=isostring")
	}
	return t.Unix()*perSecond + int64(t.Nanosecond())/int64(unit), nil
}

func (m typeMapper) temporal(name string, typmod int) codec {
	// In the adaptive modes, the unit depends on the column's precision: timestamp(3) is in milliseconds.
	digits := fractionDigits(typmod)
	unit := time.Microsecond
	prefix := "time.Micro"
	if m.times == "nanoseconds" {
		unit = time.Nanosecond
		prefix = "time.Nano"
	} else if digits <= 3 && (m.times == "adaptive" || m.times == "adaptive_time_microseconds" && name == "timestamp") {
		unit = time.Millisecond
		prefix = "time."
	}
	switch name {
	case "date":
		return m.date()
	case "time":
		return m.clock(unit, prefix)
	case "timetz":
		c := clockCodec(cdc.Semantic(connect.TypeString, "time.ZonedTime"), isoClock)
		if m.verbatim {
			c.decode = keepingOffset(c.decode)
		}
		return c
	case "timestamp":
		return m.timestamp(unit, prefix)
	case "interval":
		return m.interval()
	}

	// The remaining type is timestamptz, which is an ISO string in every mode.
	c := instantCodec(cdc.Semantic(connect.TypeString, "time.ZonedTimestamp"), func(t instant) (any, error) {
		if t.infinite != 0 {
			return when(t.infinite < 0, "-") + "infinity", nil
		}
		return isoTimestamp(t.Time, digits), nil
	})
	c.zero = "1970-01-01T00:00:00Z"
	return c
}

func instantCodec(schema *connect.Schema, convert func(instant) (any, error)) codec {
	zero, _ := convert(instant{Time: time.Unix(0, 0).UTC()})
	return codec{schema: schema, zero: zero, decode: func(text []byte) (any, error) {
		t, err := parseInstant(text)
		if err != nil {
			return nil, err
		}
		return convert(t)
	}}
}

func (m typeMapper) date() codec {
	schema := cdc.Semantic(connect.TypeInt32, "time.Date")
	convert := func(t time.Time) any { return int32(t.Unix() / secondsPerDay) }
	switch m.times {
	case "connect":
		schema = connect.DateSchema()
		convert = func(t time.Time) any { return t }
	case "isostring":
		schema = cdc.Semantic(connect.TypeString, "time.IsoDate")
		convert = func(t time.Time) any { return string(append(appendDate(nil, t), 'Z')) }
	}
	return instantCodec(schema, func(t instant) (any, error) {
		if t.infinite > 0 {
			t.Time = time.Unix(infinityDays*secondsPerDay, 0).UTC()
		} else if t.infinite < 0 {
			t.Time = time.Unix(minusInfinityDays*secondsPerDay, 0).UTC()
		}
		return convert(t.Time), nil
	})
}

func (m typeMapper) timestamp(unit time.Duration, prefix string) codec {
	switch m.times {
	case "connect":
		return instantCodec(connect.TimestampSchema(), func(t instant) (any, error) {
			return time.UnixMilli(t.UnixMilli()).UTC(), nil
		})
	case "isostring":
		return instantCodec(cdc.Semantic(connect.TypeString, "time.IsoTimestamp"), func(t instant) (any, error) {
			return isoTimestamp(t.Time, 0), nil
		})
	}
	return instantCodec(cdc.Semantic(connect.TypeInt64, prefix+"Timestamp"), func(t instant) (any, error) {
		return t.count(unit)
	})
}

func clockCodec(schema *connect.Schema, convert func(micros int64) any) codec {
	return codec{schema: schema, zero: convert(0), decode: func(text []byte) (any, error) {
		s := scanner{text: text}
		micros := s.clock() - s.zone()
		if s.invalid || len(s.text) > 0 {
			return nil, invalid("time")
		}
		return convert(micros), nil
	}}
}

func (m typeMapper) clock(unit time.Duration, prefix string) codec {
	switch {
	case m.times == "connect":
		return clockCodec(connect.TimeSchema(), func(micros int64) any { return time.UnixMilli(micros / 1000).UTC() })
	case m.times == "isostring":
		return clockCodec(cdc.Semantic(connect.TypeString, "time.IsoTime"), isoClock)
	case unit == time.Millisecond:
		return clockCodec(cdc.Semantic(connect.TypeInt32, "time.Time"), func(micros int64) any {
			return int32(micros / 1000)
		})
	}
	return clockCodec(cdc.Semantic(connect.TypeInt64, prefix+"Time"), func(micros int64) any {
		return micros * int64(time.Microsecond/unit)
	})
}

func isoClock(micros int64) any {
	return string(appendClock(make([]byte, 0, 16), time.UnixMicro(micros+microsPerDay).UTC(), 0))
}

// keepingOffset returns a decoder of a timetz in ISO 8601 with its own offset. It leaves to inUTC the hour 24 and an
// offset with seconds, which few parsers of ISO 8601 accept.
func keepingOffset(inUTC decoder) decoder {
	return func(text []byte) (any, error) {
		converted, err := inUTC(text)
		switch offset := len(text) - bytes.LastIndexAny(text, "+-"); {
		case err != nil || bytes.HasPrefix(text, []byte("24")):
		case offset == len("+02"):
			return string(text) + ":00", nil
		case offset == len("+05:30"):
			return string(text), nil
		}
		return converted, err
	}
}

func isoTimestamp(t time.Time, digits int) string {
	return string(appendClock(append(appendDate(make([]byte, 0, 40), t), 'T'), t, digits))
}

func appendTwo(dst []byte, n int) []byte { return append(dst, byte('0'+n/10), byte('0'+n%10)) }

// appendDate appends a date as Java does, with a sign before a year outside the range 0 to 9999.
func appendDate(dst []byte, t time.Time) []byte {
	year, month, day := t.Date()
	if year >= 0 && year <= 9999 {
		dst = appendTwo(appendTwo(dst, year/100), year%100)
	} else {
		dst = fmt.Appendf(dst, "%+05d", year)
	}
	return appendTwo(append(appendTwo(append(dst, '-'), int(month)), '-'), day)
}

// appendClock appends a time in UTC with at least this many digits after the point.
func appendClock(dst []byte, t time.Time, digits int) []byte {
	hour, minute, second := t.Clock()
	micros := t.Nanosecond() / 1000
	dst = append(appendTwo(append(appendTwo(append(appendTwo(dst, hour), ':'), minute), ':'), second), '.')
	shortest := len(dst) + digits
	dst = appendTwo(appendTwo(appendTwo(dst, micros/10000), micros/100%100), micros%100)
	for len(dst) > shortest && dst[len(dst)-1] == '0' {
		dst = dst[:len(dst)-1]
	}
	return append(bytes.TrimSuffix(dst, []byte(".")), 'Z')
}

// errMonths is returned together with the approximate value, so that the caller can decide whether to use it.
var errMonths = errors.New("an interval with months has no exact length in microseconds; set " +
	"interval.handling.mode=string to keep its months, or numeric to count a month as 30.4375 days")

type interval struct{ years, months, days, micros int64 }

// parseInterval reads an interval such as "1 year 2 mons -3 days +04:05:06.789".
func parseInterval(text []byte) (v interval, err error) {
	for s := (scanner{text: text}); len(s.text) > 0; {
		sign := int64(1)
		s.skip('+')
		if s.skip('-') {
			sign = -1
		}
		// The time comes last, and is the only part without a unit after it.
		if bytes.IndexByte(s.text, ' ') < 0 {
			v.micros = sign * s.clock()
			s.invalid = s.invalid || len(s.text) > 0
		} else {
			n := sign * s.number(' ')
			var unit []byte
			switch unit, s.text, _ = bytes.Cut(s.text, []byte(" ")); strings.TrimSuffix(string(unit), "s") {
			case "year":
				v.years = n
			case "mon":
				v.months = n
			case "day":
				v.days = n
			default:
				s.invalid = true
			}
		}
		if s.invalid {
			return v, invalid("interval")
		}
	}
	return v, nil
}

func (m typeMapper) interval() codec {
	if m.intervalText {
		return codec{
			schema: cdc.Semantic(connect.TypeString, "time.Interval"),
			zero:   "P0Y0M0DT0H0M0S",
			decode: func(text []byte) (any, error) {
				v, err := parseInterval(text)
				seconds := strconv.FormatFloat(float64(v.micros%60e6)/1e6, 'f', -1, 64)
				return fmt.Sprintf("P%dY%dM%dDT%dH%dM%sS", v.years, v.months, v.days, v.micros/3600e6, v.micros/60e6%60,
					seconds), err
			},
		}
	}
	return codec{
		schema: cdc.Semantic(connect.TypeInt64, "time.MicroDuration"),
		zero:   int64(0),
		decode: func(text []byte) (any, error) {
			v, err := parseInterval(text)
			seconds := (v.years*12+v.months)*secondsPerMonth + v.days*secondsPerDay
			// Test the range in floating point, because the integer result would overflow.
			if math.Abs(float64(seconds)*1e6+float64(v.micros)) >= math.MaxInt64 {
				err = errors.New("the interval is out of range for 64 bits; set interval.handling.mode=string")
			} else if err == nil && m.keepsMonths && v.years*12+v.months != 0 {
				err = errMonths
			}
			return seconds*1e6 + v.micros, err
		},
	}
}
