package engine

import (
	"encoding/binary"
	"errors"

	"ottla.dev/ottla/internal/engine/store"
)

// closedGroups keeps the groups that a windowed aggregate has emitted, so that late records can correct them. If a sum
// of 70 has been emitted and a late record adds 5, the group's accumulator is loaded again, 70 is retracted and 75 is
// emitted.
//
// Every group must be kept, but few are ever corrected. So closed groups go to an archive, which is cheap to write and
// slower to read. They are deleted when they fall behind the horizon, the watermark as it was Correction.Keep ago. A
// nil *closedGroups means that results are final.
type closedGroups[In, Acc, Out any] struct {
	*retention
	archive *archive
	cache   *store.Cache[group[Acc]] // in front of the archive, and empty between batches
	buf     []byte
}

func newClosedGroups[In, Acc, Out any](env *Env, a *aggregate[In, Acc, Out]) *closedGroups[In, Acc, Out] {
	c := &closedGroups[In, Acc, Out]{archive: &archive{blocks: newSchedule(env), changed: newSchedule(env)}}
	c.retention = newRetention(env, a.Correction)
	c.cache = store.NewCache(env.Budget.NewTransientShare(), c.archive, a.encode, a.decode)
	return c
}

// correct handles a change to a group that has closed.
func (a *aggregate[In, Acc, Out]) correct(c Change[In], closes int64) error {
	closed := a.closed
	// Without the group's state, the record can only be dropped.
	if closed == nil || closes <= closed.horizon {
		return a.late(c.Value, a.watermark)
	}
	closed.count()
	a.key = a.Key(store.AppendTime(a.key[:0], closes), c.Value)
	a.sets.group = a.key
	a.sets.closes = closes
	g, err := closed.cache.Get(a.key)
	if err != nil {
		return err
	}
	if !g.Present {
		g.Value.acc = a.New(c.Value)
	}

	// update emits the retraction and the new result, but records the change in a.cache. Swap the caches for the call,
	// so that the group returns to the archive and does not become an open group.
	open := a.cache
	a.cache = closed.cache
	err = a.update(g, c)
	a.cache = open
	return errors.Join(err, closed.cache.Trim())
}

// keep adds a group that is being emitted to the archive, if corrections are enabled.
func (a *aggregate[In, Acc, Out]) keep(g *store.CacheEntry[group[Acc]]) (err error) {
	if a.closed == nil {
		return nil
	}
	if a.closed.buf, err = a.encode(a.closed.buf[:0], &g.Value); err != nil {
		return err
	}
	return a.closed.archive.append(g.Key, string(a.closed.buf))
}

// endBatch stores the corrected groups.
func (c *closedGroups[In, Acc, Out]) endBatch() error {
	if c == nil || len(c.cache.Entries) == 0 {
		return nil
	}
	return c.cache.Empty()
}

// advanceTo stores the groups that have just closed, moves the horizon, and deletes the groups behind it with their
// sets.
func (c *closedGroups[In, Acc, Out]) advanceTo(watermark int64, sets *Sets) error {
	if c == nil {
		return nil
	}
	return errors.Join(
		c.archive.seal(),
		c.advance(watermark),
		c.expire(&c.archive.blocks, nil),
		c.expire(&c.archive.changed, nil),
		c.expire(&sets.entries, nil),
	)
}

// archive stores entries that are added in the order of their keys, and seldom read. It packs them into blocks, so that
// hundreds of groups cost one write and one changelog record. Blocks are never rewritten: a later change of an entry
// goes to a second store, which is read first. Keys start with the group's closing time.
type archive struct {
	store.Store          // nil; a cache uses only Get, Put and Delete
	blocks      Schedule // the last key of a block → for each entry, its key and its value, each after its length
	changed     Schedule // key → a value that overrides the block's; empty if the entry was deleted
	block       []byte
	lastKey     string
}

// blockBytes is the size at which a block of closed state is written.
const blockBytes = 16 << 10

func appendSized(dst []byte, data string) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(data))), data...)
}

var errCorruptBlock = errors.New("corrupt block in the state of closed windows")

// cutSized returns the length-prefixed string at the start of a block, as written by appendSized, and the rest of the
// block.
func cutSized(block string) (data, rest string, err error) {
	size, rest := store.Uvarint(block)
	if block == "" || size > uint64(len(rest)) {
		return "", "", errCorruptBlock
	}
	return rest[:size], rest[size:], nil
}

// append adds an entry whose key is above all earlier ones. Get finds it after seal.
func (a *archive) append(key, value string) error {
	a.block = appendSized(appendSized(a.block, key), value)
	a.lastKey = key
	if len(a.block) < blockBytes {
		return nil
	}
	return a.seal()
}

// seal writes the current block under its last key. That key has the highest closing time, so the block expires only
// when all its entries have.
func (a *archive) seal() error {
	if len(a.block) == 0 {
		return nil
	}
	block := string(a.block)
	a.block = a.block[:0]
	a.blocks.Expect(store.ReadTime(a.lastKey))
	return a.blocks.Put(a.lastKey, block)
}

func (a *archive) Get(key string) (value string, found bool, err error) {
	if value, found, err = a.changed.Get(key); found || err != nil {
		return value, value != "", err
	}
	// Only the first block whose last key is at least key can have the entry.
	err = a.blocks.Scan(key, "", func(_, block string) (_ bool, err error) {
		for block != "" && !found {
			var stored string
			if stored, block, err = cutSized(block); err != nil {
				return false, err
			}
			if value, block, err = cutSized(block); err != nil {
				return false, err
			}
			found = stored == key
		}
		return false, nil
	})
	return value, found, err
}

func (a *archive) Put(key, value string) error {
	a.changed.Expect(store.ReadTime(key))
	return a.changed.Put(key, value)
}

func (a *archive) Delete(key string) error { return a.Put(key, "") }
