package copier_test

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/test/bubble"
)

// copyFirstBatches copies a log up to offset 6. Unlike copyUpTo, it leaves the source reachable for other requests.
func (r *rig) copyFirstBatches() {
	r.t.Helper()
	r.filterRequests(func(req kmsg.Request) bool { return !copiesFrom(req, 6) })
	r.start()
	bubble.Elapse(time.Second)
	if report := r.report(); report.End != 6 {
		r.t.Fatalf("the report is %+v", report)
	}
}

func TestLongerLogOfAnEarlierEpochDoesNotConfirmTheHoles(t *testing.T) {
	for name, last := range map[string]model.Offset{"as long": 9, "longer": 12} {
		t.Run(name, func(t *testing.T) {
			withRig(t, keepsTombstones(), func(r *rig) {
				r.elect(around(nil)...)
				r.src.write(records(9, "k"))
				r.copyFirstBatches()
				// The first leader returns, with records that it had not replicated.
				r.elect(around(batches{records(2, "k")}, records(last, "other"))...)
				r.awaitStop(mirror.Truncated, model.NoOffset)
			})
		})
	}
}

func TestCleanElectionAfterAnEpochWithoutRecordsReadsNoHoleAgain(t *testing.T) {
	withRig(t, keepsTombstones(), func(r *rig) {
		log := around(nil, records(9, "k"))
		r.elect(log...)
		r.copyFirstBatches()
		r.received.Store(0)
		r.elect(log...)
		r.awaitCopy()
		r.wantReceivedBelow(3 * largeBytes / 2)
	})
}
