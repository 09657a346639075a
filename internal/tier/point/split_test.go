package point

import (
	"errors"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

func TestSplitReportsATruncatedBatchAsCorrupt(t *testing.T) {
	whole := batch.EndTxnMarker(model.Producer{ID: 1}, true, 0, 0)
	for size := 1; size < len(whole); size++ {
		var errs []error
		for _, err := range Split(slices.Concat(whole, whole[:size])) {
			errs = append(errs, err)
		}
		if len(errs) != 2 || errs[0] != nil || !errors.Is(errs[1], batch.ErrCorrupt) {
			t.Errorf("with %d bytes of the second batch: %v", size, errs)
		}
	}
}
