package restproxy

import (
	"context"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/tombstone"
)

const (
	// keyBudget is how many bytes of a topic the proxy reads in full to find the keys of a caller's tombstones.
	keyBudget     = 4 << 20
	indexLifetime = 10 * time.Minute
	indexTimeout  = 10 * time.Second
)

// A keyIndex is shared by the requests of one caller.
type keyIndex struct {
	turn chan struct{} // guards the index; unlike a mutex, a request can stop waiting for it
	*tombstone.Index
}

// needsHolders reports whether a record is a tombstone that leaves its partition to the proxy.
func (r *record) needsHolders() bool {
	return tombstone.Is(r.key, r.value) && r.pending() && !r.explicit && !r.ignoresKey
}

// locateTombstones finds the partitions that hold the keys of the tombstones.
//
// If the caller may not read the topic, the keys' hashes decide, as in Kafka's clients. An application often deletes a
// key and writes it again, and tombstones in all partitions could then hide the new value from its readers.
func (w *write) locateTombstones(ctx context.Context) error {
	if len(w.layout.leaders) == 1 || !slices.ContainsFunc(w.records, func(r record) bool { return r.needsHolders() }) {
		return nil
	}
	index, cached := w.client.keys.get(w.topic)
	if !cached {
		opts := tombstone.Options{Budget: keyBudget, Timeout: indexTimeout}
		index = &keyIndex{turn: make(chan struct{}, 1), Index: tombstone.NewIndex(w.client.kafka, w.topic, opts)}
		w.client.keys.put(w.topic, index, indexLifetime)
	}
	select {
	case index.turn <- struct{}{}:
		defer func() { <-index.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	// The index lacks the values of the last requests. That matters only if their keys may be in other partitions too.
	if index.IsStale() || index.MayRead() && !index.FitsMurmur2() {
		if err := index.Update(ctx); err != nil {
			return err
		}
	}
	if !index.MayRead() || index.FitsMurmur2() {
		return nil
	}
	w.holders = map[*record][]int32{}
	for i := range w.records {
		switch r := &w.records[i]; {
		case r.needsHolders():
			w.holders[r] = index.Partitions(r.key)
		case r.key != nil && !r.explicit:
			index.Wrote(r.key)
		}
	}
	return nil
}

// spread returns a copy of a tombstone for each holder of its key but the first, which gets the tombstone itself.
func (w *write) spread(r *record) (copies []*record) {
	holders := slices.DeleteFunc(w.holders[r], func(p int32) bool { return int(p) >= len(w.layout.leaders) })
	if len(holders) == 0 {
		return nil
	}
	r.partition = holders[0]
	for _, partition := range holders[1:] {
		addressed := *r
		addressed.partition = partition
		copies = append(copies, &addressed)
	}
	if w.copies == nil {
		w.copies = map[*record][]*record{}
	}
	w.copies[r] = copies
	return copies
}

// failIncompleteTombstones fails each tombstone that has missed one of its partitions, so that the client repeats it.
func (w *write) failIncompleteTombstones() {
	for r, copies := range w.copies {
		if i := slices.IndexFunc(copies, func(c *record) bool { return !c.written }); i >= 0 && r.written {
			r.written = false
			r.err = copies[i].err
		}
	}
}
