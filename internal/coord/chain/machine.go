package chain

import (
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// ErrStale means that a chain was changed by another commit, or has a later leader.
var ErrStale = errors.New("the chain of remote segments has changed, or the partition has a later leader")

// Machine is the coordinator of one partition of __ottla_tier.
type Machine struct {
	chains map[model.TopicIDPartition]stored
}

// stored is the latest record of a partition. A record that cannot be decoded makes its partition fail,
// because a missing chain would look like one without remote data.
type stored struct {
	// value is the record until it is first used. A load would otherwise decode every version that
	// compaction has not removed yet.
	value []byte
	chain Chain
	err   error
}

// NewMachine returns an empty Machine.
func NewMachine() coord.Machine { return &Machine{chains: make(map[model.TopicIDPartition]stored)} }

// Request is a request to a Machine. It never travels, so the embedded interface stays nil.
type Request struct {
	kmsg.Request

	// Exactly one of the following is set.
	Get    []model.TopicIDPartition
	Put    *Of // a chain with the Version on which it is based
	Remove *model.TopicIDPartition
	// Orphans asks for the chains of the topics that the metadata does not have.
	Orphans bool
}

// Response is the response to a Request.
type Response struct {
	kmsg.Response

	Chains []Of
	Err    error
}

// Of is a chain with its partition.
type Of struct {
	ID    model.TopicIDPartition `json:"id"`
	Chain Chain                  `json:"chain"`
}

// Replay implements coord.Machine.
func (m *Machine) Replay(_ model.Offset, _ int64, _ model.Producer, r coord.Record) {
	id, ok := DecodeKey(r.Key)
	if !ok {
		return
	}
	if r.Value == nil {
		delete(m.chains, id)
		return
	}
	buffer := m.chains[id].value
	if buffer == nil {
		buffer = []byte{} // an empty record must be decoded too, to fail
	}
	m.chains[id] = stored{value: append(buffer[:0], r.Value...)}
}

// get returns the decoded record of a partition.
func (m *Machine) get(id model.TopicIDPartition) stored {
	s := m.chains[id]
	if s.value != nil {
		s.chain, s.err = Decode(s.value)
		s.value = nil
		m.chains[id] = s
	}
	return s
}

// Handle implements coord.Machine. Results have no About, so every response waits until all earlier
// records are committed, and never shows a chain that could still be lost.
func (m *Machine) Handle(env coord.Env, _ coord.Token, request kmsg.Request, _ coord.Client) coord.Result {
	req := request.(*Request)
	switch {
	case req.Put != nil:
		return m.put(env, *req.Put)
	case req.Remove != nil:
		return m.remove(env.Image, *req.Remove)
	case req.Orphans:
		return coord.Result{Response: &Response{Chains: m.orphans(env.Image)}}
	}
	resp := &Response{}
	for _, id := range req.Get {
		s := m.get(id)
		resp.Chains = append(resp.Chains, Of{ID: id, Chain: s.chain})
		resp.Err = errors.Join(resp.Err, s.err)
	}
	return coord.Result{Response: resp}
}

func (m *Machine) put(env coord.Env, next Of) coord.Result {
	if err := m.admit(env.Image, next); err != nil {
		return coord.Result{Response: &Response{Err: err}}
	}
	next.Chain.Version++
	r := coord.Record{Key: EncodeKey(next.ID), Value: next.Chain.Encode()}
	if r.Size() > env.MaxBatch {
		return coord.Result{Response: &Response{Err: coord.ErrTooLarge}}
	}
	return coord.Result{Records: []coord.Record{r}, Rejectable: true, Response: &Response{Chains: []Of{next}}}
}

// admit returns an error unless a chain may replace the stored one.
func (m *Machine) admit(img *image.Image, of Of) error {
	s := m.get(of.ID)
	if s.err != nil {
		return s.err
	}
	// Otherwise the chain of a topic that is newer than this metadata would count as an orphan.
	if leaderEpoch(img, of.ID) == model.NoEpoch {
		return fmt.Errorf("the coordinator's metadata does not have the partition %s", of.ID)
	}
	old := s.chain
	next := of.Chain
	if next.Version != old.Version || next.LeaderEpoch < max(old.LeaderEpoch, leaderEpoch(img, of.ID)) {
		return ErrStale
	}
	if next.Generation < old.Generation || next.Generation == old.Generation && next.Start < old.Start {
		return fmt.Errorf("%w: its start would move back from offset %d to %d", ErrBroken, old.Start, next.Start)
	}
	return next.Check()
}

// leaderEpoch returns the leader epoch of a partition, or NoEpoch if the metadata does not have it.
func leaderEpoch(img *image.Image, id model.TopicIDPartition) model.Epoch {
	t, ok := img.TopicByID(id.ID)
	if !ok {
		return model.NoEpoch
	}
	p, ok := t.Partition(id.Partition)
	if !ok {
		return model.NoEpoch
	}
	return p.LeaderEpoch
}

// remove deletes the chain of a deleted topic.
func (m *Machine) remove(img *image.Image, id model.TopicIDPartition) coord.Result {
	if _, exists := img.TopicByID(id.ID); exists {
		return coord.Result{Response: &Response{Err: ErrStale}}
	}
	return coord.Result{Records: []coord.Record{{Key: EncodeKey(id)}}, Rejectable: true, Response: &Response{}}
}

func (m *Machine) orphans(img *image.Image) []Of {
	var found []Of
	for id := range m.chains {
		if _, exists := img.TopicByID(id.ID); exists {
			continue
		}
		if s := m.get(id); s.err == nil {
			found = append(found, Of{ID: id, Chain: s.chain})
		}
	}
	slices.SortStableFunc(found, func(a, b Of) int { return slices.Compare(EncodeKey(a.ID), EncodeKey(b.ID)) })
	return found
}

// EndTxn implements coord.Machine. The topic has no transactions.
func (*Machine) EndTxn(model.Producer, bool) {}

// Loaded implements coord.Machine.
func (*Machine) Loaded(coord.Env) coord.Result { return coord.Result{} }

// Timeout implements coord.Machine. The machine sets no timers.
func (*Machine) Timeout(coord.Env, string) coord.Result { return coord.Result{} }

// Changed implements coord.Machine.
func (*Machine) Changed(coord.Env, *image.Delta) coord.Result { return coord.Result{} }
