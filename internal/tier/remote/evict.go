package remote

import (
	"container/list"
	"time"
)

// pool is the budget of one medium.
type pool struct {
	limit, used int64
	order       list.List // of the *item that are ready, least recently used first
}

// itemOverhead is the approximate memory of an item and its key, in bytes.
const itemOverhead = 512

// fits reports whether size more bytes are within the limit.
func (p *pool) fits(size int64) bool { return p.used+size <= p.limit }

func (p *pool) charge(it *item, size int64) {
	p.used += size
	it.pool = p
	it.size = size
}

// uncharge returns the item's space, if it has any, to its pool.
func (it *item) uncharge() {
	if it.pool == nil {
		return
	}
	if it.elem != nil {
		it.pool.order.Remove(it.elem)
	}
	it.pool.used -= it.size
	it.pool = nil
	it.elem = nil
}

// metadataSize returns the approximate memory of a parsed .meta or .index object.
func metadataSize(c content) int64 {
	const (
		element = 32 // a block, an aborted transaction or a leader epoch
		entry   = 96
	)
	size := itemOverhead
	if c.meta != nil {
		size += element * (len(c.meta.Blocks) + len(c.meta.Aborted) + len(c.meta.Epochs))
	}
	for _, e := range c.listed {
		size += entry + len(e.Key) + element*len(e.Epochs)
	}
	return int64(size)
}

// A chunk that is not read to its end probably has a reader that will come back. Read-ahead leaves it
// alone for abandonedAfter. A reader that waits for space leaves it alone for fairTurn, so that more
// readers than the cache can hold take turns instead of evicting each other's chunks unread.
const (
	abandonedAfter = 10 * time.Second
	minResidency   = time.Second
)

// reserve charges a chunk to a pool, and reports whether there was space or could be made. Only with
// force, and only for a reader that waits, does it evict chunks that are still wanted.
func (r *Reader) reserve(it *item, p *pool, size int64, force bool) bool {
	now := time.Now()
	r.mu.Lock()
	evicted := r.evictLocked(p, size, func(old *item) bool {
		return old.readToEnd || now.Sub(old.used) >= abandonedAfter
	})
	if force && !it.ahead {
		evicted = append(evicted, r.evictLocked(p, size, func(old *item) bool {
			return old.ahead || now.Sub(old.used) >= minResidency
		})...)
	}
	// A batch may be larger than all memory of the cache, and must still be readable.
	ok := p.fits(size) || p == &r.memory && p.used == 0 && !it.ahead
	if ok {
		p.charge(it, size)
	}
	r.mu.Unlock()
	r.disks.remove(evicted)
	return ok
}

// evictLocked removes the least recently used items that may go until size more bytes fit. It returns
// their chunks, whose files the caller must remove.
func (r *Reader) evictLocked(p *pool, size int64, mayGo func(*item) bool) (evicted []*chunk) {
	for e := p.order.Front(); e != nil && !p.fits(size); {
		it := e.Value.(*item)
		e = e.Next()
		if it.pins == 0 && mayGo(it) {
			evicted = r.removeLocked(it, evicted)
		}
	}
	return evicted
}

// removeLocked removes an item that is idle or ready, and appends its chunk to evicted.
func (r *Reader) removeLocked(it *item, evicted []*chunk) []*chunk {
	delete(r.items, it.key)
	it.uncharge()
	if it.content.chunk == nil {
		return evicted
	}
	return append(evicted, it.content.chunk)
}

// removeIf removes the items that match, unless they are being loaded, and returns the number of items
// left. A response that refers to a removed chunk keeps its bytes or its open file.
func (r *Reader) removeIf(match func(*item) bool) (left int) {
	var evicted []*chunk
	r.mu.Lock()
	for _, it := range r.items {
		if (it.state == idle || it.state == ready) && match(it) {
			evicted = r.removeLocked(it, evicted)
		}
	}
	left = len(r.items)
	r.mu.Unlock()
	r.disks.remove(evicted)
	return left
}

func (r *Reader) unpin(it *item) {
	r.mu.Lock()
	defer r.mu.Unlock()
	it.pins--
}

// markSpent records that a read has reached the end of a chunk.
func (r *Reader) markReadToEnd(it *item) {
	r.mu.Lock()
	defer r.mu.Unlock()
	it.readToEnd = true
}

// How long an item is kept after its last use. keepUnused is Kafka's default for cached remote indexes.
const (
	keepUnused = 15 * time.Minute
	keepFailed = time.Minute
)

// sweep removes the items that are no longer used, and the chunks on disks that need their space. It
// reports whether any items are left.
func (r *Reader) sweep() bool {
	tight := r.disks.tight()
	now := time.Now()
	return r.removeIf(func(it *item) bool {
		if it.state == idle {
			return now.Sub(it.used) >= keepFailed
		}
		if c := it.content.chunk; c != nil && tight[c.dir] {
			return true
		}
		return it.pins == 0 && now.Sub(it.used) >= keepUnused
	}) > 0
}
