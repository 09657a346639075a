package store

import (
	"context"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/connecttopic"
)

// ownerSeparator follows the topic in the key of a witness if the topic is a connector's own. No topic has a colon in
// its name.
const ownerSeparator = ":connector-"

// KeepWitness reports the records that the topic has lost while no worker ran, for which it keeps a witness in the
// status topic. stop must be called before that is closed.
func (l *log) KeepWitness(in *Statuses) (stop func()) {
	return l.follower.KeepWitness(witnessStore{statuses: in, key: connecttopic.KeyWitness + l.topic})
}

// CheckAndKeepWitness is KeepWitness for the time in which a source runs, which may be short. A connector's own topic
// has a witness for each connector, because equal names may mean topics of different clusters.
func (o *Offsets) CheckAndKeepWitness(ctx context.Context, in *Statuses, connector string) (stop func()) {
	key := connecttopic.KeyWitness + o.topic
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
