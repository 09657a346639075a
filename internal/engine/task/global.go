package task

import (
	"fmt"

	"ottla.dev/ottla/internal/engine/topology"
)

// A GlobalLoader applies the records of a global topic to its store.
type GlobalLoader struct {
	spec *topology.Global
	// load and pending are nil unless the store has Global.Open. Such a loader reads its own writes, which a Writer may
	// not show before its batch is committed, so they are collected in pending.
	load    topology.Loader
	pending *Store
}

// NewGlobalLoader returns the loader of a store with the committed entries in base.
func NewGlobalLoader(g *topology.Global, base Base) (_ *GlobalLoader, err error) {
	l := &GlobalLoader{spec: g}
	if g.Open != nil {
		l.pending = &Store{spec: &topology.StoreSpec{Name: g.Store}, base: base}
		l.load, err = g.Open(l.pending)
	}
	return l, err
}

// Load applies a record. It returns false for a record that has no valid key.
func (l *GlobalLoader) Load(w Writer, partition int32, r *topology.Record) (kept bool, err error) {
	key := r.Key
	value := r.Value
	if l.load != nil {
		kept, err = l.load(partition, r)
	} else if l.spec.Entry != nil {
		key, value, err = l.spec.Entry(r)
	}
	switch {
	case err != nil:
		return false, fmt.Errorf("global store %q: record at offset %d of topic %q: %w",
			l.spec.Store, r.Offset, l.spec.Topic, err)
	case l.load != nil || key == nil:
		return kept, nil
	}
	return true, w.Set(key, value, r.Timestamp)
}

// Flush completes the writes of Load. The Writer must commit them before the next Load.
func (l *GlobalLoader) Flush(w Writer) error {
	if l.pending == nil {
		return nil
	}
	return l.pending.Apply(w)
}
