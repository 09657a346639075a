package storage

import (
	"math"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/storage/tail"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// This file is a log directory's cache of open files. A node with 50,000 partitions has several files for each, far
// more than a process should keep open. A file is therefore opened when it is first used, and closed again when the
// cache is full or the file is idle.
//
// A goroutine pins a file, that is, holds a reference to it, for as long as it uses the file. That lets a fetch finish
// reading a segment that retention has just deleted. Pinning is one atomic operation, so appends and reads of different
// partitions do not compete for a lock. A file with unsynced data is never closed, because a descriptor that is opened
// later might not report that writing the data back has failed.

// handle is a reference-counted open file in the descriptor cache. Users pin it, and an unpinned
// handle can be evicted at any time. A handle with unsynced data stays pinned until it is synced
// (invariant D5).
//
//	state = number of pins, plus these flags:
//	        closing: no new pins; the last unpin closes the file
//	        closed: the file is closed, or being closed
type handle struct {
	f     *tail.File // only an active segment gets a tail
	files *files
	slot  *atomic.Pointer[handle] // the pointer through which users find the handle; may be nil
	state atomic.Int64
	used  atomic.Bool  // used since the clock eviction algorithm last examined it
	found atomic.Int32 // for an index: the last entry found, where the next search starts
	place int          // index in files.ring; guarded by files.mu

	noReadAhead atomic.Bool // see Log.chooseReadAhead
}

const (
	closing = 1 << 40
	closed  = 1 << 41
)

// pin keeps the file open until unpin. It fails if the file is being closed.
func (h *handle) pin() bool {
	for {
		n := h.state.Load()
		if n >= closing {
			return false
		}
		if h.state.CompareAndSwap(n, n+1) {
			if !h.used.Load() {
				h.used.Store(true)
			}
			return true
		}
	}
}

func (h *handle) unpin() {
	n := h.state.Add(-1)
	if n < 0 || n >= closed {
		panic("BUG: storage: a file handle was unpinned more often than pinned")
	}
	if n == closing && h.state.CompareAndSwap(closing, closing|closed) {
		h.close()
	}
	// The file can be evicted now, which frees a descriptor for a waiting write.
	if n == 0 && h.files.awaited.Load() > 0 {
		h.files.left.Raise()
	}
}

// closeWhenUnpinned closes the file as soon as it is no longer pinned.
func (h *handle) closeWhenUnpinned() {
	for {
		n := h.state.Load()
		if n >= closing {
			return
		}
		to := n | closing
		if n == 0 {
			to |= closed
		}
		if h.state.CompareAndSwap(n, to) {
			if n == 0 {
				h.close()
			}
			return
		}
	}
}

// evict closes the file if it is not pinned.
func (h *handle) evict() bool {
	if !h.state.CompareAndSwap(0, closing|closed) {
		return false
	}
	h.close()
	return true
}

func (h *handle) close() {
	// The slot may already hold a newer handle of the same file, which must stay.
	if h.slot != nil {
		h.slot.CompareAndSwap(h, nil)
	}
	h.files.forget(h)
	// The file has no unsynced data, so an error from Close cannot mean data loss.
	_ = h.f.Close()
}

// files is a Syncer's cache of open file descriptors, with clock eviction. Its lock is taken when a
// file is opened or closed, never when one is used.
type files struct {
	fs  vfs.FS
	max int // cache capacity, exceeded only while all files are pinned

	// limit is the number of descriptors available to the cache, or 0 for no limit. left is
	// signaled when a file was closed or can be evicted. awaited counts the goroutines waiting for
	// that signal.
	limit   int
	left    wakeup.Signal
	awaited atomic.Int32

	// opened is called after a file is opened, to schedule the sweep that closes idle files.
	opened func()

	count atomic.Int32 // number of open files; readable without mu

	mu   sync.Mutex
	ring []*handle
	hand int
}

// acquire returns the pinned handle in slot, opening name if necessary.
func (c *files) acquire(slot *atomic.Pointer[handle], name string, flag int) (*handle, error) {
	if h := slot.Load(); h != nil && h.pin() {
		return h, nil
	}
	f, err := c.fs.OpenFile(name, os.O_RDWR|flag, 0o644)
	if err != nil {
		return nil, err
	}
	h := &handle{f: &tail.File{File: f}, files: c, slot: slot}
	h.state.Store(1)
	h.used.Store(true)
	c.add(h)
	for {
		old := slot.Load()
		if old != nil && old.pin() { // another goroutine opened the file first
			h.closeWhenUnpinned()
			h.unpin()
			return old, nil
		}
		if slot.CompareAndSwap(old, h) {
			return h, nil
		}
	}
}

// longestAwait limits how long a write waits for a free file descriptor.
const longestAwait = 10 * time.Second

// await blocks while the descriptor limit is reached. The writer calls it before it opens a segment. The caller must
// not hold a pin, because other goroutines may be waiting for that file.
//
// The wait is short, because files are pinned only while they are read or until they are synced. From five eighths of
// the limit on (scarce), writes are synced immediately together with their indexes, regardless of the flush policy, so
// the other three eighths always become free again.
func (c *files) await() {
	if c.limit == 0 || c.open() < c.limit {
		return
	}
	c.awaited.Add(1)
	defer c.awaited.Add(-1)
	late := time.NewTimer(longestAwait)
	defer late.Stop()
	for c.trim(); c.open() >= c.limit; c.trim() { // unpinned files stay open until they are evicted
		select {
		case <-c.left:
		case <-late.C: // give up waiting: the open may succeed anyway
			return
		}
	}
	c.left.Raise() // there may be a descriptor for another waiter
}

// few reports whether so few descriptors remain that readers of many files should leave the rest to
// writers.
func (c *files) few() bool {
	short := func() bool { return c.limit > 0 && c.open() >= c.limit-c.limit/4 }
	if !short() {
		return false
	}
	c.trim()
	return short()
}

// scarce reports whether so many files are open that writes must be synced immediately.
func (c *files) scarce() bool { return c.limit > 0 && c.open() >= c.limit-c.limit*3/8 }

// plenty reports whether the descriptor limit is high enough for every open file to have the
// maximum number of additional descriptors for concurrent syncs.
func (c *files) plenty() bool { return c.limit == 0 || c.open()*maxFlight < c.limit }

// adopt wraps an open file in a pinned handle that is private to the caller: other goroutines
// cannot look it up.
func (c *files) adopt(f vfs.File) *handle {
	h := &handle{f: &tail.File{File: f}, files: c}
	h.state.Store(1)
	c.add(h)
	return h
}

// add inserts h into the cache and evicts other files if the cache is over capacity.
func (c *files) add(h *handle) {
	c.mu.Lock()
	h.place = len(c.ring)
	c.ring = append(c.ring, h)
	c.count.Store(int32(len(c.ring)))
	c.mu.Unlock()
	c.trimSome()
	c.opened()
}

// trim evicts unpinned files while the cache is over capacity. Call it after unpinning files that
// were held for a long time.
func (c *files) trim() { c.trimWithin(math.MaxInt) }

// trimSome is like trim, but examines a bounded number of files. It is for callers that run once per
// file, which would otherwise take quadratic time while thousands of unsynced files are pinned.
func (c *files) trimSome() { c.trimWithin(512) }

func (c *files) trimWithin(steps int) {
	if c.open() <= c.max {
		return
	}
	c.mu.Lock()
	// It can take two rounds to find a victim, because the first round may only clear the used flags.
	victims := c.victimsLocked(len(c.ring)-c.max, min(steps, 2*len(c.ring)))
	c.mu.Unlock()
	// Closing a file takes c.mu again. evict skips a file that was pinned in the meantime.
	for _, v := range victims {
		v.evict()
	}
}

// victimsLocked selects files to close with the clock eviction algorithm. It examines at most steps
// files, and returns up to n that are unpinned and have not been used since they were last
// examined.
func (c *files) victimsLocked(n, steps int) []*handle {
	var victims []*handle
	for ; steps > 0 && len(victims) < n; steps-- {
		if c.hand >= len(c.ring) {
			c.hand = 0
		}
		h := c.ring[c.hand]
		c.hand++
		if h.state.Load() == 0 && !h.used.Swap(false) {
			victims = append(victims, h)
		}
	}
	return victims
}

// forget removes a handle from the ring, and moves the ring's last handle into its place.
func (c *files) forget(h *handle) {
	c.mu.Lock()
	last := len(c.ring) - 1
	c.ring[last].place = h.place
	c.ring[h.place] = c.ring[last]
	c.ring[last] = nil
	c.ring = c.ring[:last]
	c.count.Store(int32(len(c.ring)))
	c.mu.Unlock()
	c.left.Raise()
}

// sweep closes the files that were not used since the last sweep, and reports whether any file is
// still open.
func (c *files) sweep() bool {
	c.mu.Lock()
	victims := c.victimsLocked(len(c.ring), len(c.ring))
	c.mu.Unlock()
	for _, v := range victims {
		v.evict()
	}
	return c.open() > 0
}

// open is the number of open files.
func (c *files) open() int { return int(c.count.Load()) }

// drop closes the file in slot, if any, as soon as it is unpinned.
func drop(slot *atomic.Pointer[handle]) {
	if h := slot.Load(); h != nil {
		h.closeWhenUnpinned()
	}
}

// share adds a pin (a reference) for another user of the file. The caller already holds a pin, so
// share cannot fail, even if the file is marked for closing.
func (h *handle) share() *handle {
	if n := h.state.Add(1); n&^closing < 2 || n >= closed {
		panic("BUG: storage: a file handle was shared without being pinned")
	}
	return h
}
