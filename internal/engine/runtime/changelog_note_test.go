package runtime

import (
	"testing"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/topology"
)

func TestARecordOfTheLastTransactionsDisprovesALoss(t *testing.T) {
	for _, c := range []struct {
		offset              int64
		transactional, want bool
	}{{9, false, true}, {6, true, true}, {6, false, false}, {4, true, false}, {10, true, false}} {
		end := changelogEnd{Position: fetch.At(10)}
		end.truncation = &fetch.TruncationError{Offset: 10, Divergence: 5}
		end.note(&topology.Record{Offset: c.offset}, c.transactional)
		if end.restored != c.want {
			t.Errorf("%+v: got %v", c, end.restored)
		}
	}
}
