package txn

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
)

// After an unclean election, a partition's leader may have a transaction's records without the marker. The coordinator
// has already completed that transaction, and will not write the marker again. Leaving the transaction open would block
// read_committed consumers for ever, and aborting it blindly could drop committed records. So the leader sends the
// producer ID and epoch of the records, and this file responds with the outcome, as far as the history of that producer
// (history.go) proves it.

// An Outcome is the coordinator's knowledge about records that may have lost their marker. Brokers send the values to
// each other, so they must not change.
type Outcome string

// The outcomes.
const (
	Committed Outcome = "committed"
	Aborted   Outcome = "aborted"
	// Ongoing means that the transaction is still open, so its marker will come.
	Ongoing Outcome = "ongoing"
	// CommittedOrOngoing means that the records belong to the open transaction or to a committed transaction of the
	// same epoch. Before transaction.version 2, several transactions can share an epoch.
	CommittedOrOngoing Outcome = "committed-or-ongoing"
	// Unknown means that the records may have been aborted.
	Unknown Outcome = "unknown"
)

// Unresolved identifies a transaction whose records in a partition may have lost their marker.
type Unresolved struct {
	Partition  model.TopicPartition `json:"partition"`
	ProducerID int64                `json:"producerId"`
	Epoch      int16                `json:"epoch"`
	// Ended is set if the log has a later marker of the producer, so that the transaction cannot be open.
	Ended bool `json:"ended,omitempty"`
}

// Resolve requests the outcomes of transactions. The response is a Resolved.
type Resolve struct {
	kmsg.Request // always nil; embedded only to satisfy the interface, because this type is never encoded

	Txns []Unresolved
}

// Resolved has the outcomes of the producer IDs that this state machine knows.
type Resolved struct {
	kmsg.Response // always nil, as in Resolve

	Outcomes map[Unresolved]Outcome
}

// resolve handles Resolve. Records have no transactional ID, so it searches all IDs for the requested producers.
func (m *Machine) resolve(env coord.Env, req *Resolve) coord.Result {
	byProducer := make(map[int64][]Unresolved)
	for _, d := range req.Txns {
		byProducer[d.ProducerID] = append(byProducer[d.ProducerID], d)
	}
	resp := &Resolved{Outcomes: make(map[Unresolved]Outcome)}
	var ids []string
	for id, t := range m.all {
		if byProducer[t.producer] != nil {
			ids = append(ids, id)
		}
		// All transactions of a replaced producer ID have ended, so their outcomes need no record.
		if old := t.history.replaced; old != nil {
			for _, d := range byProducer[old.producer] {
				resp.Outcomes[d] = outcomeOf(old.of(d.Epoch), false)
			}
		}
	}
	slices.Sort(ids)
	op := m.begin(env, "")
	op.Response = resp
	// The records of different transactional IDs are independent, and need not share a batch.
	op.Divisible = true
	for _, id := range ids {
		t := m.all[id]
		op.resolve(t, byProducer[t.producer], resp.Outcomes)
	}
	return op.Result
}

// resolve adds the outcomes of one producer's unresolved transactions to found. It writes at most one change of t.
func (op *operation) resolve(t *transaction, txns []Unresolved, found map[Unresolved]Outcome) {
	var mustAbort, mustConfirm bool
	for _, d := range txns {
		mayBeOpen := !d.Ended && t.state == ongoing && t.epoch == d.Epoch && has(t.parts, d.Partition)
		outcome := outcomeOf(t.history.of(d.Epoch), mayBeOpen)
		found[d] = outcome
		mustAbort = mustAbort || mayBeOpen && (outcome == Aborted || outcome == Unknown)
		mustConfirm = mustConfirm || t.epoch <= d.Epoch || t.state.prepared()
	}
	switch {
	case mustAbort:
		// A partition will abort records that may belong to the open transaction. That transaction must not commit on
		// its other partitions, so abort it and fence the producer.
		op.fence(t)
	case mustConfirm:
		// This coordinator may have been replaced by another that knows more about the epoch, or its Prepare record may
		// not be committed yet. Writing the unchanged state rules out both, because the response waits until that
		// record is committed.
		same := *t
		op.write(t.previous, &same)
	}
}

// outcomeOf combines the ways in which an epoch's transactions have ended with whether the records may belong to the
// open transaction.
func outcomeOf(ended endings, mayBeOpen bool) Outcome {
	switch {
	case ended == 0 && mayBeOpen:
		return Ongoing
	case ended == someCommitted && mayBeOpen:
		return CommittedOrOngoing
	case ended == someCommitted:
		return Committed
	case ended == someAborted:
		return Aborted
	}
	return Unknown
}
