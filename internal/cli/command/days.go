package command

import (
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/text/timetext"
)

// DayDuration is a duration flag that also accepts days: 90m, 24h, 7d, 1d12h.
type DayDuration time.Duration

// Set implements pflag.Value.
func (s *DayDuration) Set(text string) error {
	d, err := timetext.Duration(text)
	*s = DayDuration(d)
	return err
}

// String implements pflag.Value. It returns "0" for zero so that the help omits the default.
func (s *DayDuration) String() string {
	if *s == 0 {
		return "0"
	}
	return time.Duration(*s).String()
}

// Type implements pflag.Value.
func (s *DayDuration) Type() string { return "duration" }

// TimeExamples shows the forms that timetext.Time accepts.
const TimeExamples = "2026-11-01 or 2026-11-01T00:00:00Z"

// ParseInstant parses a time or an age.
func ParseInstant(word string, now time.Time) (time.Time, error) {
	if ago, err := timetext.Duration(word); err == nil {
		return now.Add(-ago), nil
	}
	return timetext.Time(word)
}

// DurationFlag adds a flag to cmd for a duration that may have days, such as 1d12h. *d is the default.
func DurationFlag(cmd *cobra.Command, d *time.Duration, name, usage string) {
	cmd.Flags().Var((*DayDuration)(d), name, usage)
}
