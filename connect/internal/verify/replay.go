package verify

import (
	"bytes"
	"context"
	"slices"

	"ottla.dev/ottla/internal/data/change"
)

// This file replays the stored changes of each key, to get the row that a consumer of the topic would hold. Say a key
// has the records {v: 1, big: "a"} and {v: 2, big: unchanged}. Its row is {v: 2, big: "a"}, unless a later truncate
// event has removed it.
//
// A change is "recent" if it was made while the table was being read. The read may have seen the row before or after
// such a change, so the replay yields each of these versions.

// A step is a stored change, or the state of a key after it.
type step struct {
	op           change.Op // None before the first change
	partition    uint32
	offset, time int64
	clock        int64 // like time, but it never decreases within a partition
	origin       int
	recent       bool
	relational   bool
	movedAt      string // after a key change: the entry of History.oldKeys that has the omitted values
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
	for _, n := range [...]int64{int64(s.partition), s.offset, s.time, s.clock, int64(s.origin)} {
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
		clock:      d.int(),
		origin:     int(d.int()),
		recent:     d.tag() == tagTrue,
		relational: d.tag() == tagTrue,
		movedAt:    string(d.sized()),
		id:         d.row(),
		row:        d.row(),
	}
}

// after returns the step with its omitted values filled in from the previous state. A row that came from another key is
// left alone, because the previous state of its new key belongs to a different row.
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

// follows reports whether s is later than other. Offsets decide within a partition, and timestamps across partitions.
func (s *step) follows(other *step) bool {
	switch {
	case other.op == change.None:
		return true
	case s.partition == other.partition:
		return s.offset > other.offset
	}
	return s.time >= other.time
}

// A replay has the state of one key.
type replay struct {
	latest       step
	beforeRecent step // without the recent changes
	recent       bool // the key has recent changes
}

// add applies the next stored step of the key, unless a later change has replaced it.
func (r *replay) add(s *step) {
	r.recent = r.recent || s.recent
	if !s.recent && s.follows(&r.beforeRecent) {
		r.beforeRecent = s.after(r.beforeRecent)
	}
	if !r.recent {
		r.latest = r.beforeRecent
	} else if s.follows(&r.latest) {
		r.latest = s.after(r.latest)
	}
}

// rowBeforeKeyChange returns the state of a key before the delete event at a position of the database's log. Its op is None
// if that is unknown.
func (h *History) rowBeforeKeyChange(position string) (step, error) {
	data, found, err := h.oldKeys.Get([]byte(position))
	if !found || err != nil {
		return step{}, err
	}
	d := decoder{data: data}
	key := d.sized()
	deletion := h.decodeStep(d.data)
	var r replay
	overwritten := false
	err = h.steps.scanSorted(appendSized(nil, key), func(_, value []byte) error {
		if s := h.decodeStep(value); deletion.follows(&s) {
			r.add(&s)
		} else if s.partition != deletion.partition && !s.recent && !s.row.hasUnknown() {
			overwritten = true
		}
		return nil
	})
	// In another partition, a later row with the same key may have overwritten the step that is needed.
	if overwritten {
		return step{}, err
	}
	return r.latest, err
}

// A Version is the state of one key in a copy of the table, at some point in the topic.
type Version struct {
	Key []byte
	ID  Row
	// Op is Upsert if the key has a row, Delete if it has none, and Patch if it has a row whose values the topic does
	// not show.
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
	if err := h.steps.sort(); err != nil {
		return nil, err
	}
	var r replay
	err := h.steps.scanSorted(appendSized(nil, key), func(_, value []byte) error {
		r.add(new(h.decodeStep(value)))
		return nil
	})
	if err != nil {
		return nil, err
	}
	return h.version(key, r.latest)
}

// IsTruncating reports whether there is a recent truncation. Latest does not apply recent truncations.
func (h *History) IsTruncating() bool {
	return slices.ContainsFunc(h.origins, func(o *origin) bool { return o.recentTruncation })
}

// Versions calls each for every key: with the version after each recent change, and last with the version before the
// recent changes.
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
		// A recent truncation affects every key.
		v.Recent = recent || truncating
		return each(v)
	}
	finish := func() error {
		if key == nil {
			return nil
		}
		return yield(r.beforeRecent, r.recent)
	}
	err := h.steps.scanAll(func(stored, value []byte) error {
		d := decoder{data: stored}
		// The steps of a key are adjacent, so a new key completes the previous key.
		if next := d.sized(); key == nil || !bytes.Equal(next, key) {
			if err := finish(); err != nil {
				return err
			}
			key = append([]byte{}, next...)
			r = replay{}
		}
		s := h.decodeStep(value)
		r.add(&s)
		if s.recent {
			if err := yield(r.latest, true); err != nil {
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

// version completes a key's state with the effects of other records: truncations, values from before a key change, and
// added or dropped columns.
func (h *History) version(key []byte, s step) (*Version, error) {
	v := &Version{Key: key, ID: s.id, Op: change.Delete, Revision: [2]int64{int64(s.partition), s.offset}}
	if s.op == change.None || s.op == change.Delete || h.origins[s.origin].hasTruncated(&s) {
		return v, nil
	}
	// Follow the row back through its key changes until no value is missing. Each key change has its own position, so
	// the limit only guards against a cycle.
	const maxMoves = 1000
	for moves := 0; s.movedAt != "" && s.row.hasUnknown() && moves < maxMoves; moves++ {
		oldRow, err := h.rowBeforeKeyChange(s.movedAt)
		if err != nil {
			return nil, err
		}
		s.movedAt = ""
		s = s.after(oldRow)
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
		// If every partition has a copy of the event, the offsets above are exact. Otherwise compare timestamps.
		if partition != s.partition && !t.isCopy && t.time > s.time {
			return true
		}
	}
	return false
}
