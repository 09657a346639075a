package java

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// dateFields are the parsed fields by their pattern letters.
type dateFields struct {
	value [128]int
	set   [128]bool
	// oddFraction means that the milliseconds look like a fraction with another value, as in .5 or .000123.
	oddFraction bool
}

func (d *dateFields) put(letter byte, n int) {
	d.value[letter] = n
	d.set[letter] = true
}

func (d *dateFields) get(letter byte, fallback int) int {
	if d.set[letter] {
		return d.value[letter]
	}
	return fallback
}

// Parse parses the start of text as leniently as Java: a field out of its range carries over, and
// the text after the pattern is ignored. A time without a zone is in UTC. A year of two digits is
// within 80 years before now and 20 after it.
func (f *DateFormat) Parse(text string, now time.Time) (time.Time, error) {
	t, _, err := f.ParseExact(text, now)
	return t, err
}

// ParseExact is Parse, and also reports whether the result is the time that the text shows. It is not if a field has
// carried over, as in 30 February, or if a fraction of a second was taken for a count of milliseconds.
func (f *DateFormat) ParseExact(text string, now time.Time) (_ time.Time, exact bool, _ error) {
	var d dateFields
	rest := text
	shortYear := false
	for i, p := range f.parts {
		var n, length int
		switch {
		case p.Letter == 0 && strings.HasPrefix(rest, p.Text):
			length = len(p.Text)
		case p.Letter == 0:
		case p.numeric():
			field := rest
			if i+1 < len(f.parts) && f.parts[i+1].numeric() {
				field = rest[:min(p.Count, len(rest))]
			}
			digits := strings.TrimLeft(field, " \t")
			if n, length = parseDigits(digits); length > 0 {
				if p.Letter|0x20 == 'y' && p.Count <= 2 && length == 2 && n >= 0 {
					n = n + (now.Year()-80)/100*100
					shortYear = true
				}
				if p.Letter == 'S' && i > 0 && strings.ContainsAny(f.parts[i-1].Text, ".,") {
					d.oddFraction = length != len("000") && n != 0
				}
				length += len(field) - len(digits)
			}
		default:
			rest = strings.TrimLeft(rest, " \t")
			n, length = parseName(p, rest)
		}
		if length == 0 {
			return time.Time{}, false, fmt.Errorf("text does not match the date pattern at character %d",
				len(text)-len(rest)+1)
		}
		d.store(p.Letter, n)
		rest = rest[length:]
	}
	if shortYear && d.time().Before(now.AddDate(-80, 0, 0)) {
		d.value['y'] += 100
		d.value['Y'] += 100
	}
	return d.time(), !d.oddFraction && d.inRange(), nil
}

// inRange reports whether the date exists and the time is one of a day. It allows 24:00 and a leap second.
func (d *dateFields) inRange() bool {
	upTo := func(letter byte, highest int) bool { return 0 <= d.value[letter] && d.value[letter] <= highest }
	lastHour := 23
	if d.value['m'] == 0 && d.value['s'] == 0 {
		lastHour = 24
	}
	// Without AM or PM, Java reads 13 under hh as that hour.
	isClock := upTo('H', lastHour) && upTo('K', 23-12*d.value['a']) && upTo('m', 59) && upTo('s', 60) && upTo('S', 999)

	_, month, day := civil(epochDay(d.year(), d.get('M', 1), d.get('d', 1)))
	yearOfDay, _, _ := civil(epochDay(d.year(), 1, d.get('D', 1)))
	return isClock && month == d.get('M', 1) && day == d.get('d', 1) && yearOfDay == d.year()
}

// year counts 1 BC as 0.
func (d *dateFields) year() int {
	year := d.get('y', d.get('Y', 1970))
	if d.get('G', 1) == 0 {
		return 1 - year
	}
	return year
}

// store sets a field, under one letter for each unit.
func (d *dateFields) store(letter byte, n int) {
	switch {
	case letter == 'k' && n == 24, letter == 'h' && n == 12:
		n = 0
	case letter == 'u':
		n %= 7
	}
	if i := strings.IndexByte("LkhuzX", letter); i >= 0 {
		letter = "MHKEZZ"[i]
	}
	d.put(letter, n)
}

