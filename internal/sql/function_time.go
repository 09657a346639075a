package sql

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/sql/value"
)

func dateTrunc(a []value.Value) (value.Value, error) {
	unit := strings.ToLower(a[0].S)
	t := a[1].Time()
	year, month, _ := t.Date()
	switch strings.TrimSuffix(unit, "s") {
	case "year":
		month = time.January
	case "quarter":
		month -= (month - 1) % 3
	case "month":
	default:
		if value.Unit(unit) == 0 {
			return value.Value{}, settingErrorf(
				"unknown unit %.20q: expected millisecond, second, minute, hour, day, week, month, quarter or year",
				a[0].S,
			)
		}
		// Truncate counts from January 1 of the year 1, which was a Monday.
		return value.Time(t.Truncate(time.Duration(value.Unit(unit)) * time.Millisecond).UnixMilli()), nil
	}
	return value.Time(time.Date(year, month, 1, 0, 0, 0, 0, time.UTC).UnixMilli()), nil
}

// extract returns a double, so that dividing the result does not truncate, as in PostgreSQL.
func extract(a []value.Value) (value.Value, error) {
	field := strings.TrimSuffix(strings.ToLower(a[0].S), "s")
	v := a[1]
	if v.Kind != value.Interval {
		var ok bool
		if v, ok = value.Cast(v, value.Timestamp); !ok {
			return value.Value{}, errKind
		}
	}
	clock := v.N % value.Day // the time of day; it stays negative for a negative interval
	if v.Kind == value.Timestamp && clock < 0 {
		clock += value.Day
	}
	switch field {
	case "epoch":
		return value.Float(float64(v.N) / value.Second), nil
	case "hour":
		return value.Float(float64(clock / value.Hour)), nil
	case "minute":
		return value.Float(float64(clock % value.Hour / value.Minute)), nil
	case "second":
		return value.Float(float64(clock%value.Minute) / value.Second), nil
	case "millisecond": // includes the seconds, as in PostgreSQL
		return value.Float(float64(clock % value.Minute)), nil
	}
	n, ok := dateField(field, v.Time())
	switch {
	case !ok:
		return value.Value{}, settingErrorf(
			"unknown field %.20q: expected epoch, year, isoyear, quarter, month, week, day, doy, dow, isodow, hour, "+
				"minute, second or millisecond",
			a[0].S,
		)
	case v.Kind == value.Timestamp:
		return value.Float(float64(n)), nil
	case field == "day":
		return value.Float(float64(v.N / value.Day)), nil
	}
	return value.Value{}, errKind
}

func dateField(field string, t time.Time) (n int, ok bool) {
	switch field {
	case "year":
		n = t.Year()
	case "isoyear":
		n, _ = t.ISOWeek()
	case "quarter":
		n = (int(t.Month()) + 2) / 3
	case "month":
		n = int(t.Month())
	case "week":
		_, n = t.ISOWeek()
	case "day":
		n = t.Day()
	case "doy":
		n = t.YearDay()
	case "dow":
		n = int(t.Weekday())
	case "isodow":
		n = (int(t.Weekday())+6)%7 + 1 // Monday is 1, and Sunday 7
	default:
		return 0, false
	}
	return n, true
}

// formatPart is a pattern of to_char and to_timestamp, or literal text.
type formatPart struct {
	pattern string // in upper case; "" for literal text
	text    string // as written
	compact bool   // the prefix FM: no padding
}

// formatPatterns has the longer ones first.
const formatPatterns = "MONTH YYYY IYYY HH24 HH12 DDD DAY MON YY MM DD DY HH MI SS MS US IW ID AM PM Q D"

func parseFormat(format string) (parts []formatPart, err error) {
	patterns := strings.Fields(formatPatterns)
	for s := format; s != ""; {
		var p formatPart
		p.compact = len(s) > 2 && strings.EqualFold(s[:2], "FM")
		if p.compact {
			s = s[2:]
		}
		i := slices.IndexFunc(patterns, func(p string) bool {
			return len(s) >= len(p) && strings.EqualFold(s[:len(p)], p)
		})
		switch {
		case slices.Contains([]string{"SSSS", "IDDD"}, strings.ToUpper(s[:min(4, len(s))])): // not two shorter patterns
			return nil, settingErrorf("unsupported pattern %s: expected one of %s", s[:4], formatPatterns)
		case i >= 0:
			p.pattern = patterns[i]
			p.text = s[:len(patterns[i])]
			s = s[len(patterns[i]):]
		case s[0] == '"':
			p.text, s, _ = strings.Cut(s[1:], `"`)
		case (s[0]|0x20)-'a' < 26: // an ASCII letter
			return nil, settingErrorf("unsupported pattern at %.20q: expected one of %s, or text in double quotes",
				s, formatPatterns)
		default:
			p.text = s[:byteOffset(s, 1)]
			s = s[byteOffset(s, 1):]
		}
		parts = append(parts, p)
	}
	if !slices.ContainsFunc(parts, func(p formatPart) bool { return p.pattern != "" }) {
		return nil, settingErrorf(
			"unsupported format %.20q: expected a format of a time, such as YYYY-MM-DD HH24:MI:SS", format,
		)
	}
	return parts, nil
}

