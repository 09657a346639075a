package store

import (
	"encoding/binary"
	"math"
	"strings"

	"github.com/zeebo/xxh3"
)

// hashTable is the map of strings in which a memtable starts. In a Go map of ten million entries, the garbage collector
// would follow twenty million string pointers in each cycle. This table packs its entries into large chunks and refers
// to them by number, so the collector sees one pointer for each chunk.
//
// An entry is the length of its key, the length of its value, the key and the value. Entries are appended and never
// changed, so get can return a substring of a chunk without a copy. A new value for a key is a new entry, and compact
// reclaims the old entries. There is no deletion.
type hashTable struct {
	slots  []hashSlot // open addressing with linear probing; the length is a power of 2
	chunks []string
	open   *strings.Builder // builds the last chunk
	count  int
	bytes  int    // the size of all entries, including replaced entries
	unused int    // the bytes of the replaced entries
	loaded uint32 // keeps the compiler from dropping the loads of prefetch
}

type hashSlot struct {
	hash  uint32 // 0 if the slot is free
	place uint32 // the chunk's index in the high bits, and the entry's offset in the low offsetBits
}

const (
	offsetBits = 18
	maxChunks  = 1 << (32 - offsetBits)
	minChunk   = 256
	maxChunk   = 1 << offsetBits // an entry that is larger has a chunk of its own
	minSlots   = 8
	// hashOverhead is the bytes of an entry's slot in a table that is half full, and of its sortEntry.
	hashOverhead = 32
)

func (t *hashTable) size() int64 { return int64(t.bytes + hashOverhead*t.count) }

// isFull reports whether hashSlot.place could not address another chunk.
func (t *hashTable) isFull() bool { return len(t.chunks) == maxChunks }

func cutEntry(data string) (key, value, rest string) {
	keyLength, data := Uvarint(data)
	length, data := Uvarint(data)
	return data[:keyLength], data[keyLength : keyLength+length], data[keyLength+length:]
}

func (t *hashTable) at(place uint32) (key, value string) {
	key, value, _ = cutEntry(t.chunks[place>>offsetBits][place%maxChunk:])
	return key, value
}

func (t *hashTable) placeOf(key string) uint32 {
	s, _ := t.find(key)
	return s.place
}

func (t *hashTable) keyAt(place uint32) string {
	key, _ := t.at(place)
	return key
}

// hashOf never returns 0, which marks a free slot.
func hashOf(key string) uint32 { return max(uint32(xxh3.HashString(key)&math.MaxUint32), 1) }

// prefetch brings the slots of keys into the CPU's cache. It hashes all keys first, so that the loads follow each other
// closely and the CPU waits for them in parallel.
func (t *hashTable) prefetch(keys []string) {
	const cachedSlots = 1 << 14
	// A small table is likely to be in the CPU's cache already.
	if len(t.slots) <= cachedSlots {
		return
	}
	var buf [32]uint32
	hashes := buf[:0]
	for _, key := range keys {
		hashes = append(hashes, hashOf(key))
	}
	for _, hash := range hashes {
		t.loaded += t.slots[int(hash)&(len(t.slots)-1)].hash
	}
}

// find returns the slot of a key, or the free slot in which the key belongs, and the key's hash.
func (t *hashTable) find(key string) (*hashSlot, uint32) {
	hash := hashOf(key)
	mask := len(t.slots) - 1
	// makeRoom keeps some slots free, so the loop ends. Comparing the hashes first avoids most reads of chunks.
	for i := int(hash) & mask; ; i = (i + 1) & mask {
		if s := &t.slots[i]; s.hash == 0 || s.hash == hash && t.keyAt(s.place) == key {
			return s, hash
		}
	}
}

func (t *hashTable) get(key string) (value string, found bool) {
	if t.count == 0 {
		return "", false
	}
	s, _ := t.find(key)
	if s.hash == 0 {
		return "", false
	}
	_, value = t.at(s.place)
	return value, true
}

// add inserts an entry unless the table has the key, and reports whether it did.
func (t *hashTable) add(key, value string) bool {
	t.makeRoom()
	s, hash := t.find(key)
	if s.hash != 0 {
		return false
	}
	t.count++
	*s = hashSlot{hash, t.append(key, value)}
	return true
}

func (t *hashTable) set(key, value string) {
	t.makeRoom()
	s, hash := t.find(key)
	if s.hash == 0 {
		t.count++
	} else {
		// An estimate: each of the two lengths usually takes one byte.
		const lengths = 2
		_, old := t.at(s.place)
		t.unused += lengths + len(key) + len(old)
	}
	*s = hashSlot{hash, t.append(key, value)}
	// Reclaim the replaced entries once they take a third of the table's memory.
	if 3*t.unused > t.bytes+hashOverhead*t.count {
		t.compact()
	}
}

func (t *hashTable) append(key, value string) (place uint32) {
	var buf [2 * binary.MaxVarintLen64]byte
	lengths := binary.AppendUvarint(binary.AppendUvarint(buf[:0], uint64(len(key))), uint64(len(value)))
	size := len(lengths) + len(key) + len(value)
	// Start a new chunk instead of letting the builder reallocate. Chunks grow with the table, so that a small table
	// stays small.
	if t.open == nil || t.open.Len()+size > min(t.open.Cap(), maxChunk) {
		t.open = new(strings.Builder)
		t.open.Grow(max(size, min(max(t.bytes/4, minChunk), maxChunk)))
		t.chunks = append(t.chunks, "")
	}
	last := len(t.chunks) - 1
	place = uint32(last<<offsetBits | t.open.Len())
	t.open.Write(lengths)
	t.open.WriteString(key)
	t.open.WriteString(value)
	t.chunks[last] = t.open.String()
	t.bytes += size
	return place
}

// makeRoom doubles the slots when three quarters are taken.
func (t *hashTable) makeRoom() {
	if 4*t.count < 3*len(t.slots) {
		return
	}
	old := t.slots
	t.slots = make([]hashSlot, max(2*len(old), minSlots))
	mask := len(t.slots) - 1
	for _, s := range old {
		if s.hash == 0 {
			continue
		}
		i := int(s.hash) & mask
		for t.slots[i].hash != 0 {
			i = (i + 1) & mask
		}
		t.slots[i] = s
	}
}

// compact copies the current entries to new chunks.
func (t *hashTable) compact() {
	old := *t
	*t = hashTable{slots: old.slots, count: old.count}
	for i, s := range t.slots {
		if s.hash != 0 {
			t.slots[i].place = t.append(old.at(s.place))
		}
	}
}
