package function

import (
	"cmp"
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
			Doc:     "Formats a number with `9`, `0`, `,`, `G`, `.`, `D`, `S`, `MI`, `SG`, `PR`, `$`, `%` and `FM`",
			Example: "to_char(-1234.5, 'FM999,990.00')", Result: "-1,234.50",
		},
		{
			Name: "to_char", Params: params{Moment, Setting}, Returns: "text", New: toChar,
			Doc: "Formats a time or an interval with `" + formatPatterns +
				"`, the prefix `FM`, the suffix `th` and quoted text",
			Example: "to_char(DATE '2026-11-01', 'DD Mon YYYY')", Result: "01 Nov 2026",
		},
		{Name: "to_char", Params: params{Clock, Setting}, Returns: "text", New: toChar},
		{Name: "to_char", Params: params{Interval, Setting}, Returns: "text", New: toChar},
		{
			Name: "to_timestamp", Params: params{Number}, Returns: "timestamptz", Run: fromEpochSeconds,
			Doc: "The time of seconds since 1970", Example: "to_timestamp(90)", Result: "1970-01-01T00:01:30.000Z",
		},
		{
			Name: "to_timestamp", Params: params{Text, Setting}, Returns: "timestamptz", New: inUTC(newTimestampReader),
			Doc:     "Reads a time with `" + readablePatterns + "`",
			Example: "to_timestamp('1.11.2026 8:15', 'DD.MM.YYYY HH24:MI')", Result: "2026-11-01T08:15:00.000Z",
		},
		{
			Name: "to_date", Params: params{Text, Setting}, Returns: "date", New: newDateReader,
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

func toChar() Implementation {
	compile := cached(parseFormat)
	return func(a []value.Value) (value.Value, error) {
		parts, err := compile(a[1].S)
		if err != nil {
			return value.Value{}, err
		}
		return formatTime(a[0], nil, parts)
	}
}

// newZonedToChar also gets the numbers of a field without a type.
func newZonedToChar() zonedImplementation {
	compile := cached(parseFormat)
	formatNumber := numberToChar()
	return func(a []value.Value, zone *time.Location) (value.Value, error) {
		if a[1].Kind != value.Text {
			return value.Value{}, value.ErrKind
		}
		if a[0].IsNumber() {
			return formatNumber(a)
		}
		parts, err := compile(a[1].S)
		if err != nil {
			return value.Value{}, err
		}
		v, err := instant(a[0], zone)
		if err != nil {
			return value.Value{}, err
		}
		return formatTime(v, zone, parts)
	}
}

// formatTime formats a timestamp, time or interval. zone is nil for a timestamp without time zone.
func formatTime(v value.Value, zone *time.Location, parts []formatPart) (value.Value, error) {
	var out strings.Builder
	out.Grow(len(time.DateTime))
	switch v.Kind {
	case value.Timestamp:
		t := v.Time().In(cmp.Or(zone, time.UTC))
		for _, p := range parts {
			out.WriteString(p.formatTimestamp(t, zone != nil))
		}
	case value.Interval, value.TimeOfDay:
		for _, p := range parts {
			text, ok := p.formatDuration(v)
			if !ok {
				return invalid("unsupported pattern %s for a time or an interval", p.text)
			}
			out.WriteString(text)
		}
	default:
		return value.Value{}, value.ErrKind
	}
	return value.String(out.String()), nil
}

// clockField returns the number of a pattern for the time of day.
func (p formatPart) clockField(micros int64) (n int, ok bool) {
	switch {
	case p.pattern == "HH24":
		return int(micros / microsPerHour), true
	case p.pattern == "HH", p.pattern == "HH12":
		return cmp.Or(int(micros/microsPerHour%12), 12), true
	case p.pattern == "MI":
		return int(micros / microsPerMinute % 60), true
	case p.pattern == "SS":
		return int(micros / microsPerSecond % 60), true
	case p.pattern == "SSSS", p.pattern == "SSSSS":
		return int(micros / microsPerSecond), true
	case p.isFraction():
		return int(micros%microsPerSecond) / powerOfTen(secondDigits-p.width()), true
	}
	return 0, false
}

// calendarField returns the number of a numeric pattern that is not for the time of day.
func (p formatPart) calendarField(t time.Time) int {
	field := func(name string) int {
		n, _ := dateField(name, t)
		return n
	}
	switch p.pattern {
	case "YYYY":
		return max(t.Year(), 1) // the year 0 is 1 BC
	case "YYY", "YY", "Y":
		return max(t.Year(), 1) % powerOfTen(p.width())
	case "IYYY":
		return field("isoyear")
	case "IYY", "IY", "I":
		return field("isoyear") % powerOfTen(p.width())
	case "WW":
		return (t.YearDay()-1)/7 + 1
	case "W":
		return (t.Day()-1)/7 + 1
	case "IDDD":
		return (field("week")-1)*7 + field("isodow")
	case "D":
		return field("dow") + 1
	case "J":
		midnight := time.Date(t.Year(), t.Month(), t.Day(), 0, 0, 0, 0, time.UTC)
		return int(value.FromTime(midnight).Days()) + julianDayOfEpoch
	case "CC":
		return field("century")
	case "Q":
		return field("quarter")
	case "MM":
		return field("month")
	case "IW":
		return field("week")
	case "DDD":
		return field("doy")
	case "DD":
		return field("day")
	case "ID":
		return field("isodow")
	}
	return 0
}

// digits returns the number of a pattern with its padding and its suffix.
func (p formatPart) digits(n int) string {
	width := p.width()
	if p.compact && !p.isFraction() {
		width = 0
	} else if n < 0 {
		width++
	}
	if n < 0 {
		return fmt.Sprintf("%0*d", width, n) + p.ordinalOf(n)
	}
	const zeros = "000000"
	text := strconv.Itoa(n)
	return zeros[:max(width-len(text), 0)] + text + p.ordinalOf(n)
}

func (p formatPart) ordinalOf(n int) string {
	if p.ordinal == "" {
		return ""
	}
	n = max(n, -n)
	suffix := "TH"
	if isTeen := n/10%10 == 1; !isTeen && 1 <= n%10 && n%10 <= 3 {
		suffix = [...]string{1: "ST", 2: "ND", 3: "RD"}[n%10]
	}
	if p.ordinal == "th" {
		return strings.ToLower(suffix)
	}
	return suffix
}

// formatDuration formats a part for an interval, or for a time of day. It reports false for a pattern of calendars.
func (p formatPart) formatDuration(v value.Value) (string, bool) {
	var months, days int64
	micros := v.N
	if v.Kind == value.Interval {
		months, days, micros = v.Parts()
	}
	if n, ok := p.clockField(micros); ok {
		return p.digits(n), true
	}
	switch p.pattern {
	case "", "FX", "AM", "PM", "A.M.", "P.M.":
		return p.formatTimestamp(time.UnixMicro(max(micros, 0)).UTC(), false), true
	case "YYYY":
		return p.digits(int(months / monthsPerYear)), true
	case "MM":
		return p.digits(int(months % monthsPerYear)), true
	case "DD":
		if days < 0 { // only here does PostgreSQL count the sign as a digit
			p.compact = true
		}
		return p.digits(int(days)), true
	}
	return "", false
}

func (p formatPart) formatTimestamp(t time.Time, isZoned bool) string {
	switch {
	case p.pattern == "":
		return p.text
	case p.width() > 0:
		hour, minute, second := t.Clock()
		micros := int64(hour*3600+minute*60+second)*microsPerSecond + int64(t.Nanosecond()/1e3)
		if n, ok := p.clockField(micros); ok {
			return p.digits(n)
		}
		return p.digits(p.calendarField(t))
	case p.pattern == "Y,YYY":
		return fmt.Sprintf("%d,%03d", t.Year()/1000, t.Year()%1000) + p.ordinalOf(t.Year())
	case p.pattern == "TZ" && !isZoned:
		return ""
	}
	word, longest := p.word(t)
	if !p.compact && len(word) < longest {
		word = fmt.Sprintf("%-*s", longest, word)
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

// word returns the text of a pattern that is not numeric, and the length to which PostgreSQL pads it.
func (p formatPart) word(t time.Time) (word string, longest int) {
	const longestName = len("Wednesday")
	either := func(second bool, words ...string) string {
		word := words[0]
		if second {
			word = words[1]
		}
		if strings.Contains(p.pattern, ".") {
			return word[:1] + "." + word[1:] + "."
		}
		return word
	}
	abbreviation, east := t.Zone()
	switch p.pattern {
	case "MONTH":
		return t.Month().String(), longestName
	case "MON":
		return t.Month().String()[:3], 0
	case "DAY":
		return t.Weekday().String(), longestName
	case "DY":
		return t.Weekday().String()[:3], 0
	case "RM":
		return romanMonths()[t.Month()-1], len("VIII")
	case "AD", "BC", "A.D.", "B.C.":
		return either(t.Year() < 1, "AD", "BC"), 0
	case "TZ":
		return posixAbbreviation(abbreviation), 0
	case "TZH":
		return string(value.AppendOffset(nil, east)[:len("+00")]), 0
	case "TZM":
		return fmt.Sprintf("%02d", max(east, -east)/60%60), 0
	case "OF":
		return string(value.AppendOffset(nil, east/60*60)), 0
	}
	if slices.Contains([]string{"AM", "PM", "A.M.", "P.M."}, p.pattern) {
		return either(t.Hour() >= 12, "AM", "PM"), 0
	}
	return "", 0 // FX, which only matters for reading
}

// posixAbbreviation returns the part of a zone's name, such as UTC+2 or <-08>+08, that precedes its offset. Other
// abbreviations are unchanged.
func posixAbbreviation(name string) string {
	if quoted, _, found := strings.Cut(name, ">"); found {
		return strings.TrimPrefix(quoted, "<")
	}
	// The zone database has abbreviations that are offsets too, such as -03, but none with a colon.
	if i := strings.IndexAny(name, "+-0123456789"); i > 0 || i == 0 && strings.Contains(name, ":") {
		return name[:i]
	}
	return name
}
