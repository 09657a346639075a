package quorum

import (
	"errors"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/storage"
)

func TestStoredDataThatEndsInsideABatchIsCorrupt(t *testing.T) {
	first := storage.Placeholder(0, 1, 0)
	data := slices.Concat(first, storage.Placeholder(1, 2, 0))
	for end := len(first) + 1; end < len(data); end++ {
		if err := eachBatch(data[:end], func(batch.Batch) error { return nil }); !errors.Is(err, ErrCorrupt) {
			t.Errorf("eachBatch of %d bytes: %v", end, err)
		}
		if _, err := endOf(data[:end]); !errors.Is(err, ErrCorrupt) {
			t.Errorf("endOf %d bytes: %v", end, err)
		}
	}
}
