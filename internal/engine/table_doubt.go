package engine

import "ottla.dev/ottla/internal/engine/store"

// doubts finds the rows that may have inherited an outdated value. A value follows a key change only from the
// newest version of the old key that has been read. That is the right one unless the versions of a key lie in
// several partitions, as they can once the topic has got more. A nil *doubts does nothing.
type doubts struct {
	store  store.Store // spreadKey, and movedPrefix with the key of each row that has inherited across a key change
	report func(doubtful bool)
	spread bool // a key has had versions in two partitions
	moved  bool // the store has such a row
}

const (
	spreadKey   = ""
	movedPrefix = "k"
)

func newDoubts(env *Env, report func(bool)) *doubts {
	if report == nil {
		return nil
	}
	d := &doubts{store: env.Open(), report: report}
	if err := d.refresh(); err != nil {
		env.failure = err
	}
	return d
}

func (d *doubts) refresh() (err error) {
	if _, d.spread, err = d.store.Get(spreadKey); err != nil {
		return err
	}
	d.moved = false
	err = d.store.Scan(movedPrefix, "", func(string, string) (bool, error) {
		d.moved = true
		return false, nil
	})
	d.report(d.spread && d.moved)
	return err
}

func (d *doubts) put(key string) error {
	if err := d.store.Put(key, "1"); err != nil {
		return err
	}
	return d.refresh()
}

// compare notes two versions of one key.
func (d *doubts) compare(a, b Version) error {
	if d == nil || d.spread || a.Partition == b.Partition {
		return nil
	}
	return d.put(spreadKey)
}

// add notes that the row of a key has inherited across a key change.
func (d *doubts) add(key string) error {
	if d == nil {
		return nil
	}
	return d.put(movedPrefix + key)
}

// remove notes that a row with inherited values has been removed, or replaced by a complete one.
func (d *doubts) remove(key string) error {
	if d == nil || !d.moved {
		return nil
	}
	if _, found, err := d.store.Get(movedPrefix + key); !found || err != nil {
		return err
	}
	if err := d.store.Delete(movedPrefix + key); err != nil {
		return err
	}
	return d.refresh()
}