// number returns the value and the width of a numeric pattern, or a width of 0.
func (p formatPart) number(t time.Time) (n, width int) {
	date := func(field string) int {
		n, _ := dateField(field, t)
		return n
	}
	switch p.pattern {
	case "YYYY":
		return t.Year(), 4
	case "IYYY":
		return date("isoyear"), 4
	case "YY":
		return t.Year() % 100, 2
	case "Q":
		return date("quarter"), 1
	case "MM":
		return int(t.Month()), 2
	case "IW":
		return date("week"), 2
	case "DDD":
		return t.YearDay(), 3
	case "DD":
		return t.Day(), 2
	case "D":
		return int(t.Weekday()) + 1, 1
	case "ID":
		return date("isodow"), 1
	case "HH24":
		return t.Hour(), 2
	case "HH", "HH12":
		return (t.Hour()+11)%12 + 1, 2
	case "MI":
		return t.Minute(), 2
	case "SS":
		return t.Second(), 2
	case "MS":
		return t.Nanosecond() / 1e6, 3
	case "US":
		return t.Nanosecond() / 1e3, 6
	}
	return 0, 0
}

func (p formatPart) format(t time.Time) string {
	if n, width := p.number(t); width > 0 {
		if p.compact && p.pattern != "MS" && p.pattern != "US" {
			width = 0
		}
		return fmt.Sprintf("%0*d", width, n)
	}
	var word string
	switch p.pattern {
	case "":
		return p.text
	case "MONTH", "MON":
		word = t.Month().String()
	case "DAY", "DY":
		word = t.Weekday().String()
	default:
		word = t.Format("PM")
	}
	if p.pattern == "MON" || p.pattern == "DY" {
		word = word[:3]
	} else if len(p.pattern) > 2 && !p.compact {
		word = fmt.Sprintf("%-9s", word) // PostgreSQL pads to the length of the longest name
	}
	// The case of the pattern selects that of the word: MON, Mon or mon.
	switch p.text {
	case p.pattern:
		return strings.ToUpper(word)
	case strings.ToLower(p.pattern):
		return strings.ToLower(word)
	}
	return word
}

func toChar() implementation {
	compile := cached(parseFormat)
	return func(a []value.Value) (value.Value, error) {
		parts, err := compile(a[1].S)
		var out strings.Builder
		for _, p := range parts {
			out.WriteString(p.format(a[0].Time()))
		}
		return value.String(out.String()), err
	}
}

// toTimestamp takes seconds since the epoch, or text and its format.
func toTimestamp() implementation {
	compile := cached(func(format string) ([]formatPart, error) {
		parts, err := parseFormat(format)
		for _, p := range parts {
			if !slices.Contains([]string{"", "YYYY", "MM", "MON", "DD", "HH24", "MI", "SS", "MS"}, p.pattern) {
				return nil, settingErrorf(
					"unsupported pattern %s: to_timestamp reads YYYY, MM, Mon, DD, HH24, MI, SS and MS", p.text,
				)
			}
		}
		return parts, err
	})
	return func(a []value.Value) (value.Value, error) {
		if len(a) == 1 {
			if !a[0].IsNumber() {
				return value.Value{}, errKind
			}
			return rounded(a[0].Float()*value.Second, value.Timestamp)
		}
		parts, err := compile(a[1].S)
		if err != nil {
			return value.Value{}, err
		}
		if a[0].Kind != value.Text {
			return value.Value{}, errKind
		}
		return checked(parseFormatted(a[0].S, parts))
	}
}

// parseFormatted skips one character for each literal one, and ignores text after the format and
// patterns after the text.
func parseFormatted(s string, parts []formatPart) (value.Value, bool) {
	got := map[string]int{"YYYY": 1, "MM": 1, "DD": 1}
	for i, p := range parts {
		_, width := p.number(time.Time{})
		switch {
		case s == "" && i > 0:
		case p.pattern == "":
			for range p.text {
				s = s[byteOffset(s, 1):]
			}
		case p.pattern == "MON":
			month, err := time.Parse("Jan", s[:min(3, len(s))])
			if err != nil {
				return value.Value{}, false
			}
			got["MM"] = int(month.Month())
			s = s[3:]
		default:
			s = strings.TrimLeft(s, " ")
			digits := s[:min(width, len(s)-len(strings.TrimLeft(s, "0123456789")))]
			s = s[len(digits):]
			if digits == "" {
				return value.Value{}, false
			}
			if p.pattern == "MS" { // a fraction: .5 is 500
				digits = (digits + "00")[:3]
			}
			got[p.pattern], _ = strconv.Atoi(digits)
		}
	}
	text := fmt.Sprintf("%04d-%02d-%02dT%02d:%02d:%02d.%03dZ",
		got["YYYY"], got["MM"], got["DD"], got["HH24"], got["MI"], got["SS"], got["MS"])
	return value.Cast(value.String(text), value.Timestamp)
}
