package tail

import (
	"sync"
	"sync/atomic"
)

// blockSize is the unit in which tails take memory. It is small, because each of thousands of quiet logs needs a block.
const blockSize = 8 << 10

type block [blockSize]byte

// A Budget limits the memory of all tails that share it. It is safe for concurrent use. The zero Budget and a nil
// Budget allow no tails.
type Budget struct {
	limit, used atomic.Int64
	free        sync.Pool // *block; the garbage collector empties it on an idle node
}

// SetLimit sets the most bytes that the tails may take. Tails that already exist are not affected.
func (b *Budget) SetLimit(bytes int64) { b.limit.Store(bytes) }

// AllowsTails reports whether the limit is above zero.
func (b *Budget) AllowsTails() bool { return b != nil && b.limit.Load() > 0 }

// Used returns the bytes that the tails take now.
func (b *Budget) Used() int64 { return b.used.Load() }

// take appends n blocks to a list. If they would exceed the limit, it returns the list unchanged and false.
func (b *Budget) take(list []*block, n int64) (_ []*block, ok bool) {
	if n > 0 && b.used.Add(n*blockSize) > b.limit.Load() {
		b.used.Add(-n * blockSize)
		return list, false
	}
	for range n {
		free, ok := b.free.Get().(*block)
		if !ok {
			free = new(block)
		}
		list = append(list, free)
	}
	return list, true
}

// giveBack returns blocks that take has handed out.
func (b *Budget) giveBack(list []*block) {
	for _, used := range list {
		b.free.Put(used)
	}
	b.forget(list)
}

// forget is like giveBack, but leaves the blocks to the garbage collector.
func (b *Budget) forget(list []*block) { b.used.Add(-int64(len(list)) * blockSize) }
