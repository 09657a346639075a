package java

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// DateFormat is a pattern of Java's SimpleDateFormat in the locale en-US. Like Java, it uses the
// Julian calendar before 15 October 1582. It is safe for concurrent use.
type DateFormat struct{ parts []DatePart }

// DatePart is a run of one pattern letter, or literal text if Letter is 0.
type DatePart struct {
	Letter byte
	Count  int
	Text   string
}

func (p DatePart) numeric() bool {
	return p.Letter != 0 &&
		(strings.IndexByte("yYwWDdFuHkKhmsS", p.Letter) >= 0 || (p.Letter == 'M' || p.Letter == 'L') && p.Count < 3)
}

// NewDateFormat compiles a pattern such as "yyyy-MM-dd'T'HH:mm:ss.SSSXXX".
func NewDateFormat(pattern string) (*DateFormat, error) {
	parts, err := SplitDatePattern(pattern, func(letter byte, count int) bool {
		return strings.IndexByte("GyYMLwWDdFEuaHkKhmsSzZX", letter) >= 0 && (letter != 'X' || count <= 3)
	})
	if err != nil {
		return nil, fmt.Errorf("invalid date pattern: %w", err)
	}
	return &DateFormat{parts}, nil
}

// SplitDatePattern returns the fields and the literal text of a pattern. SimpleDateFormat and Joda-Time quote text in the
// same way, but have different fields, so isField says which runs of a letter are valid.
func SplitDatePattern(pattern string, isField func(letter byte, count int) bool) (parts []DatePart, _ error) {
	quoted := false
	for i := 0; i < len(pattern); i++ {
		switch c := pattern[i]; {
		case strings.HasPrefix(pattern[i:], "''"):
			parts = append(parts, DatePart{Text: "'"})
			i++
		case c == '\'':
			quoted = !quoted
		case quoted || c|0x20 < 'a' || c|0x20 > 'z':
			parts = append(parts, DatePart{Text: pattern[i : i+1]})
		default:
			count := len(pattern) - i - len(strings.TrimLeft(pattern[i:], string(c)))
			if !isField(c, count) {
				return nil, fmt.Errorf("%q is not a field; put literal letters in single quotes", pattern[i:i+count])
			}
			parts = append(parts, DatePart{Letter: c, Count: count})
			i += count - 1
		}
	}
	if quoted {
		return nil, errors.New("a quote is not closed")
	}
	return parts, nil
}

const (
	secondsPerDay  = 24 * 60 * 60
	gregorianStart = -141427 // 1582-10-15, in days since the epoch
	julianEpoch    = -719470 // 1 March of the year 0 in the Julian calendar
)

func floorDiv(a, b int) int {
	if a%b < 0 {
		return a/b - 1
	}
	return a / b
}

// epochDay returns the days since the epoch of a date whose month and day may be out of range.
func epochDay(year, month, day int) int {
	n := int(time.Date(year, time.Month(month), day, 0, 0, 0, 0, time.UTC).Unix() / secondsPerDay)
	if n >= gregorianStart {
		return n
	}
	months := year*12 + month - 3
	year = floorDiv(months, 12)
	return julianEpoch + floorDiv(year*1461, 4) + (153*(months-year*12)+2)/5 + day - 1
}

// civil is the inverse of epochDay.
func civil(days int) (year, month, day int) {
	if days >= gregorianStart {
		y, m, d := time.Unix(int64(days)*secondsPerDay, 0).UTC().Date()
		return y, int(m), d
	}
	year = floorDiv(4*(days-julianEpoch)+3, 1461)
	rest := days - julianEpoch - floorDiv(year*1461, 4)
	month = (5*rest + 2) / 153
	return year + (month+2)/12, (month+2)%12 + 1, rest - (153*month+2)/5 + 1
}

// sunday returns the first day of the week that contains a day.
func sunday(days int) int { return floorDiv(days+4, 7)*7 - 4 }

// Append appends t, in its own time zone.
func (f *DateFormat) Append(dst []byte, t time.Time) []byte {
	_, offset := t.Zone()
	days := floorDiv(int(t.Unix())+offset, secondsPerDay)
	year, month, _ := civil(days)
	for _, p := range f.parts {
		name := ""
		switch {
		case p.Letter == 0:
			dst = append(dst, p.Text...)
		case p.numeric():
			n := dateNumber(p.Letter, t, days)
			if p.Letter|0x20 == 'y' && p.Count == 2 {
				n %= 100
			}
			digits := strconv.Itoa(n)
			dst = append(append(dst, strings.Repeat("0", max(0, p.Count-len(digits)))...), digits...)
		case p.Letter == 'G' && year > 0:
			dst = append(dst, "AD"...)
		case p.Letter == 'G':
			dst = append(dst, "BC"...)
		case p.Letter == 'a':
			dst = t.AppendFormat(dst, "PM")
		case p.Letter == 'z' && p.Count >= 4 && t.Location() == time.UTC:
			dst = append(dst, "Coordinated Universal Time"...)
		case p.Letter == 'z':
			dst = t.AppendFormat(dst, "MST")
		case p.Letter == 'Z':
			dst = t.AppendFormat(dst, "-0700")
		case p.Letter == 'X':
			dst = t.AppendFormat(dst, [...]string{"Z07", "Z0700", "Z07:00"}[p.Count-1])
		case p.Letter == 'E':
			name = t.Weekday().String()
		default:
			name = time.Month(month).String()
		}
		if p.Count < 4 {
			name = name[:min(3, len(name))]
		}
		dst = append(dst, name...)
	}
	return dst
}

// dateNumber returns the value of a numeric field.
func dateNumber(letter byte, t time.Time, days int) int {
	year, month, day := civil(days)
	switch letter {
	case 'y':
		return max(year, 1-year)
	case 'Y', 'w': // week 1 contains 1 January
		year, _, _ = civil(sunday(days) + 6)
		if letter == 'Y' {
			return year
		}
		return (days-sunday(epochDay(year, 1, 1)))/7 + 1
	case 'M', 'L':
		return month
	case 'W':
		return (days-sunday(epochDay(year, month, 1)))/7 + 1
	case 'D':
		return days - epochDay(year, 1, 1) + 1
	case 'd':
		return day
	case 'F':
		return (day-1)/7 + 1
	case 'u':
		return (int(t.Weekday())+6)%7 + 1
	case 'H':
		return t.Hour()
	case 'k':
		return (t.Hour()+23)%24 + 1
	case 'K':
		return t.Hour() % 12
	case 'h':
		return (t.Hour()+11)%12 + 1
	case 'm':
		return t.Minute()
	case 's':
		return t.Second()
	}
	return t.Nanosecond() / 1e6
}
