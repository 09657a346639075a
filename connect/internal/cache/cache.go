// Package cache keeps what converters and transforms derive from schemas and topic names.
//
// Its one type, Cache, is a map with a limit in bytes, so that input with ever new schemas cannot
// exhaust a worker's memory. Each plugin instance has its own, and uses it from one goroutine.
package cache

// Limit is the total size, in bytes, of the entries of one Cache.
const Limit = 16 << 20

// entryOverhead approximates the memory of an entry apart from its content.
const entryOverhead = 256

// Cache is a map that empties itself when it would exceed Limit, which happens only if its keys
// keep changing. The zero value is ready for use. It is not safe for concurrent use.
type Cache[K comparable, V any] struct {
	Entries map[K]V // read it directly, and change it with Put
	size    int
}

// Put adds an entry that keeps about size bytes alive.
func (c *Cache[K, V]) Put(key K, value V, size int) {
	size += entryOverhead
	if c.Entries == nil || c.size+size > Limit {
		c.Entries = map[K]V{}
		c.size = 0
	}
	c.Entries[key] = value
	c.size += size
}
