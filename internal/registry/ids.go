package registry

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/statetopic"
)

// highestIDs is the highest schema ID of each context.
type highestIDs map[string]int

// raise increases each ID to that of other.
func (h highestIDs) raise(other highestIDs) {
	for context, id := range other {
		h[context] = max(h[context], id)
	}
}

// above returns the contexts, in order, in which h has a higher ID than other.
func (h highestIDs) above(other highestIDs) (contexts []string) {
	for context, id := range h {
		if id > other[context] {
			contexts = append(contexts, context)
		}
	}
	slices.Sort(contexts)
	return contexts
}

// highestIDRecord returns the record of the schema topic that keeps the IDs of a context up to id from
// being assigned.
func highestIDRecord(context string, id int) *kgo.Record {
	return record("CONFIG", context+idsSubject, members{"compatibilityLevel": "NONE", "highestId": id})
}

// idKey and idValue are a record of the ID topic.
type (
	idKey struct {
		Context string `json:"context"`
	}
	idValue struct {
		HighestID int `json:"highestId"`
	}
)

// An idTopic is the evidence, outside the schema topic, that IDs have been assigned. Nothing else in
// a Kafka cluster can hold it: committed offsets and topic configs are deleted with their topic, and
// transactional IDs expire.
//
// The registry works without it if the cluster denies it. The methods must not be called concurrently.
type idTopic struct {
	name     string
	replicas int16 // of a new topic
	options  []kgo.Opt
	log      *slog.Logger

	follower *statetopic.Follower // nil until the first read, and after close
	denied   atomic.Bool
	doubted  atomic.Bool // a write was denied, so the next read checks the ACLs again

	mu      sync.Mutex
	highest highestIDs
}

// read returns the IDs in the topic, which it creates if it is missing.
func (t *idTopic) read(ctx context.Context, isolation fetch.Isolation) (highestIDs, error) {
	if t.denied.Load() {
		return nil, nil
	}
	if t.doubted.Swap(false) {
		t.close()
	}
	err := t.open(ctx)
	if errclass.Forbidden(err) {
		t.denied.Store(true)
		t.log.Warn("cannot use the schema registry's ID topic, so schema IDs can be assigned again if the schema "+
			"topic is lost while no instance runs; allow Create, Read and Write on the ID topic, and restart",
			"topic", t.name, "error", err)
		return nil, nil
	}
	if err == nil {
		err = t.follower.Sync(ctx, isolation)
	}
	if statetopic.IsLost(err) {
		t.close() // the next attempt starts again, and the next commit writes the IDs
		return nil, fmt.Errorf("topic %s has lost records", t.name)
	}
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.highest), nil
}

func (t *idTopic) open(ctx context.Context) error {
	if t.follower != nil {
		return nil
	}
	admin, err := kgo.NewClient(t.options...)
	if err != nil {
		return err
	}
	defer admin.Close()
	// Retention is no reason to stop the registry, because it writes lost IDs again.
	spec := statetopic.Spec{Name: t.name, AnyPolicy: true, Replicas: t.replicas, Flexible: true, Log: t.log}
	topic, err := statetopic.Prepare(ctx, admin, spec)
	if err != nil {
		return err
	}
	if !topic.Usable { // a denied write would abort the transaction of a registration
		return kerr.TopicAuthorizationFailed
	}
	t.highest = highestIDs{}
	t.follower, err = statetopic.Follow(statetopic.Config{Topic: t.name, Options: t.options, Apply: t.apply})
	return err
}

func (t *idTopic) apply(records []*kgo.Record) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range records {
		var key idKey
		var value idValue
		if json.Unmarshal(r.Key, &key) == nil && json.Unmarshal(r.Value, &value) == nil {
			t.highest[key.Context] = max(t.highest[key.Context], value.HighestID)
		}
	}
}

// records returns the records that raise the topic's IDs to the given ones.
func (t *idTopic) records(to highestIDs) (records []*kgo.Record) {
	if t.follower == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, context := range to.above(t.highest) {
		records = append(records, &kgo.Record{
			Topic: t.name,
			Key:   marshal(idKey{Context: context}),
			Value: marshal(idValue{HighestID: to[context]}),
		})
	}
	return records
}

func (t *idTopic) close() {
	if t.follower != nil {
		t.follower.Close()
		t.follower = nil
	}
}
