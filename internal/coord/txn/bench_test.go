package txn

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/producerepoch"
)

// BenchmarkTransaction measures the state machine's cost for one transaction, from the first
// partition to the last marker, among ten thousand other transactional IDs. It excludes the log and
// the network.
func BenchmarkTransaction(b *testing.B) {
	w := newHarness(b)
	for i := range 10_000 {
		id := fmt.Sprint("other-", i)
		req := kmsg.NewPtrInitProducerIDRequest()
		req.TransactionalID = &id
		req.TransactionTimeoutMillis = 60000
		w.m.Replay(0, 0, model.NoProducer, w.m.Handle(w.env(), 0, &Init{req, int64(i)}, coord.Client{}).Records[0])
	}
	w.play("init a")
	by := w.producers["a"]
	list := partitions([]string{"t/0", "t/1", "t/2"})
	decide := func(req kmsg.Request) coord.Result {
		r := w.m.Handle(w.env(), 0, req, coord.Client{})
		for _, rec := range r.Records {
			w.m.Replay(0, 0, model.NoProducer, rec)
		}
		return r
	}
	end := kmsg.NewPtrEndTxnRequest()
	end.TransactionalID = "a"
	end.ProducerID = by.ID
	end.Commit = true
	end.Version = 5
	b.ReportAllocs()
	for b.Loop() {
		if by.Epoch == producerepoch.Last {
			w.play("init a") // reinitializing is rare enough not to affect the result
			by = w.producers["a"]
			end.ProducerID = by.ID
		}
		add := addRequest(5, "a", by, false, list)
		add.Version = 5
		decide(add)
		end.ProducerEpoch = by.Epoch
		r := decide(&End{end, none})
		m := r.Effects[0].(Markers)
		decide(&MarkersWritten{TransactionalID: "a", Producer: m.Producer, Partitions: m.Partitions})
		by.Epoch++
	}
}
