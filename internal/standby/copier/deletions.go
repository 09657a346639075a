package copier

import (
	"context"
	"crypto/sha256"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// A deletionCheck decides whether it matters that one side of a verification lacks tombstones.
//
// Say the source has a tombstone for key k at offset 50, and the mirror has nothing there. Usually the tombstone has
// just expired in the mirror. But compaction removes the last record of a key only after the earlier records. So if the
// mirror still has a value of k at offset 10, it has missed the deletion. The check has three phases:
//
//  1. Search the side with the tombstones, and drop the tombstones that were aborted or replaced by a later record.
//  2. Read the other side from its start, and collect the values that precede the remaining tombstones.
//  3. Search that side, and drop the values that were aborted or replaced. Each remaining value is a missed deletion.
//
// That can read both whole logs, so a verifier checks many tombstones together, in steps that can span requests.
type deletionCheck struct {
	// tombstones is the search of phase 1. The comparison adds every missing tombstone to it.
	tombstones *search
	// deletedAt has the offsets of the tombstones that remain after phase 1, by key. It is nil until then.
	deletedAt map[digest]model.Offset
	// next and end bound the offsets that phase 2 has yet to read.
	next, end model.Offset
	// values is the search of phase 3. When it is full, isSearching suspends phase 2 until the search has run and has
	// been replaced. That bounds the memory.
	values      *search
	isSearching bool
	// missed has the result: the offsets of the tombstones whose keys still have a value.
	missed map[model.Offset]bool
}

// newDeletionCheck takes the readers, as for newSearch, of the side that has the tombstones and of the side that lacks
// them.
func newDeletionCheck(codecs *batch.Codecs, having, lacking []logReader) *deletionCheck {
	return &deletionCheck{
		tombstones: newSearch(codecs, having...),
		values:     newSearch(codecs, lacking...),
		missed:     map[model.Offset]bool{},
	}
}

func (d *deletionCheck) isDone() bool {
	// Phase 1 has ended, phase 2 has read all its offsets, and takeValues has handled the last values.
	return d.deletedAt != nil && d.next >= d.end && d.values.added == 0
}

// step advances the check, usually by one read of a log.
func (d *deletionCheck) step(ctx context.Context) error {
	switch {
	case !d.tombstones.isDone():
		return d.tombstones.step(ctx)
	case d.deletedAt == nil:
		return d.takeTombstones(ctx)
	case d.next < d.end && !d.isSearching:
		return d.addValues(ctx)
	case !d.values.isDone():
		return d.values.step(ctx)
	}
	return d.takeValues(ctx)
}

// takeTombstones ends phase 1. Only values before the last tombstone can matter.
func (d *deletionCheck) takeTombstones(ctx context.Context) (err error) {
	d.deletedAt, err = d.tombstones.lastOfEachKey(ctx)
	for _, offset := range d.deletedAt {
		d.end = max(d.end, offset)
	}
	return err
}

// addValues makes one read of phase 2.
func (d *deletionCheck) addValues(ctx context.Context) error {
	// The first reader of values is the side that lacks the tombstones.
	got, err := d.values.logs[0](ctx, d.next)
	if err != nil {
		return err
	}
	d.next = got.next
	// That log ends here, perhaps before the last tombstone's offset, so phase 2 is complete.
	if got.next >= got.end {
		d.next = d.end
	}
	err = eachRecord(d.values.codecs, got.batches, func(b batch.Batch, r batch.Record) {
		// Only a record with a key and a value can outlive a deletion. The first batch may also begin before the
		// requested offset.
		if b.Control() || r.Key == nil || r.Value == nil || r.Offset < got.from {
			return
		}
		// deletedAt is 0 for a key without a tombstone, so such a key is never added.
		if key := sha256.Sum256(r.Key); r.Offset < d.deletedAt[key] {
			d.values.add(key, r.Offset)
		}
	})
	d.isSearching = d.values.isFull()
	return err
}

// takeValues ends phase 3: it records a missed deletion for each key whose value is neither aborted nor replaced.
func (d *deletionCheck) takeValues(ctx context.Context) error {
	kept, err := d.values.lastOfEachKey(ctx)
	for key := range kept {
		d.missed[d.deletedAt[key]] = true
	}
	d.values = newSearch(d.values.codecs, d.values.logs...)
	d.isSearching = false
	return err
}

// result returns the offsets of the missed tombstones, in order.
func (d *deletionCheck) result() []model.Offset {
	offsets := slices.Collect(maps.Keys(d.missed))
	slices.Sort(offsets)
	return offsets
}
