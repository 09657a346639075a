package storage

import (
	"slices"
	"sort"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/scan"
)

// Two replicas can have different records at the same offset. Say that a leader writes the offsets 0 to 11 in epoch 3
// and fails, and a replica that has only 0 to 9 takes over in epoch 4. When the old leader returns, it asks where epoch
// 3 ends, learns that it ends at 10, and truncates there. This file keeps the list of epochs that answers the question.
// The list is stored in leader-epoch-checkpoint, and recovery completes and checks it with the epochs in the batch
// headers.

// epochs is a log's leader epoch history, ascending by both epoch and start offset. Followers and
// consumers use it to find where two logs diverge (KIP-101).
type epochs []format.EpochStart

// latest returns the newest leader epoch in the history.
func (e epochs) latest() (model.Epoch, bool) {
	if len(e) == 0 {
		return model.NoEpoch, false
	}
	return e[len(e)-1].Epoch, true
}

// assign records that epoch starts at the offset start, and reports whether the history changed. An epoch that is not
// newer than the latest epoch is ignored. Earlier epochs that start at or after start have no records, and are dropped.
func (e *epochs) assign(epoch model.Epoch, start model.Offset) bool {
	if last, ok := e.latest(); epoch < 0 || ok && epoch <= last {
		return false
	}
	e.cutEnd(start)
	*e = append(*e, format.EpochStart{Epoch: epoch, Start: start})
	return true
}

// beginsAt reports whether the newest leader epoch starts at the given offset.
func (e epochs) beginsAt(start model.Offset) bool { return len(e) > 0 && e[len(e)-1].Start == start }

// begun returns the epochs that have records in a log whose end offset is end.
func (e epochs) begun(end model.Offset) epochs {
	if n := len(e); n > 0 && e[n-1].Start >= end {
		return e[:n-1]
	}
	return e
}

// end implements OffsetForLeaderEpoch. It returns the largest known epoch that does not exceed asked, and the offset at
// which that epoch ends. It returns NoEpoch and NoOffset if asked is undefined or newer than every known epoch.
func (e epochs) end(asked model.Epoch, logEnd model.Offset) (model.Epoch, model.Offset) {
	last, ok := e.latest()
	switch {
	case !ok || asked == model.NoEpoch || asked > last:
		return model.NoEpoch, model.NoOffset
	case asked == last:
		return asked, logEnd
	}
	next := sort.Search(len(e), func(i int) bool { return e[i].Epoch > asked })
	if next == 0 { // older than every retained epoch: the log starts after it
		return asked, e[0].Start
	}
	return e[next-1].Epoch, e[next].Start
}

// at returns the leader epoch in which an offset was written.
func (e epochs) at(offset model.Offset) (model.Epoch, bool) { return scan.EpochAt(e, offset) }

// cutEnd removes the epochs that start at or after end, and reports whether there were any.
func (e *epochs) cutEnd(end model.Offset) bool {
	keep := sort.Search(len(*e), func(i int) bool { return (*e)[i].Start >= end })
	if keep == len(*e) {
		return false
	}
	*e = slices.Delete(*e, keep, len(*e))
	return true
}

// cutStart removes the epochs that end at or before the offset start. If an epoch contains start,
// that epoch's start offset is raised to start. cutStart reports whether anything changed.
func (e *epochs) cutStart(start model.Offset) bool {
	next := sort.Search(len(*e), func(i int) bool { return (*e)[i].Start > start })
	if next == 0 || next == 1 && (*e)[0].Start == start {
		return false
	}
	*e = slices.Delete(*e, 0, next-1)
	(*e)[0].Start = start
	return true
}

// LastStoredEpoch returns the leader epoch of the last batch in the log's files, even if that batch is below the log
// start offset. It returns NoEpoch if there is no batch, or if it cannot be read.
func (l *Log) LastStoredEpoch() model.Epoch {
	var v view
	l.mu.Lock()
	for i, s := range l.segments {
		if s.size > 0 {
			v = view{s: s, size: s.size, next: min(l.limit(i), l.EndOffset())}
		}
	}
	l.mu.Unlock()
	if v.s == nil {
		return model.NoEpoch
	}
	h, err := l.acquire(&v.s.file, v.s.base, format.LogSuffix, 0)
	if err != nil {
		return model.NoEpoch
	}
	defer h.unpin()
	last := model.NoEpoch
	if pos, err := l.indexed(v, v.next-1); err == nil {
		_ = l.scan(h, pos, v.size, func(b batch.Batch, _ int64) bool {
			last = b.LeaderEpoch()
			return true
		})
	}
	return last
}

// refillEpochs scans the log for epochs that precede the checkpoint's first entry. Retention removes the entries below
// the log start offset. If a crash then rolls back the start offset, the log again has records whose epochs are not
// listed.
func (ld *loader) refillEpochs(start, end model.Offset) error {
	l := ld.log
	first := end
	if len(l.epochs) > 0 {
		first = l.epochs[0].Start
	}
	var found epochs
	for i := l.findLocked(start); i < len(l.segments) && l.segments[i].base < first; i++ {
		s := l.segments[i]
		h, err := l.acquire(&s.file, s.base, format.LogSuffix, 0)
		if err != nil {
			return err
		}
		for v := ld.check.verifier(l, i, h, s.size); err == nil && v.Pos() < s.size && v.End() < first; {
			var b batch.Batch
			if b, err = v.Next(); err == nil && b.BaseOffset() < first { // after compaction, the first batch may start at or above first
				found.assign(b.LeaderEpoch(), b.BaseOffset())
			}
		}
		h.unpin()
		if err != nil {
			return err
		}
	}
	if len(found) == 0 {
		return nil
	}
	for _, e := range l.epochs {
		found.assign(e.Epoch, e.Start)
	}
	l.epochs = found
	l.sync.epochs = true
	return nil
}

// epochCheck detects a corrupt leader epoch checkpoint. No checksum covers the checkpoint or the epoch in a batch
// header, so after one mismatch either could be wrong. The checkpoint counts as corrupt only if two adjacent batches
// agree on an epoch that it contradicts.
type epochCheck struct {
	epochs     epochs
	from, to   model.Offset // the offsets that the checkpoint must cover
	mismatched bool         // the last batch contradicted the checkpoint
	last       model.Epoch
}

// contradicted takes the next batch, and reports whether it proves the checkpoint wrong.
func (c *epochCheck) contradicted(b batch.Batch) bool {
	e := b.LeaderEpoch()
	base := b.BaseOffset()
	noted, _ := c.epochs.at(base)
	mismatched := e >= 0 && e != noted && base >= c.from && base < c.to
	twice := mismatched && c.mismatched && e == c.last
	c.mismatched = mismatched
	c.last = e
	return twice
}
