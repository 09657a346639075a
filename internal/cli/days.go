package cli

import (
	"time"

	"ottla.dev/ottla/internal/text/timetext"
)

// dayDuration is a duration flag that also accepts days: 90m, 24h, 7d, 1d12h.
type dayDuration time.Duration

// Set implements pflag.Value.
func (s *dayDuration) Set(text string) error {
	d, err := timetext.Duration(text)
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

// timeExamples shows the forms that timetext.Time accepts.
const timeExamples = "2026-11-01 or 2026-11-01T00:00:00Z"
