package store

import (
	"context"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/connecttopic"
)

// Say the offsets topic is deleted and created again while no worker runs. The next worker finds a valid, empty topic,
// and its sources would start over without a warning. To detect that, workers keep a witness: the position of the last
// record in each partition, stored outside the topic itself. Package statetopic writes and checks witnesses, and this
// file stores them in the status topic. See docs/formats/state.md.

// ownerSeparator separates the topic from the connector in the key of a witness for a connector's own offsets topic.
// The key is unambiguous, because a topic name cannot contain a colon.
const ownerSeparator = ":connector-"

// KeepWitness checks the topic against its stored witness, reports a loss, and then keeps the witness up to date. stop
// must be called before the status topic is closed.
func (l *log) KeepWitness(in *Statuses) (stop func()) {
	return l.follower.KeepWitness(witnessStore{statuses: in, key: connecttopic.KeyWitness + l.topic})
}

// CheckAndKeepWitness is like KeepWitness, but checks before it returns, because a source may run only briefly.
func (o *Offsets) CheckAndKeepWitness(ctx context.Context, in *Statuses, connector string) (stop func()) {
	key := connecttopic.KeyWitness + o.topic
	// Two connectors may use the same name for topics in different clusters, so each gets its own witness.
	if o.parent != nil {
		key += ownerSeparator + connector
	}
	return o.follower.CheckAndKeepWitness(ctx, witnessStore{statuses: in, key: key})
}

// DeleteWitnesses deletes the witnesses of a connector's own topics.
func (s *Statuses) DeleteWitnesses(ctx context.Context, connector string) error {
	if err := s.Sync(ctx); err != nil {
		return err
	}
	var batch Batch
	s.mu.Lock()
	for key := range s.witnesses {
		if _, owner, isOwn := strings.Cut(key, ownerSeparator); isOwn && owner == connector {
			batch.add(key, nil)
		}
	}
	s.mu.Unlock()
	return s.write(ctx, batch.records...)
}

// witnessStore is a statetopic.WitnessStore.
type witnessStore struct {
	statuses *Statuses
	key      string
}

func (w witnessStore) Load(ctx context.Context) ([]byte, error) {
	if err := w.statuses.Sync(ctx); err != nil { // another worker may just have deleted the witness
		return nil, err
	}
	w.statuses.mu.Lock()
	defer w.statuses.mu.Unlock()
	return w.statuses.witnesses[w.key], nil
}

func (w witnessStore) Store(ctx context.Context, witness []byte) error {
	return w.statuses.write(ctx, &kgo.Record{Key: []byte(w.key), Value: witness})
}
