package engine

import "ottla.dev/ottla/internal/engine/store"

// inheritanceCheck finds the rows that may have inherited an outdated value. A value follows a key change only from the
// newest version of the old key that has been read. That is the right one unless the versions of a key lie in
// several partitions, as they can once the topic has got more. A nil *doubts does nothing.
type inheritanceCheck struct {
	store  store.Store // spreadKey, and movedPrefix with the key of each row that has inherited across a key change
	report func(possible bool)
	spread bool // a key has had versions in two partitions
	moved  bool // the store has such a row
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

// compare notes two versions of one key.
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

// remove notes that a row with inherited values has been removed, or replaced by a complete one.
func (c *inheritanceCheck) remove(key string) error {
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
