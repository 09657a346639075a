package verify

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"ottla.dev/ottla/internal/data/change"
)

// This file turns the changes of a key into the versions of its row.

// A step is a stored change, or the state of a key after it.
type step struct {
	op           change.Op // None before the first change
	partition    uint32
	offset, time int64
	origin       int
	recent       bool
	relational   bool
	movedAt      string // the key in History.departed of the row that has the unknown values
	id, row      Row
}

func appendBool(dst []byte, b bool) []byte {
	if b {
		return append(dst, tagTrue)
	}
	return append(dst, tagFalse)
}

func (s *step) append(dst []byte, c *codec) []byte {
	dst = append(dst, byte(s.op))
	for _, n := range [...]int64{int64(s.partition), s.offset, s.time, int64(s.origin)} {
		dst = appendInt(dst, n)
	}
	dst = appendSized(appendBool(appendBool(dst, s.recent), s.relational), s.movedAt)
	return c.appendRow(c.appendRow(dst, s.id), s.row)
}

func (h *History) decodeStep(data []byte) step {
	d := decoder{&h.run.codec, data}
	return step{
		op:         change.Op(d.tag()),
		partition:  uint32(d.int()),
		offset:     d.int(),
		time:       d.int(),
		origin:     int(d.int()),
		recent:     d.tag() == tagTrue,
		relational: d.tag() == tagTrue,
		movedAt:    string(d.sized()),
		id:         d.row(),
		row:        d.row(),
	}
}

// after returns a step with the values that it lacks from the state before it.
func (s step) after(previous step) step {
	if s.movedAt != "" || previous.op != change.Upsert || !s.row.hasUnknown() {
		return s
	}
	s.row = slices.Clone(s.row)
	s.movedAt = previous.movedAt
	for i, f := range s.row {
		if old := previous.row.find(f.Name, i); f.Unknown && old != nil {
			s.row[i] = *old
		}
	}
	return s
}

// A replay has the states of one key in each of its partitions.
type replay struct {
	latest  []step
	settled []step // before the recent changes
}

// add applies the next stored step of the key, and returns the state after it.
func (r *replay) add(s step) step {
	last := len(r.latest) - 1
	if last < 0 || r.latest[last].partition != s.partition {
		r.latest = append(r.latest, step{offset: -1})
		r.settled = append(r.settled, step{})
		last++
	}
	if s.offset > r.latest[last].offset { // or else a complete change has replaced it
		r.latest[last] = s.after(r.latest[last])
	}
	if !s.recent {
		r.settled[last] = r.latest[last]
	}
	return r.latest[last]
}

// merge returns the state of a key that has been in several partitions.
func merge(states []step) (merged step) {
	slices.SortStableFunc(states, func(a, b step) int { return cmp.Compare(a.time, b.time) })
	for _, s := range states {
		if s.op != change.None {
			merged = s.after(merged)
		}
	}
	return merged
}

func (h *History) lastStep(key []byte) (step, error) {
	var r replay
	err := h.steps.Scan(appendSized(nil, key), func(_, value []byte) error {
		r.add(h.decodeStep(value))
		return nil
	})
	return merge(r.latest), err
}

// A Version is what a copy holds for a key at some time.
type Version struct {
	Key []byte
	ID  Row
	// Op is Upsert if there is a row, and Patch if there is one that the topic does not show.
	Op  change.Op
	Row Row
	// Recent is set if the key has recent changes.
	Recent     bool
	Relational bool
	// Revision differs between the versions of a key.
	Revision [2]int64
}

// Latest returns the last version of a key.
func (h *History) Latest(key []byte) (*Version, error) {
	s, err := h.lastStep(key)
	if err != nil {
		return nil, err
	}
	return h.version(key, s)
}

// IsTruncating reports whether a truncation is recent. Latest ignores such a one.
func (h *History) IsTruncating() bool {
	return slices.ContainsFunc(h.origins, func(o *origin) bool { return o.recentTruncation })
}

// Versions calls each for the version of each key before its recent changes, and for those after each of them.
func (h *History) Versions(ctx context.Context, activity string, each func(*Version) error) error {
	h.run.Begin(activity, h.keys)
	var key []byte
	var r replay
	truncating := h.IsTruncating()
	yield := func(s step, recent bool) error {
		v, err := h.version(key, s)
		if err != nil {
			return err
		}
		v.Recent = recent || truncating
		return each(v)
	}
	finish := func() error {
		if len(r.latest) == 0 {
			return nil
		}
		recent := slices.ContainsFunc(r.latest, func(s step) bool { return s.recent })
		settled := merge(r.settled)
		r = replay{r.latest[:0], r.settled[:0]}
		return yield(settled, recent)
	}
	err := h.steps.Scan(nil, func(stored, value []byte) error {
		d := decoder{data: stored[:len(stored)-slotBytes]}
		if next := d.sized(); !bytes.Equal(next, key) {
			if err := finish(); err != nil {
				return err
			}
			key = slices.Clone(next)
		}
		if state := r.add(h.decodeStep(value)); state.recent {
			if err := yield(state, true); err != nil {
				return err
			}
		}
		return h.run.Step(ctx)
	})
	if err != nil {
		return err
	}
	return finish()
}

// version applies to a state what other keys' records have done to it.
func (h *History) version(key []byte, s step) (*Version, error) {
	v := &Version{Key: key, ID: s.id, Op: change.Delete, Revision: [2]int64{int64(s.partition), s.offset}}
	if s.op == change.None || s.op == change.Delete || h.origins[s.origin].hasTruncated(&s) {
		return v, nil
	}
	// A key may change many times, but each of those has its own position, so the bound only guards against a cycle.
	const maxMoves = 1000
	for moves := 0; s.movedAt != "" && s.row.hasUnknown() && moves < maxMoves; moves++ {
		data, found, err := h.departed.Get([]byte(s.movedAt))
		if err != nil {
			return nil, err
		}
		s.movedAt = ""
		if found {
			s = s.after(h.decodeStep(data))
		}
	}
	v.Op = s.op
	v.Row = s.row
	v.Relational = s.relational
	if s.relational && s.op == change.Upsert {
		v.Row = h.origins[s.origin].update(s.row, s.time)
	}
	return v, nil
}

func (o *origin) hasTruncated(s *step) bool {
	for partition, t := range o.truncations {
		if partition == s.partition && t.offset > s.offset {
			return true
		}
		if partition != s.partition && !t.isCopy && t.time > s.time {
			return true
		}
	}
	return false
}
