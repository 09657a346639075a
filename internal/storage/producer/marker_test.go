package producer

import (
	"math"
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
)

// With transaction.version 2, a marker must have a higher epoch than the records that it ends. Records in the highest
// epoch are the exception, because their transaction would otherwise stay open for ever.
func TestAMarkerInTheEpochOfItsRecords(t *testing.T) {
	for epoch, accepted := range map[int16]bool{5: false, math.MaxInt16 - 1: false, math.MaxInt16: true} {
		ps := &State{}
		ps.Apply(transacted(1, epoch, 0, 2, 77))
		if err := ps.CheckMarker(model.Producer{ID: 1, Epoch: epoch}, 0, 2); (err == nil) != accepted {
			t.Errorf("epoch %d: got %v, want accepted=%v", epoch, err, accepted)
		}
	}
}
