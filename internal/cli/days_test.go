package cli

import (
	"testing"
	"time"
)

func TestTimesMayCountInDays(t *testing.T) {
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{
		"90m": 90 * time.Minute, "24h": day, "7d": 7 * day, "1d12h": 36 * time.Hour, "0d": 0, "-5m": -5 * time.Minute,
		"0": 0,
	} {
		if got, err := parseDayDuration(text); err != nil || got != want {
			t.Errorf("%s: %v, %v; want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "d", "7", "1.5d", "7d3", "7dd", "99999999999d", "week"} {
		if got, err := parseDayDuration(text); err == nil {
			t.Errorf("%q is taken for %v", text, got)
		}
	}
}
