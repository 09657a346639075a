package sql

import (
	"hash/maphash"
	"sync"
	"time"
)

// A dashboard may run SELECT sum(total) FROM orders every second. For a table with a key, each scan decodes every
// record of the topic to find the latest version of each row, which takes far longer than the sum. So a server caches
// the current rows of the tables that are scanned repeatedly.
//
// There is no background reader. Each query brings the cached rows up to date itself, by reading the records that were
// appended since. So the brokers check the ACLs of the query's user, and the query sees the same records as a scan
// would. Whenever the cache cannot guarantee the same result, the query scans the topic instead.
//
//	cache.go            which tables are kept, and their memory
//	cache_update.go     how a query gets the current rows
//	cache_lock.go       how long it waits for another query's update
//	cache_compaction.go which records would let compaction change the rows
//	cache_scan.go       how its plan reads them
//	cache_rows.go       their form, and how changes are applied

const (
	// cacheLifetime is how long a table is kept after its last use.
	cacheLifetime = 10 * time.Minute
	// firstCachePause is for how long queries bypass the cache after an attempt to cache a table has failed. Each
	// further failure doubles the pause, because an attempt costs more than a scan, and may evict other tables.
	firstCachePause = time.Minute
	maxCachePause   = time.Hour
)

// TableCache has the rows of tables for all users of a server. It is safe for concurrent use.
type TableCache struct {
	pool *Pool
	// limit is the most bytes that the newest rows of all tables may take. As much again is allowed for updates in
	// progress, and for older rows that queries still read.
	limit int64
	seed  maphash.Seed // for originOf

	mu      sync.Mutex // lock order: mu before Pool.mu
	entries map[string]*cacheEntry
	bytes   int64 // of all chunks that have a reference
}

// cacheEntry is a table that has been scanned recently.
type cacheEntry struct {
	updating *updateLock
	expiry   *time.Timer

	// These are guarded by TableCache.mu.
	rows        *tableRows // nil until the table is scanned again
	used        time.Time
	pausedUntil time.Time
	pause       time.Duration // the length of the last pause; 0 after a success
	removed     bool
}

// NewTableCache returns a cache that takes its memory from a pool, and gives it back when queries need it.
func NewTableCache(pool *Pool) *TableCache {
	c := &TableCache{pool: pool, limit: pool.limit / 3, seed: maphash.MakeSeed(), entries: map[string]*cacheEntry{}}
	pool.reclaim = func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.evictOldest(isUnused)
	}
	return c
}

// Used returns the bytes that the cache has from its pool.
func (c *TableCache) Used() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bytes
}

// Close drops all tables. No query may be running.
func (c *TableCache) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id := range c.entries {
		c.remove(id)
	}
}

// noteScan records that a table is being scanned, so that its next query caches it. Caching takes longer than a scan,
// so a table that is read only once is not cached.
func (c *TableCache) noteScan(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries[id] != nil {
		return
	}
	e := &cacheEntry{updating: newUpdateLock()}
	e.expiry = time.AfterFunc(cacheLifetime, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		// The timer may have fired while the entry was being removed, and id may belong to a new entry by now.
		if !e.removed {
			c.remove(id)
		}
	})
	c.entries[id] = e
}

// remove forgets a table. The caller holds c.mu.
func (c *TableCache) remove(id string) {
	e := c.entries[id]
	e.expiry.Stop()
	e.removed = true
	c.drop(e)
	delete(c.entries, id)
}

// drop releases the cache's reference to the rows of a table, but keeps the entry. The caller holds c.mu.
func (c *TableCache) drop(e *cacheEntry) {
	c.releaseLocked(e.rows)
	e.rows = nil
}

// evictOldest drops the rows of the least recently used table that passes a test, if there is one. It requires the
// lock.
func (c *TableCache) evictOldest(may func(*cacheEntry) bool) bool {
	var oldest *cacheEntry
	for _, e := range c.entries {
		if e.rows != nil && may(e) && (oldest == nil || e.used.Before(oldest.used)) {
			oldest = e
		}
	}
	if oldest != nil {
		c.drop(oldest)
	}
	return oldest != nil
}

// isUnused reports whether no query reads the rows of a table, so that evicting them frees their memory at once. The
// only remaining user is the cache itself.
func isUnused(e *cacheEntry) bool { return e.rows.users == 1 }

// entry returns nil unless a table has been scanned recently.
func (c *TableCache) entry(id string) *cacheEntry {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[id]
	if e != nil {
		e.used = time.Now()
		e.expiry.Reset(cacheLifetime)
	}
	return e
}

// checkOut returns a reference to the rows of a table, which the caller must release. The rows are nil if they are not
// loaded. It returns false while caching is paused for the table.
func (c *TableCache) checkOut(e *cacheEntry) (*tableRows, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().Before(e.pausedUntil) {
		return nil, false
	}
	if e.rows != nil {
		e.rows.users++
	}
	return e.rows, true
}

// discard drops the rows of a table.
func (c *TableCache) discard(e *cacheEntry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.drop(e)
}

// suspend drops the rows of a table, and pauses further attempts to cache it.
func (c *TableCache) suspend(e *cacheEntry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.drop(e)
	e.pause = min(max(2*e.pause, firstCachePause), maxCachePause)
	e.pausedUntil = time.Now().Add(e.pause)
}

// keep installs rows as the newest version of a table, and evicts other tables to stay within the limit. The rows alone
// must not exceed the limit.
func (c *TableCache) keep(e *cacheEntry, rows *tableRows) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// The entry has expired during the update, so nothing would ever release its reference.
	if e.removed {
		return
	}
	rows.users++
	c.drop(e)
	for c.keptBytes()+rows.bytes > c.limit && c.evictOldest(func(*cacheEntry) bool { return true }) {
	}
	e.rows = rows
	e.pause = 0
}

// keptBytes returns the size of the newest rows of all tables. The caller holds c.mu.
func (c *TableCache) keptBytes() (bytes int64) {
	for _, e := range c.entries {
		if e.rows != nil {
			bytes += e.rows.bytes
		}
	}
	return bytes
}

// add appends a chunk to rows that only the caller uses, and reports whether there was memory for it.
func (c *TableCache) add(rows *tableRows, k *chunk) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	// Versions of a table share their unchanged chunks, so only a chunk's first owner takes memory for it.
	if k.owners == 0 {
		for c.bytes+k.bytes > 2*c.limit || !c.pool.tryAcquire(k.bytes) {
			// Evicting a table that a query still reads would free no memory.
			if !c.evictOldest(isUnused) {
				return false
			}
		}
		c.bytes += k.bytes
	}
	k.owners++
	rows.chunks = append(rows.chunks, k)
	rows.bytes += k.bytes
	return true
}

// release ends a use of rows, which may be nil.
func (c *TableCache) release(rows *tableRows) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.releaseLocked(rows)
}

// releaseLocked is release for a caller that holds c.mu. The last user frees the chunks that no other version shares.
func (c *TableCache) releaseLocked(rows *tableRows) {
	if rows == nil {
		return
	}
	rows.users--
	if rows.users > 0 {
		return
	}
	var freed int64
	for _, k := range rows.chunks {
		k.owners--
		if k.owners == 0 {
			freed += k.bytes
		}
	}
	c.bytes -= freed
	c.pool.Release(freed)
}
