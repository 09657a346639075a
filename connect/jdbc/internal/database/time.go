package database

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // a container may have no time zone files

	"ottla.dev/ottla/internal/text/timetext"
)

// Zone returns a time zone by its IANA name, or by an offset such as "+02:00" or "GMT+8". Every name of UTC, such as
// "Etc/UTC" or "+00:00", returns time.UTC, so callers can compare the result with it.
func Zone(name string) (*time.Location, error) {
	offset := strings.TrimPrefix(strings.TrimPrefix(name, "GMT"), "UTC")
	if offset == "" || offset == "Z" {
		return time.UTC, nil
	}
	if seconds, ok := parseOffset(offset); ok {
		return canonicalZone(time.FixedZone(name, seconds)), nil
	}
	zone, err := time.LoadLocation(name)
	if err != nil || name == "Local" {
		return nil, errors.New("unknown time zone; use a name such as UTC or Europe/Paris, or an offset such as +02:00")
	}
	return canonicalZone(zone), nil
}

// canonicalZone returns time.UTC for a zone whose offset is always 0, and any other zone unchanged.
func canonicalZone(zone *time.Location) *time.Location {
	t := time.Unix(0, 0).In(zone)
	start, end := t.ZoneBounds()
	if _, offset := t.Zone(); offset == 0 && start.IsZero() && end.IsZero() {
		return time.UTC
	}
	return zone
}

// parseOffset parses "+8", "-0330", "+05:30" or "+00:09:21".
func parseOffset(text string) (seconds int, ok bool) {
	if len(text) < 2 || text[0] != '+' && text[0] != '-' {
		return 0, false
	}
	parts := strings.Split(text[1:], ":")
	if len(parts) == 1 && len(text) == 5 {
		parts = []string{text[1:3], text[3:]}
	}
	for i, part := range parts {
		n, err := strconv.ParseUint(part, 10, 8)
		if err != nil || i > 2 || n > 59 {
			return 0, false
		}
		seconds += int(n) * [...]int{3600, 60, 1}[i]
	}
	if text[0] == '-' {
		seconds = -seconds
	}
	return seconds, max(seconds, -seconds) <= 18*3600
}

// FormatTime formats a date, or a date and time, with a layout that starts after the year.
// PostgreSQL has no year 0 and no negative years, so those get the suffix BC.
func FormatTime(t time.Time, layout string) string {
	if year := t.Year(); year < 1 {
		return fmt.Sprintf("%04d%s BC", 1-year, t.Format(layout[len("2006"):]))
	}
	if layout != ZonedLayout || t.Location() != time.UTC {
		return t.Format(layout)
	}
	// Most timestamps of a sink take this path, because the library formats RFC 3339 much faster than other layouts.
	text := t.AppendFormat(make([]byte, 0, 64), time.RFC3339Nano)
	text[bytes.IndexByte(text, 'T')] = ' '
	return string(append(text[:len(text)-len("Z")], "+00:00:00"...))
}

// The layouts for FormatTime.
const (
	DateLayout  = "2006-01-02"
	LocalLayout = "2006-01-02 15:04:05.999999999"
	ZonedLayout = LocalLayout + "-07:00:00"
)

// ParseTime parses a date with an optional time and offset, in ISO 8601 or as PostgreSQL and
// MySQL print it. Without an offset, the text is a local time in zone.
func ParseTime(text string, zone *time.Location) (time.Time, error) {
	rest, bc := strings.CutSuffix(text, " BC")
	end := 1 + strings.IndexByte(rest[min(1, len(rest)):], '-') // the year may have a sign
	year, err := strconv.Atoi(rest[:end])
	if err != nil || len(rest) < end+len("-01-02") {
		return time.Time{}, fmt.Errorf("invalid date or timestamp %.40q", text)
	}
	if bc {
		year = 1 - year
	}
	month, _ := strconv.Atoi(rest[end+1 : end+3])
	day, _ := strconv.Atoi(rest[end+4 : end+6])
	date := time.Date(year, time.Month(month), day, 0, 0, 0, 0, time.UTC)
	clock, offset, zoned, ok := ParseClock(strings.TrimLeft(rest[end+6:], "T "))
	switch {
	case !ok || int(date.Month()) != month || date.Day() != day:
		return time.Time{}, fmt.Errorf("invalid date or timestamp %.40q", text)
	case zoned:
		return date.Add(clock - offset), nil
	}
	return timetext.InZone(date.Add(clock), zone), nil
}

// ParseClock parses a time such as "13:05:00.25" or "-838:59:59" with an optional offset. The empty
// text is midnight.
func ParseClock(text string) (clock, offset time.Duration, zoned, ok bool) {
	text, negative := strings.CutPrefix(text, "-")
	if i := strings.IndexAny(text, "Z+-"); i >= 0 {
		seconds, valid := parseOffset(text[i:])
		if !valid && text[i:] != "Z" {
			return 0, 0, false, false
		}
		text = text[:i]
		offset = time.Duration(seconds) * time.Second
		zoned = true
	}
	text, fraction, _ := strings.Cut(text, ".")
	for unit := time.Hour; text != ""; unit /= 60 {
		var part string
		part, text, _ = strings.Cut(text, ":")
		n, err := strconv.ParseUint(part, 10, 16)
		if err != nil || unit < time.Second {
			return 0, 0, false, false
		}
		clock += time.Duration(n) * unit
	}
	if fraction != "" {
		nanos, err := strconv.ParseUint((fraction + "00000000")[:9], 10, 32)
		if err != nil {
			return 0, 0, false, false
		}
		clock += time.Duration(nanos)
	}
	if negative {
		clock = -clock
	}
	return clock, offset, zoned, true
}

// gregorianStart is 15 October 1582 in Unix time.
const gregorianStart = -12219292800

// julianLag returns how many days the Julian calendar is behind at a date.
func julianLag(t time.Time) int {
	year := t.AddDate(0, -2, 0).Year() + 4800 // leap days end a year that starts in March
	return year/100 - year/400 - 38
}

// FromJulian returns the instant of a date that was read as Gregorian but is Julian, if it
// precedes the Gregorian calendar.
func FromJulian(t time.Time) time.Time {
	if t.Unix() >= gregorianStart {
		return t
	}
	return t.AddDate(0, 0, julianLag(t))
}

// ToJulian is the inverse of FromJulian.
func ToJulian(t time.Time) time.Time {
	if t.Unix() >= gregorianStart {
		return t
	}
	return t.AddDate(0, 0, -julianLag(t.AddDate(0, 0, -julianLag(t))))
}
