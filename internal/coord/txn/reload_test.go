package txn

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
)

// After a reload, a prepared transaction's markers are written again. A MarkersWritten report from
// before the reload must not complete the transaction. Otherwise the producer could begin its next
// transaction in the same epoch, and the repeated marker would end that one.
func TestAReportFromBeforeAReloadCompletesNothing(t *testing.T) {
	w := newHarness(t)
	w.cfg.Generation = 2
	m := New(w.cfg)
	parts := []model.TopicPartition{{Topic: "t"}}
	m.all["a"] = &transaction{
		id:       "a",
		producer: 7,
		next:     none,
		last:     model.NoProducer,
		state:    prepareCommit,
		parts:    parts,
		left:     parts,
	}
	effect := m.Loaded(w.env()).Effects[0].(Markers)
	report := func(generation uint64) kmsg.Request {
		return &MarkersWritten{
			Generation:      generation,
			TransactionalID: "a",
			Producer:        effect.Producer,
			Partitions:      parts,
		}
	}
	if r := m.Handle(w.env(), 0, report(1), coord.Client{}); len(r.Records) > 0 {
		t.Error("the transaction completed while its markers are being written again")
	}
	if r := m.Handle(w.env(), 0, report(effect.Generation), coord.Client{}); len(r.Records) != 1 {
		t.Errorf("the report of the second round wrote %d records", len(r.Records))
	}
}
