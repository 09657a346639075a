package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"sort"
	"strings"

	"github.com/zeebo/xxh3"
)

// run is an immutable file of entries in key order, like an SSTable. A temporary store writes a run when its entries no
// longer fit into memory. The file consists of blocks of about blockSize bytes, and a lookup finds its block by a
// binary search of the index. An entry is
//
//	key length (uvarint) | value length + 1, or 0 for a deletion (uvarint) | key | value
//
// The file does not outlive its query and is never opened again, so the index, the checksums and the Bloom filter are
// kept only in memory.
type run struct {
	file         File
	level, count int   // level is the tier of compaction, 0 for a new run; count is the number of entries
	deletions    int   // included in count
	size, memory int64 // the bytes of the file, and the bytes that blocks and filter take in memory
	blocks       []block
	lastKey      string
	filter       []uint64 // nil if the store has no lookups

	cachedIndex int // the index of the block in cached, which was read last; -1 at first
	cached      string
	buf         []byte
}

// block is an entry of a run's index.
type block struct {
	// separator is above the keys of all earlier blocks and not above this block's first key, unless it has been
	// truncated to maxSeparator bytes.
	separator string
	offset    int64
	checksum  uint32
}

const (
	blockSize     = 4 << 10
	blockOverhead = 48       // the estimated memory of an entry of run.blocks
	maxSeparator  = 128      // keeps the index small when keys have long common prefixes
	writeSize     = 64 << 10 // finished blocks are buffered up to this size
	keysPerWord   = 5        // keys in each 64-bit word of the filter; about 1% false positives
)

// filterBits returns the word of the filter and the bits in it that stand for a key. All four bits are in one
// word, so a lookup touches one cache line. The low 24 bits of the hash select them, and the rest selects the
// word.
func (r *run) filterBits(key string) (word *uint64, bits uint64) {
	h := xxh3.HashString(key)
	word = &r.filter[(h>>24)%uint64(len(r.filter))]
	bits = 1<<(h&63) | 1<<(h>>6&63) | 1<<(h>>12&63) | 1<<(h>>18&63)
	return word, bits
}

// runWriter writes a run's file, and builds its index and filter.
type runWriter struct {
	*run
	pending []byte // not yet written
	start   int    // the offset of the open block in pending; -1 if no block is open
	// blockSize is the size from which a block ends.
	blockSize int
}

func newRunWriter(file File, level, count int, filter bool) *runWriter {
	w := &runWriter{run: &run{file: file, level: level, cachedIndex: -1}, start: -1, blockSize: blockSize}
	if filter {
		w.filter = make([]uint64, count/keysPerWord+1)
		w.memory = int64(8 * len(w.filter))
	}
	return w
}

// add appends an entry, whose key must be above all earlier ones.
// A run that is only read from its start may repeat a key.
func (w *runWriter) add(e entry) error {
	if w.start < 0 {
		// Open a block. Its separator is the shortest prefix of the key that is above the previous key. It is
		// cloned so that the index does not keep the whole key in memory.
		n := 0
		for n < len(w.lastKey) && e.key[n] == w.lastKey[n] {
			n++
		}
		separator := strings.Clone(e.key[:min(n+1, len(e.key), maxSeparator)])
		w.start = len(w.pending)
		w.blocks = append(w.blocks, block{separator: separator, offset: w.size + int64(w.start)})
		w.memory += int64(blockOverhead + len(separator))
	}

	length := uint64(len(e.value)) + 1
	if e.deleted {
		length = 0
		w.deletions++
	}
	w.pending = binary.AppendUvarint(binary.AppendUvarint(w.pending, uint64(len(e.key))), length)
	w.pending = append(append(w.pending, e.key...), e.value...)
	w.count++
	w.lastKey = e.key
	if w.filter != nil {
		word, bits := w.filterBits(e.key)
		*word |= bits
	}

	if len(w.pending)-w.start >= w.blockSize {
		w.endBlock()
		if len(w.pending) >= writeSize {
			return w.finish()
		}
	}
	return nil
}

func (w *runWriter) endBlock() {
	if w.start >= 0 {
		w.blocks[len(w.blocks)-1].checksum = crc32.ChecksumIEEE(w.pending[w.start:])
		w.start = -1
	}
}

