package engine

import "ottla.dev/ottla/internal/engine/store"

// This file emits the results of an aggregation that changes after it has been emitted, such as a count per user. When
// a count goes from 4 to 5, the row with 4 is retracted and a row with 5 is added.
//
// That is too slow for a result that is built from all values of the group, such as array_agg: 1,000 new records for a
// list of 10,000 would build the list 2,000 times. So a large group of this kind is held: it remembers its last emitted
// result, and emits one change for all records up to the next Flush or, without durable stores, up to the end of the
// batch.

const (
	// largeGroup is the number of records from which a group is held.
	largeGroup = 64
	// maxHeldRecords bounds the memory of the remembered results, by the total number of records in their groups.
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
	// The group's old result is already remembered, and release will emit the change.
	if _, isHeld := a.held.emitted[g.Key]; isHeld {
		return a.add(g, c)
	}
	var old Out
	// With Empty (in SQL, an aggregate without GROUP BY) there is a result even when the group has no records.
	had := g.Present || a.Empty != nil && a.started == 1
	// Compute the old result first, because add changes the accumulator in place.
	if had {
		if old, err = a.current(g); err != nil {
			return err
		}
	}
	// A closed group that a late record corrects is not held, because release finds only open groups.
	isLarge := a.Closes == nil && a.ResultWithSets != nil && g.Value.records >= largeGroup
	if err := a.add(g, c); err != nil {
		return err
	}
	if isLarge {
		return a.hold(g, old)
	}
	return a.emitChange(g, old, had)
}

// current returns the result of a group, or the result of Empty if the group has no records.
func (a *aggregate[In, Acc, Out]) current(g *store.CacheEntry[group[Acc]]) (Out, error) {
	if !g.Present {
		return a.Empty(), nil
	}
	return a.result(g.Key, g.Value.acc)
}

// emitChange retracts the old result of a group if had is set, and emits the current result if there is any.
func (a *aggregate[In, Acc, Out]) emitChange(g *store.CacheEntry[group[Acc]], old Out, had bool) (err error) {
	var updated Out
	has := g.Present || a.Empty != nil
	if has {
		if updated, err = a.current(g); err != nil {
			return err
		}
	}
	// Many records leave a result as it is, such as a value below the current maximum.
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

// hold postpones the change of a group until release. emitted is the result that must be retracted then.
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
		// Look the group up again, because the cache may have been emptied since hold.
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
