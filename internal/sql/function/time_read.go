package function

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/value"
)

// This file reads a time by a format, for to_timestamp and to_date. It forgives what PostgreSQL forgives: further
// spaces, other separators or none, and text that ends before its format or goes on after it.

const readablePatterns = "YYYY YYY YY Y MONTH MON MM RM DDD DD DAY DY J HH24 HH12 HH MI SSSSS SSSS SS MS US " +
	"FF1 FF2 FF3 FF4 FF5 FF6 AM PM A.M. P.M. TZH TZM OF FX"

func parseReadableFormat(format string) ([]formatPart, error) {
	parts, err := parseFormat(format)
	for _, p := range parts {
		if p.pattern != "" && !slices.Contains(strings.Fields(readablePatterns), p.pattern) {
			return nil, argumentErrorf("unsupported pattern %s: expected one of %s", p.text, readablePatterns)
		}
	}
	return parts, err
}

func newTimestampReader() zonedImplementation {
	compile := cached(parseReadableFormat)
	return func(a []value.Value, zone *time.Location) (value.Value, error) {
		parts, err := compile(a[1].S)
		if err != nil {
			return value.Value{}, err
		}
		r := readTime(a[0].S, parts)
		wall, err := r.wallTime()
		if _, hasOffset := r.fields[offsetSign]; hasOffset {
			zone = time.FixedZone("", r.fields[offsetSign]*(r.fields[offsetHours]*3600+r.fields[offsetMinutes]*60))
		}
		return value.FromZone(wall, zone), err
	}
}

func newDateReader() Implementation {
	compile := cached(parseReadableFormat)
	return func(a []value.Value) (value.Value, error) {
		parts, err := compile(a[1].S)
		if err != nil {
			return value.Value{}, err
		}
		wall, err := readTime(a[0].S, parts).wallTime()
		if err != nil {
			return value.Value{}, err
		}
		return timestamp(value.DateFromDays(wall.Days()))
	}
}

// timeField is what one or several patterns set.
type timeField int

const (
	yearField timeField = iota
	monthField
	dayField
	dayOfYearField
	julianDayField
	hourField
	minuteField
	secondField
	secondOfDayField
	milliField
	microField
	afternoonField // 0 or 1
	weekdayField   // which is ignored
	offsetSign
	offsetHours
	offsetMinutes
)

// timeReader reads the fields of a time from a text.
type timeReader struct {
	rest   string
	fields map[timeField]int
	failed bool

	exact       bool // the pattern FX: each literal character skips one character
	skipped     int  // the characters that were skipped since the last pattern, less the separators of the format
	lastSkipped byte
	twelveHours bool
	digits      int // of the fraction, if a pattern limits them
}

func readTime(text string, parts []formatPart) *timeReader {
	r := &timeReader{rest: text, fields: map[timeField]int{}, exact: parts[0].pattern == "FX"}
	r.skipSpaces()
	for i, p := range parts {
		if r.rest == "" || r.failed {
			break
		}
		switch p.pattern {
		case "FX":
			r.exact = true
		case "":
			r.skipLiteral(p)
		default:
			r.skipSpaces()
			r.readPattern(p, parts[i+1:])
			r.skipped = 0
			r.lastSkipped = 0
			r.skipSpaces()
		}
	}
	return r
}

func isSpace(b byte) bool { return b == ' ' || '\t' <= b && b <= '\r' }

func isSeparator(b byte) bool {
	return isSpace(b) || ' ' < b && b < 0x7f && !isASCIILetter(b) && !isDigit(b)
}

func (r *timeReader) skipCharacter() {
	if r.rest != "" {
		r.lastSkipped = r.rest[0]
		r.rest = r.rest[byteOffset(r.rest, 1):]
	}
}

func (r *timeReader) skipSpaces() {
	for !r.exact && r.rest != "" && isSpace(r.rest[0]) {
		r.skipCharacter()
		r.skipped++
	}
}