// finish ends the open block and writes the buffered blocks to the file. More entries may follow.
func (w *runWriter) finish() error {
	w.endBlock()
	n, err := w.file.Write(w.pending)
	w.size += int64(n)
	w.pending = w.pending[:0]
	if err != nil {
		return fmt.Errorf("cannot write state to a temporary file: %w", err)
	}
	return nil
}

func (r *run) readBlock(i int) (string, error) {
	if i == r.cachedIndex {
		return r.cached, nil
	}
	b := r.blocks[i]
	end := r.size
	if i+1 < len(r.blocks) {
		end = r.blocks[i+1].offset
	}
	r.buf = append(r.buf[:0], make([]byte, end-b.offset)...)
	// Test the count and not the error: ReadAt may return io.EOF together with a complete last block.
	if n, err := r.file.ReadAt(r.buf, b.offset); n < len(r.buf) {
		return "", fmt.Errorf("cannot read state from a temporary file: %w", err)
	}
	if crc32.ChecksumIEEE(r.buf) != b.checksum {
		return "", errors.New("checksum mismatch in a temporary file: the disk returned corrupt data")
	}
	r.cachedIndex = i
	r.cached = string(r.buf)
	return r.cached, nil
}

func (r *run) get(key string) (cell, bool, error) {
	if r.filter != nil {
		if word, bits := r.filterBits(key); *word&bits != bits {
			return cell{}, false, nil
		}
	}
	c, err := r.seek(key)
	if err != nil || !c.valid || c.key != key {
		return cell{}, false, err
	}
	return c.cell, true, nil
}

// cursor is a position in a run.
type cursor struct {
	entry
	valid bool
	run   *run
	block int    // the index of the next block to read
	rest  string // the undecoded part of the current block
}

// seek returns a cursor at the first key that is at least key.
func (r *run) seek(key string) (cursor, error) {
	if key > r.lastKey {
		return cursor{}, nil
	}
	var failure error
	// Find the first block that starts above the key. The search continues in the block before it.
	above := sort.Search(len(r.blocks), func(i int) bool {
		if s := r.blocks[i].separator; len(s) < maxSeparator || !strings.HasPrefix(key, s) {
			return s > key
		}
		// The separator was truncated and is a prefix of the key, so only the block's real first key can decide.
		first := cursor{run: r, block: i}
		failure = cmp.Or(failure, first.next())
		return first.key > key
	})
	if failure != nil {
		return cursor{}, failure
	}
	c := cursor{run: r, block: max(0, above-1)}
	for {
		if err := c.next(); err != nil || !c.valid || c.key >= key {
			return c, err
		}
	}
}

func (c *cursor) next() (err error) {
	if c.rest == "" {
		c.valid = false
		if c.block == len(c.run.blocks) {
			return nil
		}
		if c.rest, err = c.run.readBlock(c.block); err != nil {
			return err
		}
		c.block++
	}
	keyLength, rest := Uvarint(c.rest)
	length, rest := Uvarint(rest)
	end := keyLength + max(length, 1) - 1 // length is 0 for a deletion, and otherwise the value's length + 1
	c.entry = entry{rest[:keyLength], cell{rest[keyLength:end], length == 0}}
	c.rest = rest[end:]
	c.valid = true
	return nil
}

// merger reads several runs and some newer entries as one sequence, with the newest entry of each key.
type merger struct {
	cursors []cursor // oldest first
	newest  []entry
}

func newMerger(runs []*run, from string, newest []entry) (m *merger, err error) {
	m = &merger{make([]cursor, len(runs)), newest}
	for i, r := range runs {
		if m.cursors[i], err = r.seek(from); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// next returns the entry with the lowest key, which may be a deletion. Newer sources are compared later and
// win ties. All cursors then move past the key, which drops its older entries.
func (m *merger) next() (e entry, ok bool, err error) {
	for i := range m.cursors {
		if c := &m.cursors[i]; c.valid && (!ok || c.key <= e.key) {
			e = c.entry
			ok = true
		}
	}
	if len(m.newest) > 0 && (!ok || m.newest[0].key <= e.key) {
		e = m.newest[0]
		ok = true
		m.newest = m.newest[1:]
	}
	for i := range m.cursors {
		if c := &m.cursors[i]; c.valid && c.key == e.key {
			if err := c.next(); err != nil {
				return entry{}, false, err
			}
		}
	}
	return e, ok, nil
}
