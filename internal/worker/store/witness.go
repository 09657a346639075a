package store

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"
)

// keyWitness is the prefix of the keys in the status topic whose value is the witness of another topic.
const keyWitness = "status-witness-"

// KeepWitness reports the records that the topic has lost while no worker ran, for which it keeps a witness in the
// status topic. stop must be called before that is closed.
func (l *log) KeepWitness(in *Statuses) (stop func()) {
	return l.follower.KeepWitness(witnessStore{statuses: in, key: keyWitness + l.topic})
}

// witnessStore is a statetopic.WitnessStore.
type witnessStore struct {
	statuses *Statuses
	key      string
}

func (w witnessStore) Load(context.Context) ([]byte, error) {
	w.statuses.mu.Lock()
	defer w.statuses.mu.Unlock()
	return w.statuses.witnesses[w.key], nil
}

func (w witnessStore) Store(ctx context.Context, witness []byte) error {
	return w.statuses.write(ctx, &kgo.Record{Key: []byte(w.key), Value: witness})
}
