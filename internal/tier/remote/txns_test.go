package remote

import (
	"fmt"
	"testing"
	"testing/synctest"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// A segment has the producer state only of its own end.
func TestOpenTransactionsWhereAChainWasCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, nil)
		data := func(at model.Offset, producer int64) batch.Batch {
			opts := batch.Plain(at, 0)
			opts.Producer = model.Producer{ID: producer}
			opts.Transactional = true
			return f.build(opts, 10, 1)
		}
		marker := func(at model.Offset, producer int64) batch.Batch {
			b := batch.EndTxnMarker(model.Producer{ID: producer}, true, 0, 1)
			b.SetBaseOffset(at)
			return b
		}
		f.fill(1, 10)
		f.add(f.put([]batch.Batch{data(1, 7), data(2, 8), marker(3, 7), marker(4, 8)}), 3)
		second := []batch.Batch{data(2, 8), marker(3, 8), data(4, 8), data(5, 7), marker(6, 7), marker(7, 8)}
		f.add(f.put(second), 7)
		f.spill(2)
		for end, want := range []string{"", "", "7@1 ", "7@1 8@2 ", "7@1 ", "7@1 8@4 ", "7@1 8@4 ", "8@4 "} {
			open, err := f.OpenTxnsAt(t.Context(), &f.chain, model.Offset(end))
			f.must(err)
			got := ""
			for _, p := range open {
				got += fmt.Sprintf("%d@%d ", p.Producer.ID, p.TxnStart)
			}
			if got != want {
				t.Errorf("at offset %d: got %q, want %q", end, got, want)
			}
		}
	})
}
