package incremental

import (
	"fmt"
	"strings"
)

// maxChunkBytes ends a chunk before its Limit if the rows are large. A chunk always accepts its first row.
const maxChunkBytes = 4 << 20

// Chunk is a range of a table's rows in key order, with values of the type V. The next chunk starts after its last key.
//
// A source holds a chunk in memory until its change stream has caught up with the chunk's query. If row 7 is updated or
// deleted meanwhile, emitting the row as it was read would undo that change in the topic. So the chunk is indexed by
// key, and the source applies such changes with Find and Delete.
type Chunk[V any] struct {
	Progress Requests // before its first row
	Key      []string // the columns of the sort key
	Rows     []Row[V]
	// Limit is the maximum number of rows. The query must select one more row, which shows whether the table continues,
	// and whether the last key has a duplicate that the next chunk would skip.
	Limit int

	index    map[string]int // the positions in Rows, by identity
	bytes    int
	more     bool // Add has declined a row
	repeated bool // the declined row had a duplicate key
}

// Row is a row of a chunk.
type Row[V any] struct {
	Values []V      // nil if the row has been deleted
	Key    []string // the sort key, as an offset stores it
}

// Identity returns the text by which a chunk finds a row, from the values of its key. It is never empty.
func Identity(key []string) string { return strings.Join(key, "\x00") + "\x00" }

// Add appends a row that takes about this many bytes. It returns false if the row does not belong to
// the chunk; the caller must then add no more.
func (c *Chunk[V]) Add(identity string, row Row[V], bytes int) bool {
	_, c.repeated = c.index[identity]
	c.more = c.repeated || len(c.Rows) == c.Limit || c.bytes >= maxChunkBytes
	if c.more {
		return false
	}
	if c.index == nil {
		// Limit is configurable, so preallocate no more than the byte limit is likely to allow.
		expected := min(c.Limit, maxChunkBytes/max(bytes, 256))
		c.index = make(map[string]int, expected)
		c.Rows = make([]Row[V], 0, expected)
	}
	c.index[identity] = len(c.Rows)
	c.Rows = append(c.Rows, row)
	c.bytes += bytes
	return true
}

// Err returns an error if Add saw a duplicate key. Reading by a key that is not unique can miss rows.
func (c *Chunk[V]) Err() error {
	if !c.repeated {
		return nil
	}
	return fmt.Errorf("its key (%s) is not unique; add a primary key, or name a unique column as the "+
		"signal's surrogate-key", strings.Join(c.Key, ", "))
}

// Final reports whether the chunk is the table's last.
func (c *Chunk[V]) Final() bool { return !c.more }

// NextLimit returns the Limit for the next chunk, at most size. If this chunk reached maxChunkBytes, the rest of its
// result was transferred in vain, so the limit shrinks to the rows that fit. Otherwise it doubles.
func (c *Chunk[V]) NextLimit(size int) int {
	if c.bytes >= maxChunkBytes {
		return len(c.Rows)
	}
	return min(size, 2*c.Limit)
}

// Find returns the values of a row, which the caller may change. It returns nil if there is no such row.
func (c *Chunk[V]) Find(identity string) []V {
	if i, ok := c.index[identity]; ok {
		return c.Rows[i].Values
	}
	return nil
}

// Delete marks a row as deleted, if the chunk has it.
func (c *Chunk[V]) Delete(identity string) {
	if i, ok := c.index[identity]; ok {
		c.Rows[i].Values = nil
	}
}

// After returns the progress to store in the offset of Rows[i].
func (c *Chunk[V]) After(i int) *Requests {
	q := c.Progress
	q.After = c.Rows[i].Key
	q.Rows += int64(i) + 1
	return &q
}
