package storage

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/scan"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Salvage turns a corrupt log into a valid log without giving up any intact batch. Say that a bad sector destroys the
// offsets 100 to 109 of 5000. Truncating at 100 would discard records of which this replica may have the only copy.
// Salvage replaces just the invalid bytes with a placeholder, an empty batch with the same offsets. It records these
// offsets as a hole (lost_offsets.go), which the broker can then restore from another replica.
//
// Salvage runs between two attempts to open the log (recovery.go), in an order that is safe to repeat after a crash:
//
//  1. Scan the segments for invalid bytes and missing offsets.
//  2. Copy the invalid bytes to the quarantine directory, with a report.
//  3. Record the holes.
//  4. Replace each corrupt segment with its valid batches, and put empty placeholder batches
//     between them. Offsets that are missing after a segment's last batch get a separate segment.

// logFault is a run of invalid bytes in a segment, or of missing offsets, or both.
type logFault struct {
	s         *segment    // nil if the missing offsets precede the first segment
	pos, size int64       // position and size of the invalid bytes
	hole      Hole        // the lost offsets; may be empty
	before    model.Epoch // leader epoch of the preceding valid batch
	trailing  bool        // no valid batch follows in the segment
	cause     error
}

// salvager salvages a log whose attempt to open has failed with errSalvage. It reads that log's list of
// segments, changes only its files and its lost offsets, and tells the next attempt what to verify. No other
// goroutine knows the log, so there is no lock.
type salvager struct {
	log   *Log
	check *recoveryCheck

	faults []logFault // found so far, in the order of the log
	last   lastIntact
}

// salvage runs the four steps.
func salvage(l *Log, q *recoveryCheck) error {
	sv := salvager{log: l, check: q, last: lastIntact{epoch: model.NoEpoch}}
	// Whole segments may be missing before the first segment that exists.
	head := q.atLogStart(l)
	if v := decide(head); v.action == salvageHole {
		sv.faults = append(sv.faults, logFault{
			hole:     Hole{head.end, v.to, q.epochBefore(v.to)},
			before:   model.NoEpoch,
			trailing: true,
			cause:    errMissing,
		})
	}

	for i, s := range l.segments {
		if !q.walks(s) {
			continue
		}
		// A segment that overlaps durable records is removed as a whole. That changes the list of segments, so the rest
		// is left to the next attempt.
		if decide(q.atSegmentStart(l, i, sv.last.end)).action == quarantineSegment {
			if err := sv.quarantine(logFault{s: s, size: s.size, cause: errOverlap}); err != nil {
				return err
			}
			return errors.Join(vfs.RemoveIfExists(l.disk.fs, l.name(s.base, format.LogSuffix)),
				l.disk.fs.SyncDir(l.dir))
		}
		found, err := sv.findFaults(i)
		if err != nil {
			return err
		}
		sv.faults = append(sv.faults, found...)
	}

	// The holes are recorded first. Once placeholders cover them, the segments are valid and show no loss.
	if err := sv.recordFaults(); err != nil {
		return err
	}
	// Rewrite each segment once, with all its faults.
	for faults := sv.faults; len(faults) > 0; {
		n := 1
		for n < len(faults) && faults[n].s == faults[0].s {
			n++
		}
		if err := sv.rewrite(faults[:n]); err != nil {
			return err
		}
		faults = faults[n:]
	}

	// The segments no longer have the recorded size, which the next attempt must not take for another loss. If
	// the node crashes before the new size is recorded, it takes the gaps of a compacted log for lost records.
	q.recorded.bytes = -1
	q.recorded.syncedEpoch = model.NoEpoch
	q.shrunk = false
	return l.disk.fs.SyncDir(filepath.Dir(l.dir)) // the partition's directory may be new
}

var (
	errMissing = errors.New("segment is missing or truncated")
	errOverlap = errors.New("segment overlaps the one before it")

	errEndUnknown = errors.New("the segment has lost its end, and may have had more records than the journal restored")
)

// lastIntact describes the last valid batch that the scan for corruption has found.
type lastIntact struct {
	end   model.Offset
	epoch model.Epoch
}

// epochBefore returns the value of Hole.Epoch for a range of lost offsets with the given end
// offset.
func (q *recoveryCheck) epochBefore(to model.Offset) model.Epoch {
	if to == q.Durable && q.Epoch != model.NoEpoch {
		return q.Epoch
	}
	// The checkpoint need not have the epochs of records beyond the recorded end.
	if to > q.Durable && q.Durable > 0 {
		return model.NoEpoch
	}
	if e, ok := scan.EpochAt(q.Epochs, to-1); ok {
		return e
	}
	return q.Epoch
}

