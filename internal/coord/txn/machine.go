package txn

import (
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// Config is the static configuration of a Machine. All fields are required.
type Config struct {
	MaxTimeout  time.Duration // transaction.max.timeout.ms
	AbortCheck  time.Duration // transaction.abort.timed.out.transaction.cleanup.interval.ms
	Expiration  time.Duration // transactional.id.expiration.ms
	ExpireCheck time.Duration // transaction.remove.expired.transaction.cleanup.interval.ms

	// Generation distinguishes the successive state machines that a node loads for one partition.
	// It increases with each load. See Markers for how it is used.
	Generation uint64
}

// Machine is the transaction coordinator for the transactional IDs of one partition of __transaction_state. This file
// has the entry points through which package coord runs it.
//
// A handler does not change the stored state directly. For a commit, Handle returns a PrepareCommit record, and the
// state changes when that record is passed to Replay. A new leader loads the partition through the same Replay, so it
// arrives at the same state, and Loaded then resumes the unfinished work.
type Machine struct {
	cfg Config
	all map[string]*transaction // by transactional id

	// live is set by Loaded. From then on, Replay sees only records that this state machine
	// produced.
	live bool

	// aborts and expires are set while the abort timer and the expiry timer are scheduled. Each timer runs only while
	// it has transactions to check, so an idle partition costs nothing.
	aborts, expires bool

	// next is the offset after the last record. gaps counts the places before it where records are missing, as after
	// compaction. The history of a producer's outcomes (history.go) starts over after each gap.
	next model.Offset
	gaps uint32

	lossEnd model.Offset // see SetLoss
	mayLack func() bool  // see SetDoubt
}

// New returns an empty state machine.
func New(cfg Config) *Machine { return &Machine{cfg: cfg, all: make(map[string]*transaction)} }

// Handle implements coord.Machine.
func (m *Machine) Handle(env coord.Env, _ coord.Token, req kmsg.Request, _ coord.Client) coord.Result {
	switch req := req.(type) {
	case *Init:
		return rejectable(m.init(env, req))
	case *kmsg.AddPartitionsToTxnRequest:
		return rejectable(m.add(env, req))
	case *End:
		return rejectable(m.end(env, req))
	case *MarkersWritten:
		// This is not rejectable: the report comes from the broker, and not from a client that would retry it.
		return m.markersWritten(env, req)
	case *Resolve:
		return rejectable(m.resolve(env, req))
	case *List:
		return m.list(env, req)
	case *kmsg.DescribeTransactionsRequest:
		return m.describe(req)
	}
	panic("BUG: txn: no handler for " + kmsg.Key(req.Key()).Name())
}

// rejectable marks the result of a client request, which fails with a retriable error if too few
// replicas are in sync.
func rejectable(r coord.Result) coord.Result {
	r.Rejectable = true
	return r
}

// Loaded implements coord.Machine. It resumes writing the markers of prepared transactions, and
// starts the timeout and expiry checks.
func (m *Machine) Loaded(env coord.Env) coord.Result {
	m.live = true
	op := m.begin(env, "")
	for _, id := range slices.Sorted(maps.Keys(m.all)) {
		t := m.all[id]
		switch {
		case t.state.prepared():
			op.markers(t)
		case t.state == ongoing:
			op.watchTimeouts()
		}
		op.watchExpiry()
	}
	return op.Result
}

// Changed implements coord.Machine. It does nothing, because the marker writer detects deleted
// partitions.
func (m *Machine) Changed(coord.Env, *image.Delta) coord.Result { return coord.Result{} }

// Replay implements coord.Machine. Records that cannot be decoded are skipped, because a newer
// version may have written them.
func (m *Machine) Replay(offset model.Offset, _ int64, _ model.Producer, r coord.Record) {
	if offset != m.next {
		m.gaps++
	}
	m.next = offset + 1
	m.replay(r, m.precedesLoss(offset))
}

// EndTxn implements coord.Machine. It does nothing, because __transaction_state has no
// transactional writes.
func (m *Machine) EndTxn(model.Producer, bool) {}
