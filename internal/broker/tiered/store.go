// Package tiered is the broker's side of tiered storage: its access to the object store and to the catalog, and what it
// knows about the uploaded part of each replica's log.
//
// The list of a partition's remote segments is called its chain. Leaders commit it to a catalog in an internal topic.
// Package tier uploads the segments and loads the chains. It imports the broker, and implements the interfaces here.
//
// To run the main tests of this package:
//
//	go test ./internal/tier ./internal/test/mirrored
package tiered

import (
	"context"
	"sync/atomic"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
)

// Chains reads the committed chains of partitions. Package tier implements it.
type Chains interface {
	Get(ctx context.Context, ids ...model.TopicIDPartition) (map[model.TopicIDPartition]chain.Chain, error)
}

// Store is a broker's access to tiered storage. It is safe for concurrent use.
type Store struct {
	replica.Env

	// Chains is nil without tiered storage. It must be set before the broker opens its logs.
	Chains Chains

	remote    atomic.Pointer[RemoteLogs] // nil until the broker has an object store, and never again
	expiryDue replica.Table[atomic.Bool]
}

// SetRemote enables reads from the object store.
func (s *Store) SetRemote(r RemoteLogs) { s.remote.Store(&r) }

// Remote returns the reader of the object store, or nil.
func (s *Store) Remote() RemoteLogs {
	if r := s.remote.Load(); r != nil {
		return *r
	}
	return nil
}

// HasCatalog reports whether any partition can have a chain.
func (s *Store) HasCatalog() bool {
	_, exists := s.Cluster.Image().Topic(model.TierTopic)
	return exists && s.Chains != nil
}

// LoadChain reads the committed chain of a partition. It is empty if there is none.
func (s *Store) LoadChain(id model.TopicIDPartition) (chain.Chain, error) {
	if _, used := s.Cluster.Image().Topic(model.TierTopic); !used {
		return chain.Chain{}, nil
	}
	chains, err := s.Chains.Get(s.Ctx, id)
	return chains[id], err
}

// NoteExpiry records whether a replica's local retention waits for package tier.
func (s *Store) NoteExpiry(p replica.Replica, due bool) { s.expiryDue.Of(p).Store(due) }

// TakeExpiry reports whether NoteExpiry has found local retention due since the last call.
func (s *Store) TakeExpiry(p replica.Replica) bool {
	due := s.expiryDue.Find(p)
	return due != nil && due.Swap(false)
}