// skipLiteral never skips a letter or a digit for a separator, since that would change the next field.
func (r *timeReader) skipLiteral(p formatPart) {
	for range length(p.text) {
		switch {
		case r.exact:
			r.skipCharacter()
		case !p.quoted && isSeparator(p.text[0]):
			if r.rest != "" && isSeparator(r.rest[0]) {
				r.skipCharacter()
			} else {
				r.skipped--
			}
		case r.skipped > 0: // a further space stands for the character
			r.skipped--
		default:
			r.skipCharacter()
		}
	}
}

// set fails if another pattern has given the field another value.
func (r *timeReader) set(field timeField, n int) {
	if earlier := r.fields[field]; earlier != 0 && earlier != n {
		r.failed = true
	}
	r.fields[field] = n
}

func (r *timeReader) readPattern(p formatPart, later []formatPart) {
	switch p.pattern {
	case "MONTH", "MON":
		months := names(monthsPerYear, p.pattern == "MON", func(i int) string { return time.Month(i + 1).String() })
		r.set(monthField, 1+r.word(months))
	case "DAY", "DY":
		r.set(weekdayField, r.word(names(7, p.pattern == "DY", func(i int) string { return time.Weekday(i).String() })))
	case "RM":
		r.set(monthField, 1+r.word(romanMonths()))
	case "AM", "PM":
		r.set(afternoonField, r.word([]string{"AM", "PM"}))
		r.twelveHours = true
	case "A.M.", "P.M.":
		r.set(afternoonField, r.word([]string{"A.M.", "P.M."}))
		r.twelveHours = true
	case "TZH", "TZM", "OF":
		r.readOffset(p, later)
	default:
		r.readNumber(p, later)
	}
}

func names(count int, short bool, name func(int) string) (all []string) {
	for i := range count {
		all = append(all, name(i))
		if short {
			all[i] = all[i][:3]
		}
	}
	return all
}

// word reads the longest of the words that the text starts with, and returns its index.
func (r *timeReader) word(words []string) int {
	found := -1
	for i, word := range words {
		if hasPrefixFold(r.rest, word) && (found < 0 || len(word) > len(words[found])) {
			found = i
		}
	}
	if found < 0 {
		r.failed = true
		return 0
	}
	r.rest = r.rest[len(words[found]):]
	return found
}

// number reads all digits, unless the format goes on with digits: then it reads exactly width of them.
func (r *timeReader) number(p formatPart, width int, later []formatPart) (n, digits int) {
	r.rest = strings.TrimLeft(r.rest, " \t\n\r")
	digits = len(r.rest) - len(strings.TrimLeft(r.rest, "0123456789"))
	digitsFollow := len(later) > 0 &&
		(later[0].width() > 0 || later[0].pattern == "TZM" || later[0].pattern == "" && startsWithDigit(later[0].text))
	if digitsFollow && !p.compact && p.ordinal == "" {
		r.failed = r.failed || digits < width
		digits = min(digits, width)
	}
	parsed, err := strconv.ParseInt(r.rest[:digits], 10, 32)
	r.failed = r.failed || err != nil
	r.rest = r.rest[digits:]
	if p.ordinal != "" {
		r.rest = r.rest[byteOffset(r.rest, length(p.ordinal)):]
	}
	return int(parsed), digits
}

func startsWithDigit(s string) bool { return s != "" && isDigit(s[0]) }

func (r *timeReader) readNumber(p formatPart, later []formatPart) {
	width := p.width()
	if strings.HasPrefix(p.pattern, "SSSS") {
		width = len(p.pattern)
	}
	n, digits := r.number(p, width, later)
	switch p.pattern {
	case "YYY", "YY", "Y":
		if digits < len("2026") {
			n = nearestYear(n)
		}
		r.set(yearField, n)
	case "MS": // a fraction: .5 is 500 milliseconds
		r.set(milliField, n*powerOfTen(milliDigits-digits))
	case "US", "FF1", "FF2", "FF3", "FF4", "FF5", "FF6":
		r.set(microField, n*powerOfTen(secondDigits-digits))
		r.failed = r.failed || digits > secondDigits
		r.digits = width
	default:
		r.twelveHours = r.twelveHours || p.pattern == "HH" || p.pattern == "HH12"
		r.set(map[string]timeField{
			"YYYY": yearField, "MM": monthField, "DD": dayField, "DDD": dayOfYearField, "J": julianDayField,
			"HH24": hourField, "HH12": hourField, "HH": hourField, "MI": minuteField, "SS": secondField,
			"SSSS": secondOfDayField, "SSSSS": secondOfDayField,
		}[p.pattern], n)
	}
}

