package engine

// cache is a write-back cache of decoded values in front of a store. A value is decoded once when it
// is first read, and encoded once for each flush in which it has changed.
type cache[V any] struct {
	store  Store
	share  *share
	encode func(dst []byte, v *V) ([]byte, error)
	decode func(data string, v *V) (size int, err error) // size is the memory that v takes

	entries map[string]*cached[V]
	dirty   []*cached[V] // the entries that changed since the last flush
	buf     []byte
}

// cached is an entry of a cache. A key that is not in the store is cached too, with present false.
type cached[V any] struct {
	key     string
	value   V
	size    int  // the estimated memory of value, as charged to the share
	present bool // the key exists, counting changes that have not been flushed
	stored  bool // the store has the key, or may have it
	dirty   bool
}

// cachedOverhead estimates the bytes of an entry and of its place in the map.
const cachedOverhead = 112

func newCache[V any](
	env *Env, store Store, encode func([]byte, *V) ([]byte, error), decode func(string, *V) (int, error),
) *cache[V] {
	return &cache[V]{
		store:   store,
		share:   env.Budget.share(),
		encode:  encode,
		decode:  decode,
		entries: map[string]*cached[V]{},
	}
}

// get returns the entry of a key, which is valid until the next trim or evict.
func (c *cache[V]) get(key []byte) (*cached[V], error) {
	if e := c.entries[string(key)]; e != nil {
		return e, nil
	}
	e := &cached[V]{key: string(key)}
	data, found, err := c.store.Get(e.key)
	if found {
		e.present = true
		e.stored = true
		e.size, err = c.decode(data, &e.value)
	}
	if err != nil {
		return nil, err
	}
	c.entries[e.key] = e
	c.share.grow(cachedOverhead + len(key) + e.size)
	return e, nil
}

// getNew is get for a key that is in the store only if it is also in the cache.
func (c *cache[V]) getNew(key []byte) *cached[V] {
	e := c.entries[string(key)]
	if e == nil {
		e = &cached[V]{key: string(key)}
		c.entries[e.key] = e
		c.share.grow(cachedOverhead + len(key))
	}
	return e
}

// getUnread is get for a caller that replaces the value without looking at it. It does not read the store.
func (c *cache[V]) getUnread(key []byte) *cached[V] {
	cachedBefore := len(c.entries)
	e := c.getNew(key)
	if len(c.entries) > cachedBefore {
		e.stored = true // it may be, so a deletion must reach the store
	}
	return e
}

// touch marks an entry as changed. The key is deleted unless present is set.
func (c *cache[V]) touch(e *cached[V], present bool) {
	e.present = present
	if !e.dirty {
		e.dirty = true
		c.dirty = append(c.dirty, e)
	}
}

// grow notes that the value of an entry takes n more bytes.
func (c *cache[V]) grow(e *cached[V], n int) {
	e.size += n
	c.share.grow(n)
}

// flush writes the changed entries to the store, in the order of their first changes.
func (c *cache[V]) flush() (err error) {
	for _, e := range c.dirty {
		switch {
		case e.present:
			if c.buf, err = c.encode(c.buf[:0], &e.value); err == nil {
				err = c.store.Put(e.key, string(c.buf))
			}
			// Callers may not know the size of a value until it is encoded, so correct a low estimate.
			c.grow(e, max(len(c.buf)-e.size, 0))
		case e.stored:
			err = c.store.Delete(e.key)
		}
		if err != nil {
			return err
		}
		e.dirty = false
		e.stored = e.present
	}
	clear(c.dirty)
	c.dirty = c.dirty[:0]
	return nil
}

// evict removes the entry of a key, which must have been flushed.
func (c *cache[V]) evict(key string) {
	if e := c.entries[key]; e != nil {
		delete(c.entries, key)
		c.share.grow(-cachedOverhead - len(key) - e.size)
	}
}

// trim empties the cache if it exceeds its share of the budget.
func (c *cache[V]) trim() error {
	if !c.share.full() {
		return nil
	}
	return c.empty()
}

// empty flushes the cache and removes all entries.
func (c *cache[V]) empty() error {
	if err := c.flush(); err != nil {
		return err
	}
	c.entries = map[string]*cached[V]{}
	c.share.release()
	return nil
}
