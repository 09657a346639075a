package broker

import (
	"testing"
	"time"

	"ottla.dev/ottla/internal/metadata/controller"
)

// A disk that keeps relapsing stays impaired for longer each time, until it has worked for a while.
func TestProbationGrowsWithRelapses(t *testing.T) {
	var health dirHealth
	now := time.Unix(1, 0)
	probation := func() time.Duration {
		if got := health.observe(now, true, false); got != controller.Stalled {
			t.Fatalf("a stalled directory has impairment %d", got)
		}
		start := now
		for health.observe(now, false, false) == controller.Unreliable {
			now = now.Add(time.Second)
		}
		return now.Sub(start)
	}
	for _, seconds := range []time.Duration{5, 10, 20, 40, 60, 60} {
		if got := probation(); got != seconds*time.Second {
			t.Errorf("probation %v, want %d s", got, int64(seconds))
		}
	}
	now = now.Add(relapseWindow)
	if got := probation(); got != minProbation {
		t.Errorf("probation %v after a long time without faults", got)
	}
}
