package s3

import (
	"fmt"
	"strings"
	"time"
	_ "time/tzdata" // a container may have no time zone database

	"ottla.dev/ottla/internal/text/java"
)

// A pathFormat is a pattern of Joda-Time. It differs from java.DateFormat in the letters Y, x, w, e,
// S and Z, so that YYYY in particular is the calendar year and not the year of the week.
type pathFormat []java.DatePart

func parsePathFormat(pattern string) (pathFormat, error) {
	return java.SplitDatePattern(pattern, func(letter byte, count int) bool {
		return strings.IndexByte("GCYxweEyDMdaKhHkmsSzZ", letter) >= 0 && (letter != 'z' || count <= 3)
	})
}

// isWord reports whether a part depends on the locale.
func isWord(p java.DatePart) bool {
	return strings.IndexByte("GEaz", p.Letter) >= 0 || p.Letter == 'M' && p.Count >= 3
}

// format formats t, whose location is a fixed offset of the zone with this name.
func (f pathFormat) format(t time.Time, zone string) string {
	var b []byte
	for _, p := range f {
		long := min(p.Count/4, 1)
		switch {
		case p.Letter == 0:
			b = append(b, p.Text...)
		case p.Letter == 'G':
			b = append(b, "AD"...)
		case p.Letter == 'a':
			b = t.AppendFormat(b, "PM")
		case p.Letter == 'z':
			b = t.AppendFormat(b, "MST")
		case p.Letter == 'E':
			b = t.AppendFormat(b, [...]string{"Mon", "Monday"}[long])
		case p.Letter == 'M' && p.Count >= 3:
			b = t.AppendFormat(b, [...]string{"Jan", "January"}[long])
		case p.Letter == 'Z' && p.Count >= 3:
			b = append(b, zone...)
		case p.Letter == 'Z':
			b = t.AppendFormat(b, [...]string{"-0700", "-07:00"}[p.Count-1])
		case p.Letter == 'S':
			b = append(b, fmt.Sprintf("%09d%0*d", t.Nanosecond(), p.Count, 0)[:p.Count]...)
		case p.Count == 2 && strings.IndexByte("Yyx", p.Letter) >= 0:
			b = fmt.Appendf(b, "%02d", dateField(p.Letter, t)%100)
		default:
			b = fmt.Appendf(b, "%0*d", p.Count, dateField(p.Letter, t))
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
