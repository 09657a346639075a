package cli

import (
	"strconv"
	"strings"
	"time"
)

// dayDuration is a duration flag that also accepts days: 90m, 24h, 7d, 1d12h.
type dayDuration time.Duration

// parseDayDuration is like time.ParseDuration, but also accepts a leading whole number of days.
func parseDayDuration(s string) (time.Duration, error) {
	const day = 24 * time.Hour
	days, rest, found := strings.Cut(s, "d")
	n, err := strconv.ParseUint(days, 10, 16) // at most 179 years
	if !found || err != nil {
		return time.ParseDuration(s)
	}
	if rest == "" {
		return time.Duration(n) * day, nil
	}
	d, err := time.ParseDuration(rest)
	return time.Duration(n)*day + d, err
}

// Set implements pflag.Value.
func (s *dayDuration) Set(text string) error {
	d, err := parseDayDuration(text)
	*s = dayDuration(d)
	return err
}

// String implements pflag.Value. It returns "0" for zero so that the help omits the default.
func (s *dayDuration) String() string {
	if *s == 0 {
		return "0"
	}
	return time.Duration(*s).String()
}

// Type implements pflag.Value.
func (s *dayDuration) Type() string { return "duration" }

// timeExamples shows the forms that admin.ParseTime accepts.
const timeExamples = "2026-11-01 or 2026-11-01T00:00:00Z"
