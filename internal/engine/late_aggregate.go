package engine

import (
	"encoding/binary"
	"errors"

	"ottla.dev/ottla/internal/engine/store"
)

// closedGroups keeps the groups that an aggregate has emitted, and applies late records to them.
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

	// update marks and charges the group in a.cache.
	open := a.cache
	a.cache = closed.cache
	err = a.update(g, c)
	a.cache = open
	return errors.Join(err, closed.cache.Trim())
}

// keep adds a group that is being emitted to the archive, if there is one.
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

// advanceTo stores the groups that have just closed, and deletes those beyond the horizon with their sets.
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

// archive stores entries that are added in the order of their keys, and seldom read. It packs them into blocks,
// so that a closed window costs one write for hundreds of groups. Keys start with a time.
type archive struct {
	store.Store          // nil; a cache uses only Get, Put and Delete
	blocks      Schedule // the last key of a block → for each entry, its key and its value, each after its length
	changed     Schedule // key → the value that replaces the one in a block; empty if the entry was deleted
	block       []byte
	lastKey     string
}

// blockBytes is the size at which a block of closed state is written.
const blockBytes = 16 << 10

func appendSized(dst []byte, data string) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(data))), data...)
}

var errCorruptBlock = errors.New("corrupt block in the state of closed windows")

// cutSized splits a block after what appendSized has written.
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
