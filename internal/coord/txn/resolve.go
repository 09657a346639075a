package txn

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
)

// An Outcome is what the coordinator can prove about records that may have lost their marker. Brokers send the
// values to each other.
type Outcome string

// The outcomes.
const (
	Committed Outcome = "committed"
	Aborted   Outcome = "aborted"
	// Ongoing means that the transaction is still open, so its marker will come.
	Ongoing Outcome = "ongoing"
	// CommittedOrOngoing means that the records belong to the open transaction or to a committed one of the same epoch.
	CommittedOrOngoing Outcome = "committed-or-ongoing"
	// Unknown means that the records may have been aborted.
	Unknown Outcome = "unknown"
)

// A Doubt identifies records that may have lost their marker.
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

func (m *Machine) resolve(env coord.Env, req *Resolve) coord.Result {
	byProducer := make(map[int64][]Unresolved)
	for _, d := range req.Txns {
		byProducer[d.ProducerID] = append(byProducer[d.ProducerID], d)
	}
	var ids []string
	for id, t := range m.all {
		if byProducer[t.producer] != nil {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	resp := &Resolved{Outcomes: make(map[Unresolved]Outcome)}
	op := m.begin(env, "")
	op.Response = resp
	op.Divisible = true
	for _, id := range ids {
		t := m.all[id]
		op.resolve(t, byProducer[t.producer], resp.Outcomes)
	}
	return op.Result
}

// resolve adds the outcomes of one producer's txns to found. It writes at most one change of the transaction.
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
		// A partition will abort records that may belong to the open transaction, so that must not commit.
		op.fence(t, none)
	case mustConfirm:
		// A newer coordinator may know more about this epoch, and a Prepare record may not be committed yet. The
		// response waits for this record, which rules out both.
		same := *t
		op.write(t.previous, &same)
	}
}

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