// findFaults lists the invalid byte ranges and missing offsets of the i-th segment.
func (sv *salvager) findFaults(i int) (faults []logFault, err error) {
	l := sv.log
	q := sv.check
	s := l.segments[i]
	h, err := l.acquire(&s.file, s.base, format.LogSuffix, 0)
	if err != nil {
		return nil, err
	}
	defer h.unpin()
	size, err := h.f.Size()
	if err != nil {
		return nil, err
	}
	v := q.verifier(l, i, h, size)
	bridged := false
	for atEnd := false; !atEnd; {
		r, err := nextRange(v)
		if err != nil {
			return nil, err
		}
		if r.Batch != nil {
			sv.last = lastIntact{r.To, r.Batch.LeaderEpoch()}
			continue
		}
		// Messages in format v0 or v1 are valid data that Ottla cannot read, and must not be removed
		// (migration_adopt.go).
		if err := oldMessage(h.f, r.Pos, size); err != nil {
			return nil, err
		}

		e, err := q.atRange(l, i, r)
		if err != nil {
			return nil, err
		}
		// If the write-ahead journal's replay wrote after missing bytes anywhere in this segment, the segment may have
		// been longer than it is (journal_gap.go).
		bridged = bridged || e.bridged
		// The same holds if the disk returned garbage instead of zeros, which replay does not notice, and a mark shows
		// that the log had writes outside the journal (journal_mark.go). Damage that starts after all records known to
		// be synced does not count, because a power failure explains it.
		damagesSynced := len(faults) > 0 && faults[0].hole.From < max(q.marked, q.Durable)
		garbageAroundEntries := q.marked > 0 && damagesSynced && e.invalid
		e.bridged = bridged || garbageAroundEntries

		atEnd = e.at != midSegment
		if found := decide(e); found.action == salvageHole { // a torn tail is left to the next attempt, which truncates it
			f := logFault{s: s, pos: r.Pos, size: r.Size, before: sv.last.epoch, trailing: atEnd, cause: causeOf(r, e)}
			f.hole = Hole{r.From, found.to, q.holeEpoch(found, v.Header())}
			faults = append(faults, f)
		}
	}
	return faults, nil
}

// causeOf returns the cause that the quarantine's report gives for a range.
func causeOf(r scan.Range, e evidence) error {
	switch {
	case r.Damage != nil:
		return r.Damage
	case e.endsAfterBridge():
		return errEndUnknown
	}
	return errMissing
}

// holeEpoch returns Hole.Epoch for a decision's hole. next is the header of the batch after the hole, or nil if the
// segment has none.
func (q *recoveryCheck) holeEpoch(v decision, next batch.Batch) model.Epoch {
	switch {
	case v.endUnknown:
		return model.NoEpoch
	case next == nil:
		return q.epochBefore(v.to)
	}
	// If the checkpoint knows the next batch's epoch, it covers all of the lost offsets.
	after, _ := scan.EpochAt(q.Epochs, v.to)
	if last, ok := scan.EpochAt(q.Epochs, v.to-1); ok && after == next.LeaderEpoch() {
		return last
	}
	return next.LeaderEpoch()
}

// recordFaults copies the invalid bytes to the quarantine directory and records the lost offsets
// (steps 2 and 3 of salvage).
func (sv *salvager) recordFaults() error {
	l := sv.log
	q := sv.check
	var x Loss
	if old := l.loss.Load(); old != nil {
		x = *old
	}
	for _, f := range sv.faults {
		// A log that was being refetched from the leader has already reported the offsets missing
		// at its end.
		reported := f.size == 0 && f.hole.To == q.refill && f.hole.From >= q.Durable
		if !reported {
			if err := sv.quarantine(f); err != nil {
				return err
			}
		}

		h := f.hole
		if h.From < q.cleaned {
			// Another replica may still have records that compaction removed here, together with
			// their tombstones.
			h.Epoch = model.NoEpoch
		}
		if f.s == l.active() && f.trailing && q.refill > q.Durable { // the leader epochs up to the refill's target offset are unknown
			h.Epoch = model.NoEpoch
			x.Refill = 0
		}
		if h.To > h.From {
			x.Holes = with(x.Holes, h)
		}
	}
	return l.loss.save(l.disk.fs, l.dir, x)
}

