package engine

import "ottla.dev/ottla/internal/engine/store"

// inheritanceCheck detects that a row of a table may have inherited an outdated value, so that a query can fail instead
// of returning that value.
//
// A database may omit a large, unchanged value from a change event. When a row's key changes from 1 to 2, key 2 then
// takes the value from the newest version of key 1 that has been read. That is correct if all versions of key 1 are in
// one partition. But after the topic has got more partitions, a newer value of key 1 may still be unread in another
// partition, and would never reach key 2.
//
// The check is conservative. It reports a risk while two facts hold, even for unrelated keys: some key has had versions
// in two partitions, and some current row has inherited across a key change. Both facts are stored, and so survive a
// restart. A nil *inheritanceCheck does nothing.
type inheritanceCheck struct {
	store  store.Store // spreadKey, and movedPrefix with the key of each row that has inherited across a key change
	report func(possible bool)
	spread bool // a key has had versions in two partitions
	moved  bool // a current row has inherited across a key change
}

const (
	spreadKey   = ""
	movedPrefix = "k"
)

func newInheritanceCheck(env *Env, report func(bool)) *inheritanceCheck {
	if report == nil {
		return nil
	}
	c := &inheritanceCheck{store: env.Open(), report: report}
	if err := c.refresh(); err != nil {
		env.failure = err
	}
	return c
}

// refresh reads both facts from the store, and reports the result.
func (c *inheritanceCheck) refresh() (err error) {
	if _, c.spread, err = c.store.Get(spreadKey); err != nil {
		return err
	}
	c.moved = false
	err = c.store.Scan(movedPrefix, "", func(string, string) (bool, error) {
		c.moved = true
		return false, nil
	})
	c.report(c.spread && c.moved)
	return err
}

func (c *inheritanceCheck) put(key string) error {
	if err := c.store.Put(key, "1"); err != nil {
		return err
	}
	return c.refresh()
}

// compare notes whether two versions of one key come from different partitions.
func (c *inheritanceCheck) compare(a, b Version) error {
	if c == nil || c.spread || a.Partition == b.Partition {
		return nil
	}
	return c.put(spreadKey)
}

// add notes that the row of a key has inherited across a key change.
func (c *inheritanceCheck) add(key string) error {
	if c == nil {
		return nil
	}
	return c.put(movedPrefix + key)
}

// remove notes that the row of a key has been deleted, or replaced by a row that has all its values.
func (c *inheritanceCheck) remove(key string) error {
	// This runs for every deleted row, so avoid the lookup in the usual case.
	if c == nil || !c.moved {
		return nil
	}
	if _, found, err := c.store.Get(movedPrefix + key); !found || err != nil {
		return err
	}
	if err := c.store.Delete(movedPrefix + key); err != nil {
		return err
	}
	return c.refresh()
}