// nearestYear completes up to three digits to the year that is nearest to 2020.
func nearestYear(digits int) int {
	switch {
	case digits < 70, 100 <= digits && digits < 520:
		return 2000 + digits
	case digits < 100:
		return 1900 + digits
	}
	return 1000 + digits
}

func (r *timeReader) readOffset(p formatPart, later []formatPart) {
	const width = 2
	if p.pattern == "TZM" {
		r.fields[offsetSign] = cmp.Or(r.fields[offsetSign], 1)
		r.fields[offsetMinutes], _ = r.number(p, width, later)
		return
	}
	r.fields[offsetSign] = 1
	switch {
	case strings.HasPrefix(r.rest, "+"):
		r.skipCharacter()
	case strings.HasPrefix(r.rest, "-"):
		r.skipCharacter()
		r.fields[offsetSign] = -1
	case r.skipped > 0 && r.lastSkipped == '-': // the format has fewer separators, so this one was the sign
		r.fields[offsetSign] = -1
	}
	r.fields[offsetHours], _ = r.number(p, width, later)
	if rest, hasMinutes := strings.CutPrefix(r.rest, ":"); hasMinutes && p.pattern == "OF" {
		r.rest = rest
		r.fields[offsetMinutes], _ = r.number(p, width, later)
	}
}

// wallTime returns what the fields say, without their offset. As in PostgreSQL, the year is 1 BC if they have none.
func (r *timeReader) wallTime() (value.Value, error) {
	if r.failed {
		return value.Value{}, value.ErrCast
	}
	const lastYear = 9999
	midnight, isDate := r.date()
	clock, isClock := r.clock()
	isOffset := r.fields[offsetHours] < 16 && r.fields[offsetMinutes] < 60
	if !isDate || !isClock || !isOffset || midnight.Year() < 0 || midnight.Year() > lastYear {
		return value.Value{}, value.ErrTimeOverflow
	}
	return value.TimeMicros(midnight.UnixMicro() + clock), nil
}

func (r *timeReader) date() (midnight time.Time, ok bool) {
	f := r.fields
	if julian := f[julianDayField]; julian != 0 {
		return value.DateFromDays(int64(julian - julianDayOfEpoch)).Time(), true
	}
	month := time.Month(cmp.Or(f[monthField], 1))
	day := cmp.Or(f[dayField], 1)
	if dayOfYear := f[dayOfYearField]; dayOfYear != 0 && (month == time.January || day == 1) {
		counted := time.Date(f[yearField], time.January, dayOfYear, 0, 0, 0, 0, time.UTC)
		if f[yearField] == 0 || counted.Year() != f[yearField] {
			return midnight, false
		}
		if month == time.January {
			month = counted.Month()
		}
		if day == 1 {
			day = counted.Day()
		}
	}
	midnight = time.Date(f[yearField], month, day, 0, 0, 0, 0, time.UTC)
	return midnight, midnight.Month() == month && midnight.Day() == day
}

func (r *timeReader) clock() (micros int64, ok bool) {
	f := r.fields
	ofDay := f[secondOfDayField]
	hour := cmp.Or(f[hourField], ofDay/3600)
	minute := cmp.Or(f[minuteField], ofDay/60%60)
	second := cmp.Or(f[secondField], ofDay%60)
	fraction := f[milliField]*microsPerMilli + f[microField]
	if r.twelveHours {
		if hour < 1 || hour > 12 {
			return 0, false
		}
		hour = hour%12 + 12*f[afternoonField]
	}
	ok = hour < 24 && minute < 60 && second < 60 && fraction < microsPerSecond
	if r.digits > 0 {
		unit := powerOfTen(secondDigits - r.digits)
		fraction = (fraction + unit/2) / unit * unit
	}
	return int64(hour*3600+minute*60+second)*microsPerSecond + int64(fraction), ok
}
