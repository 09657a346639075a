package segment

import (
	"io"
	"slices"
	"sort"
	"sync"
)

// maxBuffers is the number of blocks that a checked reader keeps: one for each part of an upload that is
// read at the same time.
const maxBuffers = 8

// Checked returns a reader of the bytes that m describes, which fails with ErrCorrupt instead of returning other bytes.
// The reader is safe for concurrent use.
//
// An upload reads its segment file twice: first to verify it and compute m, and later to send it. If a bit flips on the
// disk in between, the store would get a corrupt object that may become the only copy. So the reader loads whole blocks
// (about 256 KiB each), and compares each with its checksum in m before it returns any byte.
func (m *Meta) Checked(source io.ReaderAt) io.ReaderAt { return &checked{meta: m, source: source} }

// checked is the reader of Checked. It caches recent blocks, so that small reads do not verify a block many times.
type checked struct {
	meta   *Meta
	source io.ReaderAt

	mu   sync.Mutex
	idle []buffer // oldest first
}

// buffer holds a verified block.
type buffer struct {
	block int
	data  []byte
}

func (c *checked) ReadAt(p []byte, position int64) (n int, err error) {
	blocks := c.meta.Blocks
	for n < len(p) {
		at := position + int64(n)
		if at < 0 || at >= c.meta.Size {
			return n, io.EOF
		}
		i := sort.Search(len(blocks), func(i int) bool { return blocks[i].Position > at }) - 1
		b, err := c.load(i)
		if err != nil {
			return n, err
		}
		n += copy(p[n:], b.data[at-blocks[i].Position:])
		c.release(b)
	}
	return n, nil
}

// load returns the verified block i, which belongs to the caller until release.
func (c *checked) load(i int) (buffer, error) {
	if b, ok := c.take(i); ok {
		return b, nil
	}
	// A sequential reader has finished with the previous block, so its memory can be reused.
	b, _ := c.take(i - 1)
	start := c.meta.Blocks[i].Position
	size := int(c.meta.BlockEnd(i) - start)
	b = buffer{block: i, data: slices.Grow(b.data[:0], size)[:size]}
	n, err := c.source.ReadAt(b.data, start)
	if err != nil && err != io.EOF {
		return buffer{}, err
	}
	return b, c.meta.CheckBlock(i, b.data[:n])
}

// take removes the idle buffer that holds a block.
func (c *checked) take(block int) (b buffer, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	at := slices.IndexFunc(c.idle, func(b buffer) bool { return b.block == block })
	if at < 0 {
		return buffer{}, false
	}
	b = c.idle[at]
	c.idle = slices.Delete(c.idle, at, at+1)
	return b, true
}

// release caches a block, and evicts the oldest block if the cache is full.
func (c *checked) release(b buffer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.idle) == maxBuffers {
		c.idle = slices.Delete(c.idle, 0, 1)
	}
	c.idle = append(c.idle, b)
}