func (d *dateFields) time() time.Time {
	year := d.year()
	days := epochDay(year, d.get('M', 1), d.get('d', 1))
	switch {
	case d.set['Y'] && !d.set['y'], d.set['w'] && !d.set['d']: // Java then ignores the month and its day
		days = sunday(epochDay(year, 1, 1)) + 7*(d.get('w', 1)-1) + d.value['E']
	case d.set['d']:
	case d.set['D']:
		days = epochDay(year, 1, d.value['D'])
	case d.set['W']:
		days = sunday(days) + 7*(d.value['W']-1) + d.value['E']
	case d.set['E'] || d.set['F']:
		days = sunday(days+6-d.value['E']) + d.value['E'] + 7*(d.get('F', 1)-1)
	}
	hour := d.get('H', d.value['K']+12*d.value['a'])
	seconds := days*secondsPerDay + hour*3600 + d.value['m']*60 + d.value['s'] - d.value['Z']
	return time.UnixMilli(int64(seconds)*1000 + int64(d.value['S'])).UTC()
}

// parseDigits returns the integer at the start of s and its length, which is 0 if there is none.
func parseDigits(s string) (n, length int) {
	length = len(s) - len(strings.TrimLeft(strings.TrimPrefix(s, "-"), "0123456789"))
	wide, err := strconv.ParseInt(s[:length], 10, 32)
	if err != nil {
		return 0, 0
	}
	return int(wide), length
}

func hasPrefixFold(s, prefix string) bool {
	return len(s) >= len(prefix) && strings.EqualFold(s[:len(prefix)], prefix)
}

// parseName returns the value and the length of a field that is not a number.
func parseName(p DatePart, s string) (n, length int) {
	first := 1
	last := 12
	name := func(i int) string { return time.Month(i).String() }
	switch p.Letter {
	case 'z', 'Z':
		return parseZone(s)
	case 'X':
		if strings.HasPrefix(s, "Z") {
			return 0, 1
		}
		return parseOffset(s, [...]string{"hh", "hhmm", "hh:mm"}[p.Count-1])
	case 'E':
		first = 0
		last = 6
		name = func(i int) string { return time.Weekday(i).String() }
	case 'a':
		first = 0
		last = 1
		name = func(i int) string { return [...]string{"AM", "PM"}[i] }
	case 'G':
		first = 0
		last = 1
		name = func(i int) string { return [...]string{"BC", "AD"}[i] }
	}
	for i := first; i <= last; i++ {
		full := name(i)
		for _, candidate := range [...]string{full, full[:min(3, len(full))]} {
			if hasPrefixFold(s, candidate) {
				return i, len(candidate)
			}
		}
	}
	return 0, 0
}

// parseOffset parses a sign and digits in a layout such as "hh:mm", and returns seconds.
func parseOffset(s, layout string) (seconds, length int) {
	if len(s) <= len(layout) || s[0] != '+' && s[0] != '-' {
		return 0, 0
	}
	var hours, minutes int
	for i := range len(layout) {
		switch c := s[i+1]; {
		case layout[i] == ':' && c == ':':
		case layout[i] == ':' || c-'0' > 9:
			return 0, 0
		case layout[i] == 'h':
			hours = hours*10 + int(c-'0')
		default:
			minutes = minutes*10 + int(c-'0')
		}
	}
	if hours > 23 || minutes > 59 {
		return 0, 0
	}
	seconds = hours*3600 + minutes*60
	if s[0] == '-' {
		seconds = -seconds
	}
	return seconds, len(layout) + 1
}

// parseZone parses "+0100", "GMT+1:00" or a common abbreviation.
func parseZone(s string) (seconds, length int) {
	if hasPrefixFold(s, "GMT+") || hasPrefixFold(s, "GMT-") {
		for _, layout := range [...]string{"hh:mm", "h:mm"} {
			if seconds, length = parseOffset(s[3:], layout); length > 0 {
				return seconds, 3 + length
			}
		}
		return 0, 0
	}
	for _, zone := range [...]struct {
		name  string
		hours int
	}{
		{"UTC", 0},
		{"GMT", 0},
		{"Coordinated Universal Time", 0},
		{"WET", 0},
		{"WEST", 1},
		{"CET", 1},
		{"CEST", 2},
		{"EET", 2},
		{"EEST", 3},
		{"JST", 9},
		{"EST", -5},
		{"EDT", -4},
		{"CST", -6},
		{"CDT", -5},
		{"MST", -7},
		{"MDT", -6},
		{"PST", -8},
		{"PDT", -7},
	} {
		if hasPrefixFold(s, zone.name) {
			return zone.hours * 3600, len(zone.name)
		}
	}
	return parseOffset(s, "hhmm")
}
