package gap

import (
	"math"
	"testing"
	"time"
)

// The second restore knows nothing of the first, and takes an older or a newer point.
func TestLaterRestoreLeapsFurther(t *testing.T) {
	now := time.Date(2027, time.March, 1, 0, 0, 0, 0, time.UTC)
	older := Reading{Leap{Offset: 10, SchemaID: 1}, now.AddDate(0, 0, -7)}
	newer := Reading{Leap{Offset: 9e9, LeaderEpoch: 70, ProducerID: 5e6, SchemaID: 100_500}, now.Add(-time.Hour)}
	for _, points := range [][2]Reading{{older, older}, {older, newer}, {newer, older}} {
		first := LeapBeyond(points[:1], now)
		second := LeapBeyond(points[1:], now.Add(time.Minute))
		want := Leap{
			Offset:      first.Offset + 60e6,
			LeaderEpoch: first.LeaderEpoch + 60,
			ProducerID:  first.ProducerID + 60e6,
			SchemaID:    first.SchemaID + 60,
		}
		if second != want {
			t.Errorf("a minute after %+v: got %+v, want %+v", first, second, want)
		}
	}
}

func TestLeapWithAWrongClock(t *testing.T) {
	known := Reading{Leap{Offset: 1e14, LeaderEpoch: 1e8, ProducerID: 1e14, SchemaID: 1e8}, time.Unix(2e9, 0)}
	for _, now := range []time.Time{time.Unix(0, 0), time.Unix(1e11, 0)} {
		got := LeapBeyond([]Reading{known}, now)
		beyond := min(got.Offset, got.ProducerID) > 1e14 && min(got.LeaderEpoch, got.SchemaID) > 1e8
		if !beyond || max(got.LeaderEpoch, got.SchemaID) >= math.MaxInt32 {
			t.Errorf("at %v: %+v", now, got)
		}
	}
}
