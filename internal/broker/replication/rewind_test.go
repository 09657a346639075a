package replication

import (
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

func TestPlanRewind(t *testing.T) {
	const none = model.NoEpoch
	for name, c := range map[string]struct {
		replica           Replica
		rewind, restartAt RewindStep
	}{
		"old records beyond the offset": {Replica{End: 80, LastEpoch: 4}, Truncate, Restart},
		"a shorter log":                 {Replica{End: 30, LastEpoch: 4}, Keep, Restart},
		"records of the order's epoch":  {Replica{End: 80, Cleaned: 70, LastEpoch: 5}, Keep, Keep},
		"a new replica":                 {Replica{LastEpoch: none}, Keep, Restart},
		"old records after obeying":     {Replica{End: 80, LastEpoch: 4, Applied: true}, Truncate, Restart},
		"compacted up to the offset":    {Replica{End: 80, Cleaned: 50, LastEpoch: 4}, Truncate, Restart},
		"compacted beyond it":           {Replica{End: 80, Cleaned: 51, LastEpoch: 4}, CopyAgain, Restart},
		"a later log start":             {Replica{Start: 60, End: 80, LastEpoch: 4}, Restart, Restart},
		"a later local start":           {Replica{Start: 60, End: 80, LastEpoch: 4, Tiered: true}, CopyAgain, Restart},
		"expired after a promotion":     {Replica{Start: 80, End: 80, LastEpoch: none}, Keep, Keep},
		"an empty mirror":               {Replica{Start: 80, End: 80, LastEpoch: none, Mirror: true}, Restart, Restart},
		"a seeded mirror": {
			Replica{Start: 80, End: 80, LastEpoch: none, Mirror: true, Tiered: true, Applied: true}, Keep, Keep,
		},
	} {
		if got := PlanRewind(mirror.Rewind{Epoch: 5, Offset: 50}, c.replica); got != c.rewind {
			t.Errorf("%s: step %d for a rewind, want %d", name, got, c.rewind)
		}
		if got := PlanRewind(mirror.Rewind{Epoch: 5, Offset: 50, Restart: true}, c.replica); got != c.restartAt {
			t.Errorf("%s: step %d for a restart, want %d", name, got, c.restartAt)
		}
	}
}
