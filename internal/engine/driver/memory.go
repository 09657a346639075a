package driver

import (
	"github.com/tidwall/btree"

	"ottla.dev/ottla/internal/engine/task"
)

// memory holds the committed entries of a store in a B-tree. In tests it takes the place of the runtime's Pebble
// database: a task reads it as a task.Base, and commits and restores write to it as a task.Writer.
type memory struct{ entries btree.Map[string, entry] }

type entry struct {
	value []byte
	time  int64
}

func (m *memory) Get(key []byte) (value []byte, time int64, found bool, err error) {
	e, found := m.entries.Get(string(key))
	return e.value, e.time, found, nil
}

func (m *memory) Set(key, value []byte, time int64) error {
	if value == nil {
		m.entries.Delete(string(key))
	} else {
		// The caller reuses its buffer, so copy the value. The copy of an empty value must not be nil, which means
		// deleted.
		m.entries.Set(string(key), entry{append([]byte{}, value...), time})
	}
	return nil
}

// DeleteRange seeks again for each key, because a deletion invalidates the tree's iterators.
func (m *memory) DeleteRange(from, to []byte) error {
	for {
		key, _, _, ok := m.Cursor(from, to, false).Next()
		if !ok {
			return nil
		}
		m.entries.Delete(string(key))
	}
}

func (m *memory) Cursor(from, to []byte, reverse bool) task.Cursor {
	return &cursor{iter: m.entries.Iter(), from: string(from), to: string(to), reverse: reverse}
}

type cursor struct {
	iter             btree.MapIter[string, entry]
	from, to         string
	reverse, started bool
}

func (c *cursor) Next() (key, value []byte, time int64, ok bool) {
	switch {
	case c.started && c.reverse:
		ok = c.iter.Prev()
	case c.started:
		ok = c.iter.Next()
	case !c.reverse:
		ok = c.iter.Seek(c.from)
	// A reverse scan starts just before the exclusive bound to, or at the last key if no key reaches that bound.
	case c.to != "" && c.iter.Seek(c.to):
		ok = c.iter.Prev()
	default:
		ok = c.iter.Last()
	}
	c.started = true
	if !ok || c.iter.Key() < c.from || c.to != "" && c.iter.Key() >= c.to {
		return nil, nil, 0, false
	}
	return []byte(c.iter.Key()), c.iter.Value().value, c.iter.Value().time, true
}

func (c *cursor) Close() error { return nil }
