package value

import (
	"strings"
	"time"
	_ "time/tzdata" // a container may have no time zone files
	"unicode"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/text/timetext"
)

// LoadZone returns the zone that PostgreSQL means by a name: an abbreviation such as CET, which has a fixed offset;
// a name such as Europe/Oslo; or an offset in the POSIX style, in which UTC+2 and +2 are west of Greenwich.
// It may read a file, so callers keep the result.
func LoadZone(name string) (*time.Location, error) {
	if minutes, ok := abbreviatedZone(strings.ToUpper(name)); ok {
		return time.FixedZone(name, minutes*60), nil
	}
	const longestName = 64
	if len(name) <= longestName {
		if zone := namedZone(name); zone != nil {
			return zone, nil
		}
		s := timeScanner{rest: strings.TrimLeftFunc(name, unicode.IsLetter)}
		if _, offset, found := strings.Cut(name, ">"); found && name[0] == '<' {
			s.rest = offset
		}
		west := s.offset()
		if s.err == nil && s.rest == "" {
			return time.FixedZone(name, -west), nil
		}
	}
	return nil, sqlstate.Errorf(sqlstate.InvalidParameterValue,
		"unknown time zone %.64q: expected a name such as 'Europe/Oslo' or 'UTC'", name)
}

// namedZone looks for a zone of the IANA database as it is written, and in the usual cases of such names.
func namedZone(name string) *time.Location {
	for _, spelling := range []string{name, capitalized(name), strings.ToUpper(name)} {
		if spelling == "" || spelling == "Local" || spelling == "localtime" { // these depend on the machine
			return nil
		}
		if zone, err := time.LoadLocation(spelling); err == nil {
			return zone
		}
	}
	return nil
}

// capitalized returns a name with only the first letter of each word in upper case.
func capitalized(name string) string {
	inWord := false
	return strings.Map(func(r rune) rune {
		first := !inWord
		inWord = unicode.IsLetter(r)
		if first {
			return unicode.ToUpper(r)
		}
		return unicode.ToLower(r)
	}, name)
}

// abbreviatedZone returns the minutes east of Greenwich for the common ones of PostgreSQL's abbreviations.
func abbreviatedZone(name string) (minutes int, ok bool) {
	const hour = 60
	switch name {
	case "HST":
		return -10 * hour, true
	case "PST":
		return -8 * hour, true
	case "PDT", "MST":
		return -7 * hour, true
	case "MDT", "CST":
		return -6 * hour, true
	case "CDT", "EST":
		return -5 * hour, true
	case "EDT":
		return -4 * hour, true
	case "UTC", "GMT", "Z", "ZULU", "WET":
		return 0, true
	case "CET", "MET", "BST":
		return hour, true
	case "CEST", "EET":
		return 2 * hour, true
	case "EEST":
		return 3 * hour, true
	case "JST", "KST":
		return 9 * hour, true
	case "AEST":
		return 10 * hour, true
	case "AEDT":
		return 11 * hour, true
	}
	return 0, false
}

// ToZone returns what the clocks of a zone show at an instant. The result may be beyond the range of timestamps.
func ToZone(instant Value, zone *time.Location) Value {
	_, east := instant.Time().In(zone).Zone()
	return TimeMicros(instant.Micros() + int64(east)*microsPerSecond)
}

// FromZone returns the instant at which the clocks of a zone show a time. The result may be beyond the range of
// timestamps.
func FromZone(wall Value, zone *time.Location) Value {
	return FromTime(timetext.InZone(wall.Time(), zone))
}
