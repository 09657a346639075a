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
type DateFormat struct{ parts []datePart }

// datePart is a run of one pattern letter, or literal text if letter is 0.
type datePart struct {
	letter byte
	count  int
	text   string
}

func (p datePart) numeric() bool {
	return p.letter != 0 &&
		(strings.IndexByte("yYwWDdFuHkKhmsS", p.letter) >= 0 || (p.letter == 'M' || p.letter == 'L') && p.count < 3)
}

// NewDateFormat compiles a pattern such as "yyyy-MM-dd'T'HH:mm:ss.SSSXXX".
func NewDateFormat(pattern string) (*DateFormat, error) {
	f := &DateFormat{}
	quoted := false
	for i := 0; i < len(pattern); i++ {
		switch c := pattern[i]; {
		case strings.HasPrefix(pattern[i:], "''"):
			f.parts = append(f.parts, datePart{text: "'"})
			i++
		case c == '\'':
			quoted = !quoted
		case quoted || c|0x20 < 'a' || c|0x20 > 'z':
			f.parts = append(f.parts, datePart{text: pattern[i : i+1]})
		default:
			count := len(pattern) - i - len(strings.TrimLeft(pattern[i:], string(c)))
			if strings.IndexByte("GyYMLwWDdFEuaHkKhmsSzZX", c) < 0 || c == 'X' && count > 3 {
				return nil, fmt.Errorf("invalid date pattern: %q is not a field; put literal letters in single quotes",
					pattern[i:i+count])
			}
			f.parts = append(f.parts, datePart{letter: c, count: count})
			i += count - 1
		}
	}
	if quoted {
		return nil, errors.New("invalid date pattern: a quote is not closed")
	}
	return f, nil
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
		case p.letter == 0:
			dst = append(dst, p.text...)
		case p.numeric():
			n := dateNumber(p.letter, t, days)
			if p.letter|0x20 == 'y' && p.count == 2 {
				n %= 100
			}
			digits := strconv.Itoa(n)
			dst = append(append(dst, strings.Repeat("0", max(0, p.count-len(digits)))...), digits...)
		case p.letter == 'G' && year > 0:
			dst = append(dst, "AD"...)
		case p.letter == 'G':
			dst = append(dst, "BC"...)
		case p.letter == 'a':
			dst = t.AppendFormat(dst, "PM")
		case p.letter == 'z' && p.count >= 4 && t.Location() == time.UTC:
			dst = append(dst, "Coordinated Universal Time"...)
		case p.letter == 'z':
			dst = t.AppendFormat(dst, "MST")
		case p.letter == 'Z':
			dst = t.AppendFormat(dst, "-0700")
		case p.letter == 'X':
			dst = t.AppendFormat(dst, [...]string{"Z07", "Z0700", "Z07:00"}[p.count-1])
		case p.letter == 'E':
			name = t.Weekday().String()
		default:
			name = time.Month(month).String()
		}
		if p.count < 4 {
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
