package s3

import (
	"errors"
	"fmt"
	"strings"
	"time"
	_ "time/tzdata" // a container may have no time zone database
)

// A pathFormat is a pattern of Joda-Time. It differs from java.DateFormat in the letters Y, x, w, e,
// S and Z, so that YYYY in particular is the calendar year and not the year of the week.
type pathFormat []pathPart

// A pathPart is a run of one pattern letter, or literal text if letter is 0.
type pathPart struct {
	letter byte
	count  int
	text   string
}

func parsePathFormat(pattern string) (f pathFormat, _ error) {
	quoted := false
	for i := 0; i < len(pattern); i++ {
		switch c := pattern[i]; {
		case strings.HasPrefix(pattern[i:], "''"):
			f = append(f, pathPart{text: "'"})
			i++
		case c == '\'':
			quoted = !quoted
		case quoted || c|0x20 < 'a' || c|0x20 > 'z':
			f = append(f, pathPart{text: pattern[i : i+1]})
		default:
			count := len(pattern) - i - len(strings.TrimLeft(pattern[i:], string(c)))
			if strings.IndexByte("GCYxweEyDMdaKhHkmsSzZ", c) < 0 || c == 'z' && count > 3 {
				return nil, fmt.Errorf("%q is not a supported field; put literal letters in single quotes",
					pattern[i:i+count])
			}
			f = append(f, pathPart{letter: c, count: count})
			i += count - 1
		}
	}
	if quoted {
		return nil, errors.New("a quote is not closed")
	}
	return f, nil
}

// isWord reports whether a part depends on the locale.
func (p pathPart) isWord() bool {
	return strings.IndexByte("GEaz", p.letter) >= 0 || p.letter == 'M' && p.count >= 3
}

// format formats t, whose location is a fixed offset of the zone with this name.
func (f pathFormat) format(t time.Time, zone string) string {
	var b []byte
	for _, p := range f {
		long := min(p.count/4, 1)
		switch {
		case p.letter == 0:
			b = append(b, p.text...)
		case p.letter == 'G':
			b = append(b, "AD"...)
		case p.letter == 'a':
			b = t.AppendFormat(b, "PM")
		case p.letter == 'z':
			b = t.AppendFormat(b, "MST")
		case p.letter == 'E':
			b = t.AppendFormat(b, [...]string{"Mon", "Monday"}[long])
		case p.letter == 'M' && p.count >= 3:
			b = t.AppendFormat(b, [...]string{"Jan", "January"}[long])
		case p.letter == 'Z' && p.count >= 3:
			b = append(b, zone...)
		case p.letter == 'Z':
			b = t.AppendFormat(b, [...]string{"-0700", "-07:00"}[p.count-1])
		case p.letter == 'S':
			b = append(b, fmt.Sprintf("%09d%0*d", t.Nanosecond(), p.count, 0)[:p.count]...)
		case p.count == 2 && strings.IndexByte("Yyx", p.letter) >= 0:
			b = fmt.Appendf(b, "%02d", dateField(p.letter, t)%100)
		default:
			b = fmt.Appendf(b, "%0*d", p.count, dateField(p.letter, t))
		}
	}
	return string(b)
}

func dateField(letter byte, t time.Time) int {
	weekYear, week := t.ISOWeek()
	switch letter {
	case 'C':
		return t.Year() / 100
	case 'x':
		return weekYear
	case 'w':
		return week
	case 'e':
		return (int(t.Weekday())+6)%7 + 1
	case 'D':
		return t.YearDay()
	case 'M':
		return int(t.Month())
	case 'd':
		return t.Day()
	case 'K':
		return t.Hour() % 12
	case 'h':
		return (t.Hour()+11)%12 + 1
	case 'H':
		return t.Hour()
	case 'k':
		return (t.Hour()+23)%24 + 1
	case 'm':
		return t.Minute()
	case 's':
		return t.Second()
	}
	return t.Year()
}

func loadZone(name string) (*time.Location, error) {
	if t, err := time.Parse("-07:00", name); err == nil {
		_, offset := t.Zone()
		return time.FixedZone(name, offset), nil
	}
	zone, err := time.LoadLocation(name)
	if err != nil || name == "Local" { // which may differ between workers
		return nil, problem("timezone",
			fmt.Sprintf("unknown time zone %q: use a name such as UTC or Europe/Berlin, or an offset such as +05:30",
				name))
	}
	return zone, nil
}

// nextSchedule returns the first multiple of an interval after midnight that is later than now. The
// count starts again each midnight.
func nextSchedule(now time.Time, interval time.Duration, zone *time.Location) time.Time {
	year, month, day := now.In(zone).Date()
	midnight := time.Date(year, month, day, 0, 0, 0, 0, zone)
	tomorrow := time.Date(year, month, day+1, 0, 0, 0, 0, zone)
	next := midnight.Add((now.Sub(midnight)/interval + 1) * interval)
	if interval <= 24*time.Hour && next.After(tomorrow) && tomorrow.After(now) {
		return tomorrow
	}
	return next
}
