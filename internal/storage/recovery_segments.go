package storage

import (
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file finds the end of a log that is being opened (recovery.go). After a crash, the indexes may not show where
// the valid batches end. The loader therefore scans the selected segments in order (recovery_scan.go), and deletes the
// segments that follow a torn tail.

// findEnd derives the log end offset from the indexes of the active segment. If the result is
// implausible, it marks the segment for scanning.
func (ld *loader) findEnd() (model.Offset, error) {
	l := ld.log
	q := ld.check
	s := l.active()
	if q.walks(s) {
		return s.base, nil
	}
	end, err := l.activate(s)
	if err != nil && !corrupt(err) {
		return 0, err
	}
	if err != nil {
		l.disk.log.Warn("active segment is corrupt despite a clean shutdown", "log", l.dir, "error", err)
	}

	// A clean shutdown recorded the exact end offset, so both a lower and a higher result call for a scan. The result
	// comes from the last batch's base offset, which no CRC covers.
	_, short := q.actionFor(l, len(l.segments)-1, intactEnd(end))
	long := q.partition && q.Durable > 0 && end > q.Durable
	if err != nil || short != nil || long {
		q.walk[s.base] = true
	}
	return end, nil
}

// recover scans the segments that ld.check selects for verification, and returns the log end offset. scanned is the
// number of segments from the first selected segment to the end of the log.
func (ld *loader) recover() (end model.Offset, scanned int, err error) {
	l := ld.log
	if end, err = ld.findEnd(); err != nil {
		return 0, 0, err
	}
	from := slices.IndexFunc(l.segments, ld.check.walks)
	if from < 0 {
		return end, 0, nil
	}

	began := time.Now()
	// Many logs open at once, but num.recovery.threads.per.data.dir limits how many of them scan.
	if l.disk.scans != nil {
		l.disk.scans <- struct{}{}
		defer func() { <-l.disk.scans }()
	}
	// toScan feeds the progress report of the start.
	left := int64(len(l.segments) - from)
	l.disk.toScan.Add(left)
	defer func() { l.disk.toScan.Add(-left) }()

	// next is the end offset of the previous segment, or NoOffset if that segment was not scanned. The list of segments
	// shrinks during the loop if a scan truncates the log.
	for i, next := from, model.NoOffset; i < len(l.segments); i++ {
		left--
		l.disk.toScan.Add(-1)
		if ld.check.walks(l.segments[i]) {
			next, err = ld.recoverSegment(i, next)
		} else {
			next = model.NoOffset
			err = ld.syncWalked(i)
		}
		if err != nil {
			return 0, 0, err
		}
		if next != model.NoOffset && i >= len(l.segments)-1 {
			end = next
		}
	}

	l.disk.log.Info("log recovered", "log", l.dir, "from", int64(l.segments[from].base), "end", int64(end),
		"took", time.Since(began))
	return end, len(l.segments) - from, nil
}

// recoverSegment scans the i-th segment and returns the offset that the log has then reached. previous is the end
// offset of the previous segment, or NoOffset if that was not scanned.
func (ld *loader) recoverSegment(i int, previous model.Offset) (model.Offset, error) {
	l := ld.log
	s := l.segments[i]
	// The scan rebuilds the transaction index, for which it needs the producer state at the segment's start. A scan of
	// the previous segment has left that state, and an end offset to compare with this segment's base offset.
	if previous == model.NoOffset {
		if err := l.loadProducers(s.base); err != nil {
			return 0, err
		}
	} else if v := decide(ld.check.atSegmentStart(l, i, previous)); v.action == truncateLog {
		return previous, ld.dropDetached(i, previous)
	} else if err := v.interruption(); err != nil {
		return 0, err
	}

	act, end, err := ld.walk(i)
	switch {
	case err != nil:
	case act == truncateLog && i+1 < len(l.segments):
		err = ld.dropFrom(i + 1)
	case act == truncateSegment && end < ld.check.gapsUpTo:
		l.disk.log.Error(
			"flushed records are corrupt; this replica has lost them and the rest of the segment, but other replicas may have them",
			"log", l.dir, "segment", int64(s.base), "from", int64(end))
	}
	return end, err
}

// dropDetached removes the i-th segment, which does not continue from the offset end, and all after it.
func (ld *loader) dropDetached(i int, end model.Offset) error {
	l := ld.log
	l.disk.log.Warn("segment is not contiguous with the previous one; deleting it and all later segments",
		"log", l.dir, "segment", int64(l.segments[i].base), "expected", int64(end))
	if err := ld.dropFrom(i); err != nil {
		return err
	}
	_, err := ld.check.actionFor(l, i-1, intactEnd(end)) // the log now ends here, which may be too early
	return err
}

// syncWalked syncs the scanned segments directly before the i-th segment, which is not scanned. A sync job would miss
// them, because it goes backward from the active segment and stops at the first segment that needs no sync.
func (ld *loader) syncWalked(i int) error {
	l := ld.log
	for i--; i >= 0 && l.segments[i].dirty != nil; i-- {
		s := l.segments[i]
		if err := s.dirty.f.Sync(); err != nil {
			return l.disk.fail(err)
		}
		s.dirty.unpin()
		s.dirty = nil
		s.synced = s.size
	}
	return nil
}

// dropFrom removes the i-th segment and all after it, newest first.
func (ld *loader) dropFrom(i int) error {
	l := ld.log
	ld.wasCut = true
	gone := slices.Clone(l.segments[i:])
	l.segments = l.segments[:i]
	for _, s := range slices.Backward(gone) {
		if err := l.discard(s); err != nil {
			return err
		}
		l.Record(destructive.TornTail.Because("a whole segment follows it"), s.base, s.base, s.size)
	}
	return nil
}
