package engine

import (
	"encoding/binary"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/engine/store"
)

// merging is the faster form of Aggregate for groups that close, accumulators that can be merged, and temporary stores.
//
// With far more groups than fit into memory, a cache in front of a store would read a group from disk for almost every
// record. merging never reads a single group. It aggregates in an in-memory table, and when the table is full, it
// writes the table to the store as a sorted run and starts afresh. A group may thus have a count of 3 in one run and of
// 4 in another. When the group closes, one sequential scan finds these partial results next to each other, and merges
// them into 7.
type merging[In, Acc, Out any] struct {
	Aggregation[In, Acc, Out]
	env       *Env
	out       emitter[Out]
	table     table[Acc] // by closing time and key
	next      int64      // the earliest closing time in the table
	partials  Schedule   // closing time, key, number of the run → accumulator
	runs      uint32     // the number of the last run; it makes the keys of a group's partial results distinct
	watermark int64
	started   bool // a record has arrived, or the result of Empty was emitted
	key       []byte
}

const runNumberSize = 4

func newMerging[In, Acc, Out any](env *Env, spec Aggregation[In, Acc, Out], out Sink[Out]) Sink[In] {
	return &merging[In, Acc, Out]{
		Aggregation: spec,
		env:         env,
		out:         newEmitter(env, out),
		table:       newTable[Acc](env),
		next:        End,
		partials:    newSchedule(env),
		watermark:   Start,
	}
}

func (m *merging[In, Acc, Out]) Push(batch []Change[In]) error {
	for _, c := range batch {
		closes := m.Closes(c.Value)
		if closes <= m.watermark {
			m.env.Late++
			continue
		}
		m.key = m.Key(store.AppendTime(m.key[:0], closes), c.Value)
		acc, found := m.table.get(m.key)
		if !found {
			acc = m.New(c.Value)
			m.next = min(m.next, closes)
			m.started = true
			m.table.add(m.key, acc, m.Size(acc))
		}
		grown, err := m.Add(acc, c, nil)
		m.table.share.Grow(grown)
		if err == nil && m.table.share.Full() {
			err = m.spill(m.table.entries)
			m.table.reset()
			m.next = End
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func sortEntries[Acc any](entries []tableEntry[Acc]) {
	slices.SortFunc(entries, func(a, b tableEntry[Acc]) int { return strings.Compare(a.key, b.key) })
}

// spill stores entries as the next run.
func (m *merging[In, Acc, Out]) spill(entries []tableEntry[Acc]) error {
	if len(entries) == 0 {
		return nil
	}
	sortEntries(entries)
	m.runs++
	m.partials.Expect(store.ReadTime(entries[0].key))
	var buf []byte
	return store.BulkLoad(m.partials.Store, len(entries), func(i int) (key, value string) {
		e := entries[i]
		buf = m.Codec.Append(binary.BigEndian.AppendUint32(append(buf[:0], e.key...), m.runs), e.acc)
		both := string(buf) // one allocation for the key and the value
		return both[:len(e.key)+runNumberSize], both[len(e.key)+runNumberSize:]
	})
}

func (m *merging[In, Acc, Out]) Advance(watermark int64) (err error) {
	m.watermark = watermark
	switch {
	case watermark == End && !m.started && m.Empty != nil:
		m.started = true
		err = m.out.add(m.Empty(), false, 0)
	case m.runs > 0 && watermark >= m.partials.Next:
		// A closing group may be partly stored and partly in the table, so the table's part becomes a run too.
		if err = m.spill(m.takeDue()); err == nil {
			err = m.mergeRuns()
		}
	case watermark >= m.next: // only groups in the table are due, so the store is not involved
		due := m.takeDue()
		sortEntries(due)
		for i := 0; i < len(due) && err == nil; i++ {
			err = m.out.add(m.Result(due[i].acc), false, len(due[i].key))
			due[i] = tableEntry[Acc]{} // let the accumulator be collected
		}
	}
	if err != nil {
		return err
	}
	return m.out.advance(watermark)
}

// takeDue removes the groups that have closed from the table, and returns them.
func (m *merging[In, Acc, Out]) takeDue() (due []tableEntry[Acc]) {
	t := &m.table
	// The groups that stay are charged again below.
	t.share.Release()
	m.next = End
	// If all groups have closed, as at the end of the input, hand over the whole slice.
	if !slices.ContainsFunc(t.entries, func(e tableEntry[Acc]) bool { return store.ReadTime(e.key) > m.watermark }) {
		due = t.entries
		t.entries = nil
		t.index = map[string]Acc{}
		return due
	}
	t.entries = slices.DeleteFunc(t.entries, func(e tableEntry[Acc]) bool {
		closes := store.ReadTime(e.key)
		if closes > m.watermark {
			m.next = min(m.next, closes)
			t.share.Grow(groupOverhead + len(e.key) + m.Size(e.acc))
			return false
		}
		due = append(due, e)
		delete(t.index, e.key)
		return true
	})
	return due
}

// mergeRuns emits the stored groups that have closed, in the order of their closing times and keys.
func (m *merging[In, Acc, Out]) mergeRuns() error {
	var current tableEntry[Acc]
	from := store.TimeKey("", m.partials.Next)
	remaining := false // groups that are still open follow the emitted groups
	m.partials.Next = End
	err := m.partials.Scan(from, "", func(key, data string) (bool, error) {
		if closes := store.ReadTime(key); closes > m.watermark {
			m.partials.Next = closes
			remaining = true
			return false, nil
		}
		// The partial results of a group are adjacent and in the order of their runs, as Merge requires.
		acc, err := m.Codec.Decode(data)
		key = key[:len(key)-runNumberSize]
		switch {
		case err != nil:
		case key == current.key:
			m.Merge(current.acc, acc)
		case current.key == "":
			current = tableEntry[Acc]{key, acc}
		default:
			// The next group starts here, so the current group is complete.
			err = m.out.add(m.Result(current.acc), false, len(key)+len(data))
			current = tableEntry[Acc]{key, acc}
		}
		return true, err
	})
	if err == nil && current.key != "" {
		err = m.out.add(m.Result(current.acc), false, 0)
	}
	if err != nil {
		return err
	}

	// Remove the emitted groups in bulk, which avoids a tombstone for each.
	if !remaining {
		m.partials.Clear()
		return nil
	}
	return store.DiscardBelow(m.partials.Store, store.TimeKey("", m.watermark+1))
}
