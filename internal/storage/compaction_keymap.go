package storage

import (
	"crypto/sha256"
	"encoding/binary"
	"math/bits"

	"ottla.dev/ottla/internal/kafka/model"
)

// To drop the record a=1 at offset 5, compaction must know that the key a occurs again at offset 90. Its first pass
// (compaction_pass.go) therefore enters the keys of the uncompacted records in a keyMap, and its second pass looks up
// each record. The map is limited to log.cleaner.dedupe.buffer.size. If it fills up, the rest of the log is left for
// the next compaction.

// keyMap maps each key to the offset of its newest record, for compaction. It stores only 128-bit
// hashes, so an entry takes 24 bytes regardless of key length, and colliding keys would count as
// one. The hash is cryptographic, so an attacker cannot craft a collision to delete another key's
// record.
//
// It is a hash table with open addressing and linear probing. It doubles in size up to limit slots, so a log with few
// keys needs little memory. While it grows, the old table exists next to the new table. That takes 50% more memory for
// a doubling, and up to 100% more for the last step, which may add only a few slots to reach the limit.
type keyMap struct {
	slots []keySlot
	used  int
	limit int     // maximum number of slots
	load  float64 // maximum load factor
}

// keySlot is one entry: the first 16 bytes of the key's SHA-256, and the offset plus one. A slot
// with next == 0 is empty.
type keySlot struct {
	a, b uint64
	next int64
}

const (
	slotSize   = 24
	firstSlots = 1024 // initial size of a map
	minSlots   = 16   // minimum size, regardless of the memory limit
)

// newKeyMap creates a map limited to the given number of bytes, but with at least minSlots slots.
func newKeyMap(bytes int64, load float64) *keyMap {
	if load <= 0 || load > 0.99 {
		load = 0.9
	}
	limit := int(max(bytes/slotSize, minSlots))
	return &keyMap{limit: limit, load: load, slots: make([]keySlot, min(limit, firstSlots))}
}

func hashKey(key []byte) (a, b uint64) {
	sum := sha256.Sum256(key)
	return binary.BigEndian.Uint64(sum[:]), binary.BigEndian.Uint64(sum[8:])
}

// find returns the slot that holds the key, or the empty slot where it belongs.
func (m *keyMap) find(a, b uint64) *keySlot {
	// The high word of the product maps the hash to a slot without a division. The loop ends because the load factor is
	// below 1, so some slot is always empty.
	i, _ := bits.Mul64(a, uint64(len(m.slots)))
	for {
		s := &m.slots[i]
		if s.next == 0 || s.a == a && s.b == b {
			return s
		}
		if i++; i == uint64(len(m.slots)) {
			i = 0
		}
	}
}

// put records that the key's newest record is at offset. It returns false if the map is full.
func (m *keyMap) put(key []byte, offset model.Offset) bool {
	a, b := hashKey(key)
	s := m.find(a, b)
	// Only a new key needs a slot, so a full map still accepts updates.
	if s.next == 0 {
		if m.used >= int(m.load*float64(len(m.slots))) {
			if len(m.slots) >= m.limit {
				return false
			}
			m.grow()
			s = m.find(a, b)
		}
		m.used++
	}
	*s = keySlot{a, b, int64(offset) + 1}
	return true
}

// get returns the offset of the key's newest record, or NoOffset if the key is not in the map.
func (m *keyMap) get(key []byte) model.Offset {
	return model.Offset(m.find(hashKey(key)).next - 1)
}

func (m *keyMap) grow() {
	old := m.slots
	m.slots = make([]keySlot, min(2*len(old), m.limit))
	for i := range old {
		if old[i].next != 0 {
			*m.find(old[i].a, old[i].b) = old[i]
		}
	}
}
