package function

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/value"
)

// This file has to_char, to_timestamp and to_date as they were released; see released.go.

// numberToCharWithAllDigits fills all places of a format, also those beyond the precision of a double.
func numberToCharWithAllDigits() Implementation {
	format := numberToChar()
	return func(a []value.Value) (_ value.Value, err error) {
		if _, isNumber := parseNumberFormat(a[1].S); isNumber && a[0].Kind == value.Double {
			if a[0], err = numeric(asDecimal(a[0]), false); err != nil {
				return value.Value{}, err
			}
		}
		return format(a)
	}
}

// parsing returns the implementation that reads text with a format as a timestamp or date.
func parsing(kind value.Kind) func() Implementation {
	return func() Implementation {
		compile := cached(parseReadableFormat)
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
		if width := p.width(); width > 0 {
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
