package storage

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync/atomic"

	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Repair is the part of a log that deals with corruption. Say that a fetch or the background scrub (scrub.go) finds a
// wrong CRC in the batch with the offsets 100 to 109:
//
//  1. The operation calls suspect, which records the segment and notifies the broker. It repairs nothing itself.
//  2. The broker calls Recover (repair_reopen.go), which removes the batch and records its offsets as a hole, a range
//     of lost offsets.
//  3. The broker restores the records from another replica, either in place (repair_patch.go) or by truncating the log
//     and fetching the rest again (Refill). If no replica has them, an operator can give them up (AcceptLoss,
//     lost_accepted.go).
//
// The exported methods are safe for concurrent use, because they change the log only through its append queue. A Log
// that replaces another Log has a new Repair.
type Repair struct {
	log *Log

	// findings is nil unless corruption was found since the log was opened. Any goroutine may add a finding by
	// atomically replacing the value, so there is no lock.
	findings atomic.Pointer[findings]

	// skips lists the losses that were accepted, here or on a leader. Only the log's writer changes it.
	skips atomic.Pointer[[]Skip]

	// refills counts the calls of Refill. A copy to another log directory starts over when it changes (future.go).
	refills atomic.Uint32

	hasSetAside bool // the log may have records that are set aside (setaside.go); guarded by Log.mu
	needsRetry  bool // Recover closed the log but did not finish, and must be retried; owned by the log's writer
	quarantined bool // the log had a quarantine directory when it was opened
}

// Repair returns the part of the log that deals with corruption.
func (l *Log) Repair() *Repair { return &l.repair }

// load reads the accepted losses and the lost offsets of a log that is being opened. names lists the log's files, and
// known has the accepted losses of the Log that it replaces, if any. unknown is true if the list of lost offsets is
// corrupt.
func (r *Repair) load(names map[string]bool, known []Skip) (unknown bool, err error) {
	if err := r.loadSkips(names, known); err != nil {
		return false, err
	}
	r.quarantined = names[format.QuarantineDir]
	r.hasSetAside = names[format.SetAsideDir]
	if !names[format.LostName] {
		return false, nil
	}
	return r.log.loss.open(r.log.disk, r.log.dir)
}

// CorruptionNotify is an optional extension of Notify. It is notified when corruption is found in
// the log, after which the owner must call Repair.Recover.
type CorruptionNotify interface {
	// Corrupt reports that corruption was found in the log. It must not block.
	Corrupt(l *Log)
}

// findings lists the parts of an open log that Recover must verify. It is immutable.
type findings struct {
	segments []model.Offset // by base offset
	all      bool           // verify all segments, and do not trust the in-memory state
	epochs   bool           // rebuild the leader epoch checkpoint
}

// adding returns a copy of x, which may be nil, with corruption in segment s added. If s is nil, the segment is
// unknown, so all segments must be verified.
func (x *findings) adding(s *segment, cause error) *findings {
	next := *cmp.Or(x, &findings{})
	next.all = next.all || s == nil
	next.epochs = next.epochs || errors.Is(cause, errEpochs)
	if s != nil && !slices.Contains(next.segments, s.base) {
		next.segments = append(slices.Clone(next.segments), s.base)
	}
	return &next
}

// Suspect reports whether corruption was found in the log since it was opened.
func (r *Repair) Suspect() bool { return r.findings.Load() != nil }

// suspect records corruption in segment s, or in an unknown segment if s is nil. It returns the
// error that the calling operation should return.
func (r *Repair) suspect(s *segment, cause error) error {
	l := r.log
	if !l.alive.Load() {
		return ErrClosed
	}
	old := r.findings.Load()
	for !r.findings.CompareAndSwap(old, old.adding(s, cause)) {
		old = r.findings.Load()
	}
	// Log only the first finding, because every fetch of the batch reports it again until the repair.
	if old == nil {
		l.disk.log.Error("corruption detected in an open log", "log", l.dir, "error", cause)
	}
	if n, ok := l.notify.(CorruptionNotify); ok {
		n.Corrupt(l)
	}
	return fmt.Errorf("%w: %s: %v", ErrCorrupt, l.dir, cause) //nolint:errorlint // a missing file must not pass for a removed segment
}

// suspected returns the findings so far, which are zero if there are none.
func (r *Repair) suspected() findings { return *cmp.Or(r.findings.Load(), &findings{}) }

