package command

import (
	"time"

	"ottla.dev/ottla/internal/text/timetext"
)

// TimeExamples shows the forms that timetext.Time accepts.
const TimeExamples = "2026-11-01 or 2026-11-01T00:00:00Z"

// ParseInstant parses a time or an age.
func ParseInstant(word string, now time.Time) (time.Time, error) {
	if ago, err := timetext.Duration(word); err == nil {
		return now.Add(-ago), nil
	}
	return timetext.Time(word)
}
