package copier

import (
	"context"
	"crypto/sha256"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// A deletionCheck examines the tombstones that one side lacks. Compaction removes the last record of a key only after
// the earlier ones, so that side has missed the deletion if it still has a value of the key.
type deletionCheck struct {
	// tombstones gets them all, and leaves those that are the last committed records of their keys.
	tombstones *search
	// deletedAt has the offsets of those by key. It is nil until that search has ended.
	deletedAt map[digest]model.Offset
	// next and end are the offsets of the lacking side that have yet to be read for values.
	next, end model.Offset
	// values has the values before those tombstones. If it gets full, it is searched and replaced.
	values      *search
	isSearching bool
	// missed has the result: the offsets of the tombstones whose keys still have a value.
	missed map[model.Offset]bool
}

// newDeletionCheck takes the logs of a search in the side that has the tombstones, and in the side that lacks them.
func newDeletionCheck(codecs *batch.Codecs, having, lacking []logReader) *deletionCheck {
	return &deletionCheck{
		tombstones: newSearch(codecs, having...),
		values:     newSearch(codecs, lacking...),
		missed:     map[model.Offset]bool{},
	}
}

func (d *deletionCheck) isDone() bool {
	return d.deletedAt != nil && d.next >= d.end && d.values.added == 0
}

// step reads about once.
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

func (d *deletionCheck) takeTombstones(ctx context.Context) (err error) {
	d.deletedAt, err = d.tombstones.lastOfEachKey(ctx)
	for _, offset := range d.deletedAt {
		d.end = max(d.end, offset)
	}
	return err
}

// addValues reads the lacking side once.
func (d *deletionCheck) addValues(ctx context.Context) error {
	got, err := d.values.logs[0](ctx, d.next)
	if err != nil {
		return err
	}
	d.next = got.next
	if got.next >= got.end {
		d.next = d.end
	}
	err = eachRecord(d.values.codecs, got.batches, func(b batch.Batch, r batch.Record) {
		if b.Control() || r.Key == nil || r.Value == nil || r.Offset < got.from {
			return
		}
		if key := sha256.Sum256(r.Key); r.Offset < d.deletedAt[key] {
			d.values.add(key, r.Offset)
		}
	})
	d.isSearching = d.values.isFull()
	return err
}

// takeValues notes the keys whose values are neither aborted nor replaced.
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
