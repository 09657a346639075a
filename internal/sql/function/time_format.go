package function

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/value"
)

func timeFormatFunctions() []Signature {
	return []Signature{
		{
			Name: "to_char", Params: params{Number, Setting}, Returns: "text", New: numberToChar,
			Doc:     "Formats a number with `9`, `0`, `,`, `G`, `.`, `D` and the prefix `FM`",
			Example: "to_char(-1234.5, 'FM999,990.00')", Result: "-1,234.50",
		},
		{
			Name: "to_char", Params: params{Moment, Setting}, Returns: "text", New: toChar,
			Doc:     "Formats a time with `" + formatPatterns + "`, the prefix `FM` and quoted text",
			Example: "to_char(DATE '2026-11-01', 'DD Mon YYYY')", Result: "01 Nov 2026",
		},
		{Name: "to_char", Params: params{Clock, Setting}, Returns: "text", New: toChar},
		{
			Name: "to_timestamp", Params: params{Number}, Returns: "timestamptz", Run: fromEpochSeconds,
			Doc: "The time of seconds since 1970", Example: "to_timestamp(90)", Result: "1970-01-01T00:01:30.000Z",
		},
		{
			Name: "to_timestamp", Params: params{Text, Setting}, Returns: "timestamptz", New: parsing(value.Timestamp),
			Doc:     "Reads a time with `" + readablePatterns + "`",
			Example: "to_timestamp('1.11.2026 8:15', 'DD.MM.YYYY HH24:MI')", Result: "2026-11-01T08:15:00.000Z",
		},
		{
			Name: "to_date", Params: params{Text, Setting}, Returns: "date", New: parsing(value.Date),
			Doc: "The same for a date", Example: "to_date('01 Nov 2026', 'DD Mon YYYY')", Result: "2026-11-01",
		},
	}
}

func fromEpochSeconds(a []value.Value) (value.Value, error) {
	const beyondTimestamps = 1e12
	whole, fraction := math.Modf(a[0].Float())
	if math.Abs(whole) > beyondTimestamps {
		return value.Value{}, value.ErrTimeOverflow
	}
	return timestamp(value.TimeMicros(int64(whole)*microsPerSecond + int64(math.RoundToEven(fraction*microsPerSecond))))
}

const readablePatterns = "YYYY YY MONTH MON MM DD HH24 HH12 HH MI SS MS US AM PM"

// parsing returns the implementation that reads text with a format as a timestamp or date.
func parsing(kind value.Kind) func() Implementation {
	return func() Implementation {
		compile := cached(func(format string) ([]formatPart, error) {
			parts, err := parseFormat(format)
			for _, p := range parts {
				if p.pattern != "" && !slices.Contains(strings.Fields(readablePatterns), p.pattern) {
					return nil, argumentErrorf("unsupported pattern %s: expected one of %s", p.text, readablePatterns)
				}
			}
			return parts, err
		})
		return func(a []value.Value) (value.Value, error) {
			parts, err := compile(a[1].S)
			if err != nil {
				return value.Value{}, err
			}
			fields, ok := readFields(a[0].S, parts)
			if !ok {
				return value.Value{}, value.ErrCast
			}
			v, ok := timestampOf(fields)
			if !ok {
				return value.Value{}, value.ErrCast
			}
			return checked(value.Cast(v, kind))
		}
	}
}

// readFields returns the number of each pattern. It skips one character for each literal one, and ignores text
// after the format and patterns after the text.
func readFields(s string, parts []formatPart) (fields map[string]int, ok bool) {
	fields = map[string]int{"YYYY": 1, "MM": 1, "DD": 1}
	for i, p := range parts {
		if s == "" && i > 0 {
			break
		}
		if p.pattern == "" {
			s = s[byteOffset(s, length(p.text)):]
			continue
		}
		s = strings.TrimLeft(s, " ")
		if _, width := p.number(time.Time{}); width > 0 {
			digits := s[:min(width, len(s)-len(strings.TrimLeft(s, "0123456789")))]
			if digits == "" {
				return nil, false
			}
			s = s[len(digits):]
			if p.pattern == "MS" || p.pattern == "US" { // a fraction: .5 is 500 milliseconds
				digits = (digits + "00000")[:width]
			}
			fields[p.pattern], _ = strconv.Atoi(digits)
		} else if s, ok = readWord(s, p.pattern, fields); !ok {
			return nil, false
		}
	}
	return fields, true
}

// readWord reads the name of a month, or AM or PM.
func readWord(s, pattern string, fields map[string]int) (rest string, ok bool) {
	field := "PM"
	words := map[string]int{"AM": 0, "PM": 1}
	if pattern == "MON" || pattern == "MONTH" {
		field = "MM"
		clear(words)
		for month := time.January; month <= time.December; month++ {
			name := month.String()
			if pattern == "MON" {
				name = name[:3]
			}
			words[name] = int(month)
		}
	}
	for word, n := range words {
		if len(s) >= len(word) && strings.EqualFold(s[:len(word)], word) {
			fields[field] = n
			return s[len(word):], true
		}
	}
	return s, false
}

func timestampOf(fields map[string]int) (value.Value, bool) {
	const firstShortYear = 1970 // two digits mean the year that is nearest to 2020
	if year, found := fields["YY"]; found {
		fields["YYYY"] = firstShortYear + (year+100-firstShortYear%100)%100
	}
	if hour := fields["HH"] + fields["HH12"]; hour > 12 {
		return value.Value{}, false
	} else if hour > 0 {
		fields["HH24"] = hour%12 + 12*fields["PM"]
	}
	text := fmt.Sprintf("%04d-%02d-%02dT%02d:%02d:%02d.%06dZ", fields["YYYY"], fields["MM"], fields["DD"],
		fields["HH24"], fields["MI"], fields["SS"], fields["MS"]*microsPerMilli+fields["US"])
	return value.Cast(value.String(text), value.Timestamp)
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
			return nil, argumentErrorf("unsupported pattern %s: expected one of %s", s[:4], formatPatterns)
		case i >= 0:
			p.pattern = patterns[i]
			p.text = s[:len(patterns[i])]
			s = s[len(patterns[i]):]
		case s[0] == '"':
			p.text, s, _ = strings.Cut(s[1:], `"`)
		case (s[0]|0x20)-'a' < 26: // an ASCII letter
			return nil, argumentErrorf("unsupported pattern at %.20q: expected one of %s, or text in double quotes",
				s, formatPatterns)
		default:
			p.text = s[:byteOffset(s, 1)]
			s = s[byteOffset(s, 1):]
		}
		parts = append(parts, p)
	}
	if !slices.ContainsFunc(parts, func(p formatPart) bool { return p.pattern != "" }) {
		return nil, argumentErrorf(
			"unsupported format %.20q: expected a format of a time, such as YYYY-MM-DD HH24:MI:SS, or FM990.00 for a number",
			format,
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

func toChar() Implementation {
	compile := cached(parseFormat)
	return func(a []value.Value) (value.Value, error) {
		parts, err := compile(a[1].S)
		var out strings.Builder
		for _, p := range parts {
			out.WriteString(p.format(value.TimeMicros(a[0].Micros()).Time()))
		}
		return value.String(out.String()), err
	}
}
