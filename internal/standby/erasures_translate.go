package standby

import (
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/erased"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/copies"
	"ottla.dev/ottla/internal/metadata/erasure"
)

// This file translates a source's erased records into the offsets and epochs of a copy. It does no I/O.
//
// Say the source has erased offset 12 in its leader epoch 3. The copy has the same offsets, but the epochs of its own
// leaders. Its offset 12 is not always that record either: the source may have lost one record at this offset and
// written another, and the copy can have either of them.
//
// The copy does know the source's epoch of one record, its last or the last of a checkpoint. If the source still has
// that epoch, both logs are equal up to there, and the source's epochs tell which record the copy has. An offset that
// the copy has not reached is never translated, because it may yet get another record.

// A backlog is what keeps a part of an erasure from being translated. A higher value hides a lower one.
type backlog int8

const (
	translated backlog = iota
	notCopied          // the copy has not reached an erased offset
	unchecked          // it is not known yet which record the copy has at an erased offset
	undecided          // that stays unknown, because the copy has ended
)

// A translator has what is known about one partition in both clusters.
type translator struct {
	local, source copies.History
	// end is where the copied records end. isFinal means that no more will be copied.
	end     model.Offset
	isFinal bool
	// position is an offset that the copy has reached, with the source's epoch of the record before it.
	position fetch.Position
	// agreed is an offset below which a comparison has found both logs equal, or 0.
	agreed model.Offset
}

// offsets is the offsets from first up to, but without, end.
type offsets struct{ first, end model.Offset }

func (o offsets) within(first, end model.Offset) offsets {
	return offsets{max(o.first, first), min(o.end, end)}
}

func (o offsets) isEmpty() bool { return o.first >= o.end }

// translatePartition returns the records and the tombstones of a source's erasure that the copy's erasure, have, lacks.
// The copy needs the tombstones for its receipt after a promotion.
func (t translator) translatePartition(source, have erasure.Partition) (missing erasure.Partition, left backlog) {
	missing.Ranges, left = t.translateEach(source.Ranges, have.Set())
	if len(have.Ranges)+len(missing.Ranges) == 0 { // an erasure without records cannot be stored in a backup
		return missing, left
	}
	tombstones, rest := t.translateEach(source.Tombstones, erased.New(have.Tombstones...))
	missing.Tombstones = tombstones
	return missing, max(left, rest)
}

// translateEach is like translate, for several ranges.
func (t translator) translateEach(ranges []erased.Range, have erased.Set) (missing []erased.Range, left backlog) {
	for _, r := range ranges {
		more, rest := t.translate(r, have)
		missing = append(missing, more...)
		left = max(left, rest)
	}
	return missing, left
}

// translate returns the local ranges for one range of the source, without the ranges in have.
func (t translator) translate(r erased.Range, have erased.Set) (missing []erased.Range, left backlog) {
	known := model.Offset(t.position.Offset)
	knownEpoch := model.Epoch(t.position.Epoch)
	if knownEpoch < 0 {
		known = 0
	}
	agreed := max(t.agreed, min(known, offsetsOf(t.source, knownEpoch).end))

	all := offsets{r.First, r.End}
	written := offsetsOf(t.source, r.Epoch)
	inSource := all.within(written.first, written.end)
	missing = t.lacking(inSource.within(0, agreed), have)

	// From here on, the source may have lost the copied records.
	unknown := all.within(max(agreed, known), noLimit)
	switch {
	case r.Epoch == knownEpoch: // an epoch has only one record at an offset
		missing = append(missing, t.lacking(all.within(agreed, known), have)...)
	case r.Epoch < knownEpoch:
		unknown = all.within(agreed, noLimit)
	}
	isUnknown := len(t.lacking(unknown, have)) > 0
	switch {
	case isUnknown && t.isFinal:
		left = undecided
	case isUnknown:
		left = unchecked
	// The source omits the record from now on, but an earlier response may still be on its way.
	case !t.isFinal && !inSource.within(t.end, t.source.End).isEmpty():
		left = notCopied
	}
	return missing, left
}

// lacking returns the copied records at some offsets, with their local epochs, except the records in have.
func (t translator) lacking(o offsets, have erased.Set) (ranges []erased.Range) {
	rest := o.within(t.local.Start, t.end)
	epoch := model.NoEpoch // of batches from before Kafka had leader epochs
	add := func(end model.Offset) {
		part := rest.within(0, end)
		if !part.isEmpty() && have.Count(epoch, part.first, part.end) < part.end-part.first {
			ranges = append(ranges, erased.Range{Epoch: epoch, First: part.first, End: part.end})
		}
		rest = rest.within(end, noLimit)
	}
	for _, e := range t.local.Epochs {
		add(e.Start)
		epoch = e.Epoch
	}
	add(noLimit)
	return ranges
}

// offsetsOf returns the offsets that a log has written in a leader epoch. A log forgets the epochs of deleted records,
// so all offsets before its first epoch count for that one and for any earlier one.
func offsetsOf(h copies.History, epoch model.Epoch) offsets {
	if len(h.Epochs) == 0 {
		return offsets{0, h.End}
	}
	if epoch < h.Epochs[0].Epoch {
		return offsets{0, h.Epochs[0].Start}
	}
	for i, e := range h.Epochs {
		if e.Epoch != epoch {
			continue
		}
		found := offsets{e.Start, h.End}
		if i == 0 {
			found.first = 0
		}
		if i+1 < len(h.Epochs) {
			found.end = h.Epochs[i+1].Start
		}
		return found
	}
	return offsets{}
}