// Quarantine returns the path of the directory that holds the corrupt bytes found in this log and
// the reports about them, or "" if there are none.
func (r *Repair) Quarantine() string {
	if !r.quarantined {
		return ""
	}
	dir := filepath.Join(r.log.dir, format.QuarantineDir)
	if names, err := vfs.Names(r.log.disk.fs, dir); errors.Is(err, fs.ErrNotExist) || (err == nil && len(names) == 0) {
		return ""
	}
	return dir
}

// OldestPart returns the part of a hole that belongs to its first leader epoch. A lagging replica may be able to supply
// that part although it lacks the later epochs. ok is false unless the hole is known to span several epochs.
func (r *Repair) OldestPart(h Hole) (part Hole, ok bool) {
	l := r.log
	// Only the leader epoch checkpoint knows the epochs within a hole. It is out of date if it lacks the hole's last
	// epoch.
	if last, known := l.EpochOf(h.To - 1); !known || last != h.Epoch {
		return Hole{}, false
	}
	first, known := l.EpochOf(max(h.From, l.StartOffset()))
	if !known || first >= h.Epoch {
		return Hole{}, false
	}
	_, end := l.EpochEnd(first)
	return Hole{From: h.From, To: end, Epoch: first}, true
}

// changeLoss applies the function change to the log's record of lost offsets and saves the result.
// change runs on the log's writer.
func (r *Repair) changeLoss(change func(Loss) (Loss, error)) error {
	l := r.log
	return l.doHere(func() error {
		if err := l.usable(); err != nil {
			return err
		}
		old := cmp.Or(l.loss.Load(), &Loss{})
		x, err := change(*old)
		unchanged := x.Refill == old.Refill && slices.Equal(x.Holes, old.Holes)
		if err != nil || unchanged {
			return err
		}
		if err := l.loss.save(l.disk.fs, l.dir, x); err != nil {
			return l.writeError(err)
		}
		return l.lowerExtent()
	})
}

// AcceptLoss permanently gives up on all lost records: from now on, readers skip their offsets. A
// log that is being refetched from the leader (Refill) must be recovered first, which records the
// offsets that it still lacks as lost.
func (r *Repair) AcceptLoss() error {
	return r.changeLoss(func(x Loss) (Loss, error) {
		if x.Refill > r.log.EndOffset() {
			return x, fmt.Errorf("%w: %s is being refilled up to offset %d", ErrCorrupt, r.log.dir, x.Refill)
		}
		return Loss{}, nil
	})
}

// Refill truncates a follower's log at the offset from, so that it can fetch the rest again from the leader of epoch e.
// from must not be above the first lost offset. The log counts as incomplete until Refilled marks it complete.
func (r *Repair) Refill(e model.Epoch, from, leaderEnd model.Offset) error {
	return r.refill(e, leaderEnd, func() error { return r.log.truncateTo(from) })
}

// RefillWhole is like Refill, but restarts the log at the leader's start offset. It thus also discards what a
// truncation keeps: the log's own start offset, the deleted batches below it, and the producer state that they have
// left.
func (r *Repair) RefillWhole(e model.Epoch, leaderStart, leaderEnd model.Offset) error {
	return r.refill(e, leaderEnd, func() error { return r.log.truncateAll(leaderStart) })
}

func (r *Repair) refill(e model.Epoch, leaderEnd model.Offset, truncate func() error) error {
	l := r.log
	return r.changeLoss(func(x Loss) (Loss, error) {
		if e < l.term {
			return x, ErrFenced
		}
		x.Refill = max(x.Refill, l.EndOffset(), leaderEnd) // after a crash, the log may have been longer than recorded
		// The target is saved before the truncation, or a crash in between would leave a short log that
		// counts as complete.
		if err := l.loss.save(l.disk.fs, l.dir, x); err != nil {
			return x, l.writeError(err)
		}
		defer r.refills.Add(1)
		cause := destructive.CopiedAgain.Because("the log is incomplete, or differs from the leader's")
		return Loss{Refill: x.Refill}, l.recordTruncation(cause, truncate)
	})
}

// Refilled marks a log that is being refetched as complete if it is flushed up to Loss.Refill, or
// up to the leader's log end offset if that is lower.
func (r *Repair) Refilled(leaderEnd model.Offset) error {
	return r.changeLoss(func(x Loss) (Loss, error) {
		if len(x.Holes) == 0 && r.log.FlushedOffset() >= min(x.Refill, leaderEnd) {
			x.Refill = 0
		}
		return x, nil
	})
}
