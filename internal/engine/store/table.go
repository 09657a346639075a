package store

import (
	"encoding/binary"
	"unsafe"
)

// Table is a hash table in memory whose entries are numbered from 0 in the order of their addition. A key may have
// several entries. An operator keeps what changes, such as the accumulator of a group, in a slice under that number.
//
// A Table never spills. Its owner checks Full, moves the entries to a Sorter, and calls Reset.
type Table struct {
	hashed hashTable // the slots refer to the first entry of each key; a value starts with the entry's number
	places []uint32  // by number
	share  *Share
	buf    []byte
}

const (
	numberSize = 4
	largeTable = 2048 // entries
)

// NewTable returns an empty table.
func (s *Scratch) NewTable() *Table { return &Table{share: s.budget.NewShare()} }

// view returns b as a string without a copy, for a hashTable, which keeps no reference to its arguments.
func view(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) } //nolint:gosec // see above

func cutNumber(data string) (number int, rest string) {
	return int(binary.LittleEndian.Uint32([]byte(data[:numberSize]))), data[numberSize:]
}

// Len returns the number of entries.
func (t *Table) Len() int { return len(t.places) }

// Find returns the first entry of a key. number is -1 if there is none.
func (t *Table) Find(key []byte) (number int, value string) {
	data, found := t.hashed.get(view(key))
	if !found {
		return -1, ""
	}
	return cutNumber(data)
}

// Lookahead is the number of keys for which a Table can wait for memory at once.
const Lookahead = 32

// IsLarge reports whether lookups are likely to miss the CPU's cache, so that Prefetch pays.
func (t *Table) IsLarge() bool { return t.Len() > largeTable }

// Prefetch brings the entries of up to Lookahead keys into the CPU's cache. A lookup reads a slot and then its entry.
// Here all slots are read first and then all entries, so that the CPU waits for them in parallel.
func (t *Table) Prefetch(keys [][]byte) {
	h := &t.hashed
	var buf [Lookahead]hashSlot
	slots := buf[:len(keys)]
	for i, key := range keys {
		slots[i].hash = hashOf(view(key))
	}
	for i, s := range slots {
		slots[i] = h.slots[int(s.hash)&(len(h.slots)-1)]
	}
	var sum byte
	for _, s := range slots {
		sum += h.chunks[s.place>>offsetBits][s.place%maxChunk] // a free slot refers to the first entry
	}
	h.loaded += uint32(sum)
}

// Add adds an entry, and returns the number of the first entry of its key.
func (t *Table) Add(key, value []byte) (first int) {
	h := &t.hashed
	before := h.bytes
	t.buf = append(binary.LittleEndian.AppendUint32(t.buf[:0], uint32(t.Len())), value...)
	h.makeRoom()
	slot, hash := h.find(view(key))
	place := h.append(view(key), view(t.buf))
	if slot.hash == 0 {
		h.count++
		*slot = hashSlot{hash, place}
	}
	t.places = append(t.places, place)
	t.share.Grow(h.bytes - before + hashOverhead + numberSize)
	_, data := h.at(slot.place)
	first, _ = cutNumber(data)
	return first
}

// At returns the entry with a number.
func (t *Table) At(number int) (key, value string) {
	key, value = t.hashed.at(t.places[number])
	return key, value[numberSize:]
}

// InOrder calls f for the entries whose numbers pass a test, in the order of their keys and then of their numbers. A
// nil test passes all.
func (t *Table) InOrder(test func(number int) bool, f func(number int, key, value string) error) error {
	var passes func(string) bool
	if test != nil {
		passes = func(data string) bool {
			number, _ := cutNumber(data)
			return test(number)
		}
	}
	sorted := t.hashed.sort(passes)
	for i, e := range sorted {
		t.hashed.readAhead(sorted, i)
		key, data := t.hashed.at(e.place)
		number, value := cutNumber(data)
		if err := f(number, key, value); err != nil {
			return err
		}
	}
	return nil
}

// Grow notes that the owner keeps n more bytes for the entries.
func (t *Table) Grow(n int) { t.share.Grow(n) }

// Full reports whether the table must be emptied. Beyond its own share, it may use what the other caches leave of
// theirs, because the operators of a query that ends seldom need much memory at the same time.
func (t *Table) Full() bool {
	b := t.share.budget
	return t.hashed.isFull() || b.cached > b.limit/2 && t.share.Full()
}

// Reset removes all entries. Strings that the table has returned stay valid.
func (t *Table) Reset() {
	t.hashed = hashTable{}
	t.places = nil
	t.share.Release()
}
