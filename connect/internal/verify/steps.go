package verify

import (
	"bytes"

	"github.com/zeebo/xxh3"

	"ottla.dev/ottla/internal/sys/tempstore"
)

// The sizes of a run's filters, in words. With ten million keys, about one in a hundred is sorted needlessly.
const (
	seenWords   = 2 << 20
	sortedWords = 512 << 10
)

// A filter is a Bloom filter of hashes. All four bits of a hash are in one word, so a lookup takes one memory access.
type filter []uint64

func (f filter) place(hash uint64) (word *uint64, bits uint64) {
	word = &f[(hash>>32)*uint64(len(f))>>32]
	return word, 1<<(hash&63) | 1<<(hash>>6&63) | 1<<(hash>>12&63) | 1<<(hash>>18&63)
}

func (f filter) add(hash uint64) {
	word, bits := f.place(hash)
	*word |= bits
}

func (f filter) mayHave(hash uint64) bool {
	word, bits := f.place(hash)
	return *word&bits == bits
}

// A stepStore keeps the encoded changes (steps) of a History in temporary files, and returns them grouped by row key.
// It behaves like a map from a slot to a step. A slot is the row's length-prefixed key, followed by bytes that order
// the key's steps.
//
// Most keys have a single record, and sorting ten million of them would take longer than the rest of a verification. So
// the first step of a key is only appended to a list, and moves to the sorted map if the key gets a second step. Two
// Bloom filters track which keys were seen and which are in the map. A false positive only sorts a step needlessly.
type stepStore struct {
	first  *tempstore.List
	sorted *tempstore.Map

	seed       uint64 // of the hashes, because the stores of a run share the filters
	seenKeys   filter
	sortedKeys filter // the keys for which set has used the map
	buffer     []byte
}

// movedSuffix is appended to the slot of a step that moves from the list to the map. Without it, the moved step would
// overwrite a newer step in the same slot.
const movedSuffix = 0

func (r *Run) newStepStore() *stepStore {
	if r.stepStores == 0 {
		r.seenKeys = make(filter, seenWords)
		r.sortedKeys = make(filter, sortedWords)
	}
	r.stepStores++
	return &stepStore{
		first:      r.store.NewList(),
		sorted:     r.store.NewMap(),
		seed:       r.stepStores,
		seenKeys:   r.seenKeys,
		sortedKeys: r.sortedKeys,
	}
}

func (s *stepStore) hash(slot []byte) uint64 {
	d := decoder{data: slot}
	// With xxh3's own seed, short keys of different stores would collide.
	const goldenRatio = 0x9e3779b97f4a7c15
	return xxh3.Hash(d.sized()) + s.seed*goldenRatio
}

// set stores a step, which replaces any earlier one in its slot.
func (s *stepStore) set(slot, step []byte) error {
	hash := s.hash(slot)
	if s.seenKeys.mayHave(hash) {
		s.sortedKeys.add(hash)
		return s.sorted.Set(slot, step)
	}
	s.seenKeys.add(hash)
	s.buffer = append(appendSized(s.buffer[:0], slot), step...)
	return s.first.Append(s.buffer)
}

func (s *stepStore) scanFirst(f func(slot, step []byte) error) error {
	return s.first.Scan(func(item []byte) error {
		d := decoder{data: item}
		slot := d.sized()
		return f(slot, d.data)
	})
}

func (s *stepStore) move(slot, step []byte) error {
	s.buffer = append(append(s.buffer[:0], slot...), movedSuffix)
	return s.sorted.Set(s.buffer, step)
}

// reserve makes set use the map for a key, even for its first step.
func (s *stepStore) reserve(key []byte) { s.seenKeys.add(s.hash(key)) }

// sort moves the whole list to the map. Afterwards scanSorted finds all steps, including future steps, of the keys that
// were stored so far.
func (s *stepStore) sort() error {
	defer s.first.Clear()
	return s.scanFirst(s.move)
}

// scanSorted calls f for the steps of the map whose slots have a prefix, in order.
func (s *stepStore) scanSorted(prefix []byte, f func(slot, step []byte) error) error {
	var previous []byte
	return s.sorted.Scan(prefix, func(slot, step []byte) error {
		if bytes.Equal(slot[:len(slot)-1], previous) { // skip a moved step that a newer step has replaced
			return nil
		}
		previous = append(previous[:0], slot...)
		return f(slot, step)
	})
}

// scanAll calls f for all steps. The steps of a key come together and in order, and the keys in any order.
func (s *stepStore) scanAll(f func(slot, step []byte) error) error {
	err := s.scanFirst(func(slot, step []byte) error {
		if s.sortedKeys.mayHave(s.hash(slot)) {
			return s.move(slot, step)
		}
		return f(slot, step)
	})
	if err != nil {
		return err
	}
	return s.scanSorted(nil, f)
}
