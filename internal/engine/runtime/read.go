package runtime

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
)

// This file serves interactive queries, such as an HTTP handler that returns a user's current count. The handler
// computes the key's partition with Partitions, finds the instance that has it with Owners, and calls Read there.
//
// Read uses a snapshot of Pebble, which holds only committed entries. It therefore never sees the writes of a
// transaction that is later aborted, and does not block the task.

// ErrNotLocal is returned for a read of a partition of a store that this instance does not serve now.
var ErrNotLocal = errors.New("the store's partition is not available on this instance")

func (a *App) globalIndex(store string) int {
	return slices.IndexFunc(a.layout.Topology.Globals, func(g topology.Global) bool { return g.Store == store })
}

// Read calls f with a snapshot of the committed entries of one partition of a store. The partition must belong to a
// running task of this instance. With stale set, it may also belong to a standby or to a task that is being restored.
// For a global store, partition is ignored. The reader is for one goroutine, and is valid until f returns.
func (a *App) Read(store string, partition int32, stale bool, f func(topology.Reader) error) error {
	snapshot, number, err := a.snapshot(store, partition, stale)
	if err != nil {
		return err
	}
	defer a.reads.Done()
	defer snapshot.Close()
	e := newEntries(snapshot, number)
	defer e.release()
	return f(task.NewReader(store, e))
}

// snapshot returns a snapshot of the database, and the number that prefixes the store's keys in it. After a success,
// the caller must call a.reads.Done.
func (a *App) snapshot(store string, partition int32, stale bool) (*pebble.Snapshot, uint32, error) {
	sub, index, ok := a.layout.FindStore(store)
	global := a.globalIndex(store)
	if !ok && global < 0 {
		return nil, 0, fmt.Errorf("unknown store %q", store)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	var numbers []uint32
	if s := a.current; s != nil && global >= 0 {
		numbers = s.globals
		index = global
	} else if s != nil {
		c := s.claims[taskID{a.layout.Subs[sub].Name, partition}]
		if c != nil && (stale || c.status.State == Running || c.status.State == Finished) {
			numbers = c.stores
		}
	}
	if index >= len(numbers) {
		return nil, 0, fmt.Errorf("store %q, partition %d: %w", store, partition, ErrNotLocal)
	}
	// Register the read and take the snapshot under the lock, so that the store cannot be dropped, or the database
	// closed, in between.
	a.reads.Add(1)
	return a.storage.db.NewSnapshot(), numbers[index], nil
}

// Partitions returns the partition count of a store that is not global, and the count to pass to topology.PartitionOf
// for its keys. The second count is lower if the store's own input has fewer partitions than another input of its task.
// Before the instance has joined its group, the error is ErrNotLocal.
func (a *App) Partitions(store string) (all, keyed int32, err error) {
	sub, index, ok := a.layout.FindStore(store)
	if !ok {
		return 0, 0, fmt.Errorf("unknown store %q", store)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	s, err := a.joinedLocked(store)
	if err != nil {
		return 0, 0, err
	}
	return s.plan.Subs[sub].Tasks, s.plan.KeyPartitions(sub, index), nil
}

// joinedLocked returns the current session if it has an assignment, or else the error for a read of a store.
func (a *App) joinedLocked(store string) (*session, error) {
	if s := a.current; s != nil && s.assignments != nil {
		return s, nil
	}
	return nil, fmt.Errorf("store %q has no owners until the instance has joined its group: %w", store, ErrNotLocal)
}

// Owners returns the owner of each partition of a store, as of the last rebalance. A global store has one
// partition, which is local. Before the instance has joined its group, the error is ErrNotLocal.
func (a *App) Owners(store string) ([]Owner, error) {
	if a.globalIndex(store) >= 0 {
		return []Owner{{Address: a.cfg.Address, Local: true}}, nil
	}
	sub, _, ok := a.layout.FindStore(store)
	if !ok {
		return nil, fmt.Errorf("unknown store %q", store)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	s, err := a.joinedLocked(store)
	if err != nil {
		return nil, err
	}
	owners := make([]Owner, s.plan.Subs[sub].Tasks)
	for p := range owners {
		id := taskID{s.plan.Subs[sub].Name, int32(p)}
		o := &owners[p]
		o.Partition = id.Partition
		for _, w := range s.assignments {
			if slices.Contains(w.Active, id) {
				o.Address = w.Address
				o.Local = w.Instance == a.storage.instance
			} else if slices.Contains(w.Standby, id) {
				o.Standbys = append(o.Standbys, w.Address)
			}
		}
	}
	return owners, nil
}
