package session

import (
	"testing"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/metadata/stale"
)

func TestOnlyAPlannedLapseIsAWarning(t *testing.T) {
	for state, isWarning := range map[string]bool{
		connectstatus.LapsePaused: true, connectstatus.LapseStopped: true,
		stale.Deleted: true, stale.Deselected: true, stale.Dropped: true, stale.Renamed: true,
		connectstatus.LapseFailed: false, connectstatus.LapseNoWorker: false, connectstatus.TableBlocked: false,
		stale.Refilling: false, stale.Unpublished: false, "of a later release": false,
	} {
		var found inputProblems
		found.addLapse(state, "text")
		if len(found.warnings)+len(found.delays) != 1 || (len(found.warnings) == 1) != isWarning {
			t.Errorf("%s: got %+v", state, found)
		}
	}
}