// quarantine logs one instance of corruption, and saves the invalid bytes and a report in the
// quarantine directory.
func (sv *salvager) quarantine(f logFault) error {
	l := sv.log
	dir := filepath.Join(l.dir, format.QuarantineDir)
	base := f.hole.From
	if f.s != nil {
		base = f.s.base
	}
	if err := l.disk.fs.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	now := l.disk.now()
	// The time in the name keeps a later fault at the same position from overwriting these files.
	name := filepath.Join(dir,
		fmt.Sprintf("%d-%s", now.UnixMilli(), format.SegmentName(base, fmt.Sprintf("-%d", f.pos))))
	// Missing offsets have no bytes to save, and get only the report.
	if f.size > 0 {
		src, err := l.disk.fs.Open(l.name(base, format.LogSuffix))
		if err != nil {
			return err
		}
		defer src.Close()
		if err := replaceFile(l.disk.fs, name+".bin", func(w io.Writer) error {
			return copyRange(w, src, f.pos, f.pos+f.size)
		}); err != nil {
			return err
		}
	}

	lost := "none"
	if f.hole.To > f.hole.From {
		lost = fmt.Sprintf("%d to %d", int64(f.hole.From), int64(f.hole.To-1))
	}
	report := fmt.Sprintf("time: %s\nsegment: %s\nposition: %d\ninvalid bytes: %d\nlost offsets: %s\ncause: %v\n",
		now.UTC().Format("2006-01-02T15:04:05Z"),
		format.SegmentName(base, format.LogSuffix),
		f.pos,
		f.size,
		lost,
		f.cause)
	if err := vfs.WriteFileSync(l.disk.fs, name+reportSuffix, []byte(report), 0o644); err != nil {
		return err
	}

	l.disk.corruptions.Inc()
	l.disk.log.Error("corrupt log segment: intact batches are kept and invalid bytes are quarantined",
		"log", l.dir, "segment", int64(base), "position", f.pos, "bytes", f.size, "lost_offsets", lost,
		"quarantine", dir, "error", f.cause)
	cause := destructive.Corruption.Because("the partition's quarantine directory has a report")
	l.Record(cause, f.hole.From, f.hole.To, f.size)
	return nil
}

// rewrite rewrites one segment without its invalid bytes, and covers its lost offsets with empty
// placeholder batches (step 4 of salvage).
func (sv *salvager) rewrite(faults []logFault) error {
	l := sv.log
	q := sv.check
	s := faults[0].s
	last := faults[len(faults)-1]
	var aborted []format.AbortedTxn
	if s != nil {
		text, _ := vfs.ReadFile(l.disk.fs, l.name(s.base, format.TxnSuffix), math.MaxInt32)
		aborted, _ = format.ParseTxns(text) // if the transaction index is missing or corrupt, lost abort markers cannot be restored
	}

	// Copy the valid bytes, with placeholders for each fault between them. A fault at the end gets its placeholders in
	// new segments below.
	if s != nil && slices.ContainsFunc(faults, func(f logFault) bool { return f.size > 0 }) {
		err := rewriteSegment(l.disk.fs, l.dir, s.base, func(w io.Writer, src vfs.File) error {
			pos := int64(0)
			for _, f := range faults {
				if err := copyRange(w, src, pos, f.pos); err != nil || f.trailing {
					return err
				}
				if err := q.fill(w, f, aborted); err != nil {
					return err
				}
				pos = f.pos + f.size
			}
			size, err := src.Size()
			return cmp.Or(err, copyRange(w, src, pos, size))
		})
		if err != nil {
			return err
		}
	}

	if s != nil {
		// Adding a segment after s may put s below the recovery point, although its indexes may be half written.
		// Without an offset index, s is scanned even after another crash.
		if err := vfs.RemoveIfExists(l.disk.fs, l.name(s.base, format.IndexSuffix)); err != nil {
			return err
		}
		q.walk[s.base] = true
	}

	// Offsets in a segment are 32-bit distances from its base, so a wide hole needs several segments.
	for end := last.hole.To; last.trailing && last.hole.From < end; last.hole.From = last.hole.To {
		last.hole.To = min(end, last.hole.From+math.MaxInt32)
		fill := func(w io.Writer, _ vfs.File) error { return q.fill(w, last, aborted) }
		if err := rewriteSegment(l.disk.fs, l.dir, last.hole.From, fill); err != nil {
			return err
		}
		// A very wide hole would need thousands of segments. Cover only its two ends, and leave a gap between them
		// (offset_gap.go).
		if lastBase := end - math.MaxInt32; IsWideGap(last.hole.To, lastBase) {
			last.hole.To = lastBase
		}
	}
	return nil
}

