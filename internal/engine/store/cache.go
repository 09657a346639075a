package store

import "slices"

// Cache is a write-back cache of decoded values in front of a store. Without it, 1,000 records for one group would
// decode, encode and store the group's accumulator 1,000 times. With it, a value is decoded when it is first read, and
// encoded once for each flush before which it has changed.
//
// A caller gets an entry, changes its Value in place, and calls Touch. The cache never evicts on its own, because the
// caller may still hold an entry. The caller calls Trim at a safe point, which empties the whole cache if it is full.
type Cache[V any] struct {
	store  Store
	Share  *Share
	encode func(dst []byte, v *V) ([]byte, error)
	decode func(data string, v *V) (size int, err error) // size is the memory that v takes

	Entries map[string]*CacheEntry[V]
	dirty   []*CacheEntry[V] // the entries that changed since the last flush
	buf     []byte
}

// CacheEntry is an entry of a cache. A key that is not in the store is cached too, with Present false, so that a second
// read of the missing key does not reach the store.
type CacheEntry[V any] struct {
	Key     string
	Value   V
	Size    int  // the estimated memory of Value, as charged to the share
	Present bool // the key exists, counting changes that have not been flushed
	stored  bool // the store has the key, or may have it
	dirty   bool
}

// CacheEntryOverhead estimates the bytes of an entry and of its place in the map.
const CacheEntryOverhead = 112

// NewCache returns an empty cache that charges its memory to share. encode appends the stored form of a value, and
// decode parses that form and returns the memory that the value takes.
func NewCache[V any](
	share *Share, store Store, encode func([]byte, *V) ([]byte, error), decode func(string, *V) (int, error),
) *Cache[V] {
	return &Cache[V]{
		store:   store,
		Share:   share,
		encode:  encode,
		decode:  decode,
		Entries: map[string]*CacheEntry[V]{},
	}
}

// Get returns the entry of a key, and loads it from the store if necessary. The entry is valid until the cache is
// emptied or the key is evicted.
func (c *Cache[V]) Get(key []byte) (*CacheEntry[V], error) {
	if e := c.Entries[string(key)]; e != nil {
		return e, nil
	}
	e := &CacheEntry[V]{Key: string(key)}
	data, found, err := c.store.Get(e.Key)
	if found {
		e.Present = true
		e.stored = true
		e.Size, err = c.decode(data, &e.Value)
	}
	if err != nil {
		return nil, err
	}
	c.Entries[e.Key] = e
	c.Share.Grow(CacheEntryOverhead + len(key) + e.Size)
	return e, nil
}

// GetNew is like Get, but does not read the store. The caller must know that the key is either cached or does not
// exist.
func (c *Cache[V]) GetNew(key []byte) *CacheEntry[V] {
	e := c.Entries[string(key)]
	if e == nil {
		e = &CacheEntry[V]{Key: string(key)}
		c.Entries[e.Key] = e
		c.Share.Grow(CacheEntryOverhead + len(key))
	}
	return e
}

// GetUnread is like Get, for a caller that overwrites the value without reading it. It does not read the store.
func (c *Cache[V]) GetUnread(key []byte) *CacheEntry[V] {
	cachedBefore := len(c.Entries)
	e := c.GetNew(key)
	if len(c.Entries) > cachedBefore {
		e.stored = true // the store may have the key, so a later deletion must reach the store
	}
	return e
}

// Touch marks an entry as changed. The next Flush stores its value if present is true, and otherwise deletes the key.
func (c *Cache[V]) Touch(e *CacheEntry[V], present bool) {
	e.Present = present
	if !e.dirty {
		e.dirty = true
		c.dirty = append(c.dirty, e)
	}
}

// Grow notes that the value of an entry takes n more bytes.
func (c *Cache[V]) Grow(e *CacheEntry[V], n int) {
	e.Size += n
	c.Share.Grow(n)
}

// Flush writes the changed entries to the store, in the order of their first changes.
func (c *Cache[V]) Flush() (err error) {
	for _, e := range c.dirty {
		switch {
		case e.Present:
			if c.buf, err = c.encode(c.buf[:0], &e.Value); err == nil {
				err = c.store.Put(e.Key, string(c.buf))
			}
			// Callers may not know the size of a value until it is encoded, so correct a low estimate.
			c.Grow(e, max(len(c.buf)-e.Size, 0))
		// A key that was added and deleted between two flushes never reached the store, and needs no deletion.
		case e.stored:
			err = c.store.Delete(e.Key)
		}
		if err != nil {
			return err
		}
		e.dirty = false
		e.stored = e.Present
	}
	clear(c.dirty)
	c.dirty = c.dirty[:0]
	return nil
}

// Evict removes the entry of a key, which must have been flushed.
func (c *Cache[V]) Evict(key string) {
	if e := c.Entries[key]; e != nil {
		delete(c.Entries, key)
		c.Share.Grow(-CacheEntryOverhead - len(key) - e.Size)
	}
}

// Take removes and returns the entries whose keys match, in no particular order. Their changes never reach the store.
func (c *Cache[V]) Take(matches func(key string) bool) (taken []*CacheEntry[V]) {
	for key, e := range c.Entries {
		if matches(key) {
			taken = append(taken, e)
			e.dirty = false
			c.Evict(key)
		}
	}
	c.dirty = slices.DeleteFunc(c.dirty, func(e *CacheEntry[V]) bool { return !e.dirty })
	return taken
}

// Trim empties the cache if it exceeds its share of the budget.
func (c *Cache[V]) Trim() error {
	if !c.Share.Full() {
		return nil
	}
	return c.Empty()
}

// Empty flushes the cache and removes all entries.
func (c *Cache[V]) Empty() error {
	if err := c.Flush(); err != nil {
		return err
	}
	c.Entries = map[string]*CacheEntry[V]{}
	c.Share.Release()
	return nil
}
