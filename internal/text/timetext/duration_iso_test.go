package timetext

import (
	"testing"
	"time"
)

func TestDurationTakesISO8601(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"PT30S": 30 * time.Second, "pt0.5s": time.Second / 2, "P7D": 7 * day, "P1DT2H30M": day + 150*time.Minute,
	} {
		if got, err := Duration(text); got != want || err != nil {
			t.Errorf("%s is %v, %v; want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"P", "PT", "P1M", "P1Y", "P1M2D", "P1H", "PT1D", "PT30", "P999999D"} {
		if got, err := Duration(text); err == nil {
			t.Errorf("%s is accepted as %v", text, got)
		}
	}
}
