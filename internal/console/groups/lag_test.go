package groups

import (
	"testing"
	"time"

	"ottla.dev/ottla/internal/console/ui"
)

func TestTrendIgnoresTheSawtoothOfCommits(t *testing.T) {
	for want, lags := range map[string][]float64{
		"Steady":        {0, 20, 40, 10, 30, 0, 20, 40},
		"Growing 10/s":  {1e12, 1e12 + 20, 1e12 + 40},
		"Shrinking 5/s": {30, 20, 10, 0},
	} {
		var points []ui.Point
		for i, lag := range lags {
			points = append(points, ui.Point{At: time.Unix(int64(2*i), 0), Value: lag})
		}
		if _, got := trend(points); got != want {
			t.Errorf("%v: %v, want %s", lags, got, want)
		}
	}
}
