package storage

import (
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/scan"
)

// Invalid bytes after offset 900 can mean two things. If the log was never synced beyond 900, they are a write that a
// crash interrupted (a torn tail), and are truncated. If it is known to have reached 1000, acknowledged records are
// lost, and the log must be salvaged: its intact batches are kept and the loss is recorded (salvage.go).
//
// The segment alone cannot tell the two apart. This file gathers the evidence from the checkpoints, from the offsets
// and sizes in .ottla_durable, and from the marker files of the write-ahead journal. recovery_table.go then decides.
// Opening a corrupt log takes several attempts, and the recoveryCheck carries the findings from each attempt to the
// next.

// errSalvage aborts an attempt to open a partition's log whose corruption is more than a torn tail.
// No segment has been truncated or removed.
var errSalvage = errors.New("corrupt or missing segment")

// errEpochs means that the leader epoch checkpoint contradicts the log.
var errEpochs = errors.New("leader epoch checkpoint does not match the log")

// recoveryCheck holds the expected state of a log before recovery reads it, and the findings of
// earlier attempts to open it. It is the source of the evidence for recovery_table.go.
type recoveryCheck struct {
	scan.Evidence

	partition bool   // the log belongs to a partition, so its intact batches after corruption are salvaged instead of truncated
	recorded  extent // the log's entry in .ottla_durable; zero if there is none
	sameBoot  bool   // no reboot, so writes cannot have been reordered or torn inside a batch

	walk    map[model.Offset]bool // the segments to verify, by base offset
	all     bool                  // verify every segment
	rebuild bool                  // ignore the leader epoch checkpoint

	refill   model.Offset // the log was being refetched from the leader up to this offset
	cleaned  model.Offset // the log was compacted below this offset
	epochsTo model.Offset // the leader epoch checkpoint must cover the offsets below epochsTo
	skips    []Skip       // during the repair of an open log: its accepted losses (lost_accepted.go)

	// The following fields are set by each attempt to open the log.
	unsyncedFrom model.Offset // segments with at least this base offset may have been torn by a crash
	gapsUpTo     model.Offset // offset gaps are expected before segments with at most this base offset
	shrunk       bool         // the inactive segments are smaller than .ottla_durable records
	gaps         []format.Gap // positions at which the journal's replay wrote after missing bytes
	marked       model.Offset // the segments were synced up to this offset (invariant J6); 0 if unknown

	// salvagedEnd is the end of the last recorded range of lost offsets. It is set only while the journal's marker
	// files exist. If the end of a log is unknown, salvage records a lost range after the last batch, and a crash
	// during salvage may have left that record as the only sign of it.
	salvagedEnd model.Offset
}

func newRecoveryCheck(o *LogOptions) *recoveryCheck {
	q := &recoveryCheck{
		partition: o.partition,
		sameBoot:  o.sameBoot,
		cleaned:   o.Cleaned,
		refill:    o.recorded.refill,
		walk:      make(map[model.Offset]bool),
	}
	q.Evidence = scan.Evidence{
		Exact:      o.Clean,
		Epoch:      model.NoEpoch,
		EpochLimit: o.EpochLimit,
		Dense:      !o.Config.Compact && o.Cleaned == 0,
	}
	switch e := o.recorded; {
	case e.written > 0:
		q.recorded = e
		q.Durable = e.written
		q.Epoch = e.writtenEpoch
		q.epochsTo = e.synced
		o.Start = e.start // unlike Kafka's log start offset checkpoint, .ottla_durable has a checksum
	case o.partition && o.Clean: // a clean shutdown checkpoints the end offset as the recovery point
		q.Durable = o.RecoveryPoint
	}
	if q.Durable <= o.Start { // all the recorded offsets have been deleted, so none can be missing
		q.Durable = 0
		q.Epoch = model.NoEpoch
	}
	return q
}

// walks reports whether a segment is to be verified.
func (q *recoveryCheck) walks(s *segment) bool {
	return q.all || s.base >= q.unsyncedFrom || q.walk[s.base]
}

// compare checks the log's segments and leader epochs against its entry in .ottla_durable.
func (q *recoveryCheck) compare(l *Log) error {
	q.Epochs = slices.Clone(l.epochs)
	if x := l.loss.Load(); x != nil {
		q.refill = max(q.refill, x.Refill)
		if (len(q.gaps) > 0 || q.marked > 0) && len(x.Holes) > 0 {
			q.salvagedEnd = x.Holes[len(x.Holes)-1].To
		}
	}

	// Only the total size is recorded, so a difference can be in any segment.
	if e := q.recorded; e.written > 0 && e.bytes >= 0 {
		if n := l.bytesWithin(e.start, e.sealed); n != e.bytes {
			q.shrunk = n < e.bytes
			q.all = true
		}
	}
	return decide(q.atLogStart(l)).interruption()
}

// interruption returns the error that ends an attempt to open the log, if the action needs another attempt.
func (v decision) interruption() error {
	switch v.action {
	case salvageHole, quarantineSegment:
		return fmt.Errorf("%w: %s", errSalvage, v.rule)
	case rebuildEpochs:
		return errEpochs
	default:
		return nil
	}
}

