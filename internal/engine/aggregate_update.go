package engine

import "ottla.dev/ottla/internal/engine/store"

// A result that is built from Sets, such as a list, costs as much as its group has records. So a large group emits
// one change for all records up to the next Flush or, without durable stores, up to the end of the batch.
const (
	largeGroup = 64 // records
	// maxHeldRecords limits the records in the old results that wait for their retraction.
	maxHeldRecords = 1 << 18
)

// heldResults are the large groups that have changed since they last emitted a result.
type heldResults[Out any] struct {
	keys    []string // in the order of their first changes
	emitted map[string]Out
	records uint64
}

// update applies a change, and emits the difference between the old and the new result.
func (a *aggregate[In, Acc, Out]) update(g *store.CacheEntry[group[Acc]], c Change[In]) (err error) {
	if _, isHeld := a.held.emitted[g.Key]; isHeld {
		return a.add(g, c)
	}
	var old Out
	// With Empty (in SQL, an aggregate without GROUP BY) there is a result even when the group has no records.
	had := g.Present || a.Empty != nil && a.started == 1
	if had {
		if old, err = a.current(g); err != nil {
			return err
		}
	}
	isLarge := a.ResultWithSets != nil && g.Value.records >= largeGroup
	if err := a.add(g, c); err != nil {
		return err
	}
	if isLarge {
		return a.hold(g, old)
	}
	return a.emitChange(g, old, had)
}

// current returns the result of a group that is present, or else that of Empty.
func (a *aggregate[In, Acc, Out]) current(g *store.CacheEntry[group[Acc]]) (Out, error) {
	if !g.Present {
		return a.Empty(), nil
	}
	return a.result(g.Key, g.Value.acc)
}

// emitChange replaces the old result of a group, if it had one, with the current one, if it has one.
func (a *aggregate[In, Acc, Out]) emitChange(g *store.CacheEntry[group[Acc]], old Out, had bool) (err error) {
	var updated Out
	has := g.Present || a.Empty != nil
	if has {
		if updated, err = a.current(g); err != nil {
			return err
		}
	}
	if had && has && a.Equal(old, updated) {
		return nil
	}
	if had {
		if err := a.out.add(old, true, 0); err != nil || !has {
			return err
		}
	}
	return a.out.add(updated, false, 0)
}

func (a *aggregate[In, Acc, Out]) hold(g *store.CacheEntry[group[Acc]], emitted Out) error {
	if a.held.records > maxHeldRecords {
		if err := a.release(); err != nil {
			return err
		}
	}
	if a.held.emitted == nil {
		a.held.emitted = map[string]Out{}
	}
	a.held.keys = append(a.held.keys, g.Key)
	a.held.emitted[g.Key] = emitted
	a.held.records += g.Value.records
	return nil
}

// release emits the changes of the held groups.
func (a *aggregate[In, Acc, Out]) release() error {
	held := a.held
	a.held = heldResults[Out]{}
	for _, key := range held.keys {
		g, err := a.cache.Get([]byte(key))
		if err == nil {
			err = a.emitChange(g, held.emitted[key], true)
		}
		if err != nil {
			return err
		}
	}
	return a.out.flush()
}
