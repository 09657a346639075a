package txn

import (
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/producerepoch"
)

// Say an unclean election takes __transaction_state back to a producer's epoch 5, while a partition has the producer's
// records of epoch 8. A restarted producer would get the epochs 6 and 7, which that partition rejects, and then 8, in
// which the partition acknowledges new batches as duplicates without writing them. The coordinator cannot know which
// epochs are unused, so it gives each transactional ID from before the loss a new producer ID at its next
// InitProducerId.
//
// A producer that still has the coordinator's epoch continues with its ID. A new ID in the response to EndTxn would
// make a retry unrecognizable, because no record has the epoch before it.

// staleMark is stored as the previous producer ID of a stale transactional ID, so that the state outlasts compaction.
// Apache Kafka only compares that field with the producer IDs in requests.
const staleMark = -2

// SetLoss tells the state machine that records may have been lost at or before offset end. It must be called before
// the log is replayed.
func (m *Machine) SetLoss(end model.Offset) { m.lossEnd = end }

// SetDoubt gives the state machine a function that reports whether its log may lack records which an absent replica has,
// as after the return of an older disk. While it does, a new instance of a producer gets a new producer ID.
func (m *Machine) SetDoubt(mayLack func() bool) { m.mayLack = mayLack }

// precedesLoss reports whether a lost record may have followed the record at an offset.
func (m *Machine) precedesLoss(offset model.Offset) bool { return !m.live && offset < m.lossEnd }

// unlessStale returns by, or the reserved epoch if the transactional ID is stale, which makes grant replace the ID.
func (t *transaction) unlessStale(by model.Producer) model.Producer {
	if t.stale {
		by.Epoch = producerepoch.Reserved
	}
	return by
}