// baseEvidence returns the evidence that is the same for every place in the i-th segment.
func (q *recoveryCheck) baseEvidence(l *Log, i int) evidence {
	return evidence{
		start:       q.recorded.start,
		durable:     q.Durable,
		marked:      q.marked,
		reported:    max(q.refill, q.salvagedEnd),
		gapsUpTo:    q.gapsUpTo,
		shrunk:      q.shrunk,
		partition:   q.partition,
		compacted:   l.cfg.Compact,
		syncsOnRoll: l.cfg.FlushMessages == 1,
		settled:     l.segments[i].base < q.unsyncedFrom,
		exact:       q.Exact,
		sameBoot:    q.sameBoot,
	}
}

// atLogStart returns the evidence from comparing the log's files with its entry in .ottla_durable.
func (q *recoveryCheck) atLogStart(l *Log) evidence {
	e := q.baseEvidence(l, 0)
	e.at = logStart
	e.next = l.segments[0].base
	e.end = e.next
	r := q.recorded
	if r.written == 0 { // there is no entry
		return e
	}
	e.end = r.start
	// .ottla_durable has the leader epoch of the last synced record, which tests the epoch checkpoint.
	noted, known := scan.EpochAt(q.Epochs, r.synced-1)
	recordsEpoch := r.synced > r.start && r.syncedEpoch != model.NoEpoch
	e.epochsDiffer = !q.rebuild && recordsEpoch && noted != r.syncedEpoch && (known || len(q.Epochs) == 0)
	return e
}

// atSegmentStart returns the evidence about the start of the i-th segment. The batches before it end at end.
func (q *recoveryCheck) atSegmentStart(l *Log, i int, end model.Offset) evidence {
	e := q.baseEvidence(l, i)
	e.at = segmentStart
	e.end = end
	e.next = l.segments[i].base
	return e
}

// atRange returns the evidence about a damaged range of the i-th segment, or about its intactEnd.
func (q *recoveryCheck) atRange(l *Log, i int, r scan.Range) (e evidence, err error) {
	e = q.baseEvidence(l, i)
	e.end = r.From
	e.bridged = q.reachesGap(l.segments[i], r)
	if r.Damage != nil {
		e.invalid = true
		e.wholeLast = r.Damage.WholeLast
	}
	switch {
	case r.To != model.NoOffset:
		e.at = midSegment
		e.next = r.To
	case l.limit(i) == noLimit:
		e.at = logEnd
	default:
		e.at = segmentEnd
		e.next = l.limit(i)
	}

	// The remaining evidence costs reads, and matters only for a gap between two segments of a partition.
	if !e.gap() || !e.partition {
		return e, nil
	}
	e.skipped = l.hasWideGapAfter(i, e.end)
	if !e.settled {
		e.intactLater, err = q.validLater(l, i)
	}
	return e, err
}

// intactEnd returns the empty range that stands for the end of a segment without trailing invalid bytes. end is the
// offset after the segment's last batch.
func intactEnd(end model.Offset) scan.Range { return scan.Range{From: end, To: model.NoOffset} }

// nextRange returns the scanner's next range, or its intactEnd if it has read the whole file.
func nextRange(s *scan.Scanner) (scan.Range, error) {
	for r, err := range s.Ranges() {
		return r, err
	}
	end := intactEnd(s.End())
	end.Pos = s.Pos()
	return end, nil
}

// actionFor returns the action for a range of the i-th segment, or an error if the log needs to be salvaged.
func (q *recoveryCheck) actionFor(l *Log, i int, r scan.Range) (action, error) {
	e, err := q.atRange(l, i, r)
	if err != nil {
		return accept, err
	}
	v := decide(e)
	return v.action, v.interruption()
}

// epochCheck returns a checker that compares the leader epochs of one segment's batches with the
// leader epoch checkpoint.
func (q *recoveryCheck) epochCheck() epochCheck {
	if q.rebuild || len(q.Epochs) == 0 {
		return epochCheck{}
	}
	return epochCheck{epochs: q.Epochs, from: max(q.recorded.start, q.Epochs[0].Start), to: q.epochsTo}
}

// limit returns the exclusive upper bound of the offsets in the i-th segment.
func (l *Log) limit(i int) model.Offset {
	if i+1 < len(l.segments) {
		return l.segments[i+1].base
	}
	return noLimit
}

// validLater reports whether a segment after the i-th has a valid batch.
func (q *recoveryCheck) validLater(l *Log, i int) (bool, error) {
	for i++; i < len(l.segments); i++ {
		s := l.segments[i]
		h, err := l.acquire(&s.file, s.base, format.LogSuffix, 0)
		if err != nil {
			return false, err
		}
		found, err := q.verifier(l, i, h, s.size).Skip()
		h.unpin()
		if found || err != nil {
			return found, err
		}
	}
	return false, nil
}

// maxAttempts limits the attempts to open a partition's log. Each attempt may find a different kind
// of corruption.
const maxAttempts = 6

// prepareRetry prepares the next attempt to open a partition's log after l has failed with err. It
// returns an error if another attempt cannot succeed.
func (q *recoveryCheck) prepareRetry(l *Log, err error) error {
	switch {
	case errors.Is(err, errSalvage):
		return salvage(l, q)
	case errors.Is(err, errEpochs) && !q.rebuild:
		if l.Size() > 0 {
			l.disk.corruptions.Inc()
			l.disk.log.Error("corrupt leader epoch checkpoint; rebuilding it from the log", "log", l.dir)
		}
		q.rebuild = true
	case corruptOrMissing(err) && !q.all && len(l.segments) > 0:
		l.disk.log.Warn("corrupt segment or index; verifying the whole log", "log", l.dir, "error", err)
		q.all = true
	default:
		return err
	}
	return nil
}