// fill covers a range of lost offsets with empty placeholder batches, one for each leader epoch. If
// the transaction index lists an abort marker in that range, fill writes the marker again: without
// it, read_committed consumers would see the aborted records.
func (q *recoveryCheck) fill(w io.Writer, f logFault, aborted []format.AbortedTxn) error {
	for from := f.hole.From; from < f.hole.To; {
		to := f.hole.To
		epoch, known := scan.EpochAt(q.Epochs, from)
		if !known || (f.hole.Epoch != model.NoEpoch && epoch > f.hole.Epoch) {
			epoch = f.hole.Epoch
		}
		epoch = max(epoch, f.before) // recovery rejects a log whose epochs descend
		if i := slices.IndexFunc(q.Epochs, func(e format.EpochStart) bool { return e.Start > from }); i >= 0 && known {
			to = min(to, q.Epochs[i].Start)
		}

		// End the placeholder before the next lost abort marker, or write that marker if it is due here.
		i := slices.IndexFunc(aborted, func(t format.AbortedTxn) bool { return t.Last >= from })
		if i >= 0 && aborted[i].Last > from {
			to = min(to, aborted[i].Last)
		}
		b := Placeholder(from, to, epoch)
		if i >= 0 && aborted[i].Last == from {
			b = abortMarker(aborted[i].Producer, from, epoch)
			to = from + 1
		}

		if _, err := w.Write(b); err != nil {
			return err
		}
		from = to
		f.before = epoch
	}
	return nil
}

func abortMarker(id int64, at model.Offset, epoch model.Epoch) batch.Batch {
	b := batch.EndTxnMarker(model.Producer{ID: id}, false, 0, noTime)
	b.SetBaseOffset(at)
	b.SetLeaderEpoch(epoch)
	return b
}

// Placeholder returns a batch without records that spans the offsets in [from, to), like the empty batches that
// compaction leaves. Consumers skip it and followers replicate it.
func Placeholder(from, to model.Offset, epoch model.Epoch) batch.Batch {
	const (
		lengthAt     = 8
		magicAt      = 16
		crcAt        = 17
		lastDeltaAt  = 23
		timestampsAt = 27
		countAt      = 57
	)
	b := make(batch.Batch, batch.HeaderSize)
	b.SetBaseOffset(from)
	binary.BigEndian.PutUint32(b[lengthAt:], batch.HeaderSize-batch.LengthEnd)
	b.SetLeaderEpoch(epoch)
	b[magicAt] = 2
	binary.BigEndian.PutUint32(b[lastDeltaAt:], uint32(to-from-1))
	for i := timestampsAt; i < countAt; i++ { // no timestamps, producer or sequence
		b[i] = 0xff
	}
	binary.BigEndian.PutUint32(b[crcAt:], b.ComputeCRC())
	return b
}

// IsPlaceholder reports whether a batch only occupies offsets. A batch that compaction or an erasure has emptied does
// not count, because it keeps its producer or its timestamp.
func IsPlaceholder(b batch.Batch) bool {
	return b.Count() == 0 && b.Producer().ID < 0 && b.MaxTimestamp() == noTime
}

// rewriteSegment replaces or creates the segment at base, atomically and durably. src is its old
// file, nil if there is none. The segment loses its indexes first, so that the next attempt
// to open the log rebuilds them.
func rewriteSegment(fsys vfs.FS, dir string, base model.Offset, write func(w io.Writer, src vfs.File) error) error {
	name := format.SegmentPath(dir, base, format.LogSuffix)
	src, err := fsys.Open(name)
	if err == nil {
		defer src.Close()
	} else {
		src = nil
		if !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	index := format.SegmentPath(dir, base, format.IndexSuffix)
	if err := errors.Join(vfs.RemoveIfExists(fsys, index), fsys.SyncDir(dir)); err != nil {
		return err
	}
	return replaceFile(fsys, name, func(w io.Writer) error { return write(w, src) })
}

// replaceFile atomically and durably replaces a file's content with the output of write.
func replaceFile(fsys vfs.FS, name string, write func(io.Writer) error) error {
	f, err := fsys.OpenFile(name+format.TmpSuffix, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		return err
	}
	w := bufio.NewWriterSize(io.NewOffsetWriter(f, 0), 64<<10)
	if err = write(w); err == nil {
		err = w.Flush()
	}
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = fsys.Rename(name+format.TmpSuffix, name)
	}
	if err != nil {
		return errors.Join(err, vfs.RemoveIfExists(fsys, name+format.TmpSuffix))
	}
	return fsys.SyncDir(filepath.Dir(name))
}

func copyRange(w io.Writer, src io.ReaderAt, from, to int64) error {
	_, err := io.CopyN(w, io.NewSectionReader(src, from, to-from), to-from)
	return err
}
