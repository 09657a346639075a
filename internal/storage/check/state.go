package check

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"sort"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/producer"
)

// This file checks the leader epoch checkpoint and the producer snapshots of a log, for `ottla log check`. Both are
// derived from the batches, so the checker derives them again while log.go reads the log, and compares. If a snapshot
// has a producer at sequence 7 while its last batch ends at 9, a node that loaded the snapshot would reject the
// producer's next batch.
//
// The replayed producer state is right only if every batch is still there. After compaction, a gap or a corrupt batch,
// a snapshot may rightly know more than the log, so only its format and checksum are checked.

// epochWalk verifies leader-epoch-checkpoint against the leader epochs of the batches.
type epochWalk struct {
	path     string
	have     []format.EpochStart
	loaded   bool
	reported map[[2]model.Epoch]bool // pairs of checkpoint epoch and batch epoch, so that each mismatch is reported once
}

func (e *epochWalk) open(w *logWalk) {
	e.path = w.path(format.EpochName)
	e.reported = make(map[[2]model.Epoch]bool)
	list, err := format.InspectEpochs(w.fs, e.path)
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return
		}
		w.fault(e.path, repairEpochs, err)
		return
	}
	e.have = list
	e.loaded = true
}

// batch checks that the checkpoint has the batch's leader epoch at the batch's offset.
func (e *epochWalk) batch(w *logWalk, b *format.BatchAt) {
	h := b.Header
	at := max(h.BaseOffset(), w.task.options.Start)
	// The checkpoint does not cover offsets below the log start offset. An unreadable checkpoint was reported by open.
	if h.LeaderEpoch() < 0 || at > h.LastOffset() || !e.loaded && w.names[format.EpochName] {
		return
	}
	have := model.NoEpoch
	n := sort.Search(len(e.have), func(i int) bool { return e.have[i].Start > at })
	ok := n > 0
	if ok {
		have = e.have[n-1].Epoch
	}
	if have == h.LeaderEpoch() || e.reported[[2]model.Epoch{have, h.LeaderEpoch()}] {
		return
	}
	e.reported[[2]model.Epoch{have, h.LeaderEpoch()}] = true
	says := fmt.Sprintf("epoch %[2]d for offset %[1]d", at, have)
	if !ok {
		says = fmt.Sprintf("no epoch for offset %d", at)
	}
	w.add(
		Corrupt,
		e.path,
		format.Corruptf(-1, at,
			"replicas may compute the wrong divergence point, and keep or truncate the wrong records",
			"the checkpoint has %s, but the batch has epoch %d", says, h.LeaderEpoch()),
		repairEpochs,
	)
}

// close reports the epochs that start beyond the end of the log.
func (e *epochWalk) close(w *logWalk) {
	for _, x := range e.have {
		if x.Start > max(w.next, w.task.options.Start) {
			w.add(
				Corrupt,
				e.path,
				format.Corruptf(-1, x.Start, "startup drops the epoch",
					"epoch %d starts at offset %d, but the log ends at %d", x.Epoch, x.Start, w.next),
				repairEpochs,
			)
		}
	}
}

// stateWalk replays the producer state batch by batch, and verifies producer snapshots and
// transaction indexes against it.
type stateWalk struct {
	off  bool         // the log has no producer state
	from model.Offset // base offset of the first segment; earlier state is known only from a snapshot
	ps   producer.State
	txns *txnTable // transaction index of the current segment

	// begun maps each producer ID to the first batch of its open transaction in the log. A
	// transaction restored from a snapshot may have started before the first segment.
	begun map[int64]model.Offset

	snapshots []model.Offset // offsets of the snapshots not yet verified, ascending
	broken    bool           // a batch is missing or unreadable, so the state is no longer reliable
}

func (s *stateWalk) open(w *logWalk) {
	if s.off = w.task.options.NoProducers; s.off {
		return
	}
	s.from = w.first
	s.begun = make(map[int64]model.Offset)
	s.snapshots = format.SnapshotsIn(maps.Keys(w.names))
	// The newest snapshot at or below the first segment's base offset provides the initial state.
	n := 0
	for n < len(s.snapshots) && s.snapshots[n] <= w.first {
		n++
	}
	for i, at := range s.snapshots[:n] {
		list, ok := s.read(w, at)
		if i == n-1 && ok {
			s.ps.Restore(list)
		}
	}
	s.snapshots = s.snapshots[n:]
}

// read reads a producer snapshot and reports any corruption of the file itself.
func (s *stateWalk) read(w *logWalk, at model.Offset) (list []format.ProducerEntry, ok bool) {
	name := w.path(format.SegmentName(at, format.SnapshotSuffix))
	for e, err := range format.InspectProducers(w.fs, name) {
		if err != nil {
			w.fault(name, repairSnapshot, err)
			return nil, false
		}
		list = append(list, e)
	}
	return list, true
}

// lost records that a batch is missing or unreadable, which makes the replayed producer state unreliable.
func (s *stateWalk) lost() { s.broken = true }

// sure reports whether the replayed state reflects every batch that was ever written.
func (s *stateWalk) sure(w *logWalk) bool {
	return !s.broken && !w.task.options.Config.Compact && w.task.options.Cleaned == 0
}

// batch applies a batch to the replayed state, and checks an abort marker against the transaction index.
func (s *stateWalk) batch(w *logWalk, b batch.Batch) {
	if s.off {
		return
	}
	// A snapshot at offset N has the state before the batch at N, so compare before applying the batch.
	s.compare(w, b.BaseOffset())
	by := b.Producer()
	if by.ID < 0 {
		return
	}
	s.ps.Begin()
	if !b.Control() {
		if _, ok := s.begun[by.ID]; !ok && b.Transactional() {
			s.begun[by.ID] = b.BaseOffset()
		}
		s.ps.Apply(b)
		return
	}
	kind, epoch, ok := format.ParseMarker(w.k.Codecs, b)
	if !ok || kind > batch.Commit {
		return
	}
	here := s.wrote(by.ID)
	begun, ok := s.begun[by.ID]
	delete(s.begun, by.ID)
	if !ok {
		begun = b.BaseOffset()
	}
	t, ended := s.ps.ApplyMarker(b, epoch)
	if kind != batch.Abort {
		return
	}
	// If all records of the transaction were before the first segment, its index entry may have
	// been removed too.
	ended = ended && here
	x := s.ps.Aborted(by.ID, producer.CompletedTxn{First: t.First, Marker: b.BaseOffset()})
	s.txns.marker(w, w.end-int64(len(b)), x, begun, ended, s.sure(w))
}

// wrote reports whether the log has the producer's last batch.
func (s *stateWalk) wrote(id int64) bool {
	p, ok := s.ps.Entry(id)
	return ok && p.LastOffset >= s.from
}

// compare verifies the snapshots at or below an offset against the replayed state.
func (s *stateWalk) compare(w *logWalk, upto model.Offset) {
	for len(s.snapshots) > 0 && s.snapshots[0] <= upto {
		at := s.snapshots[0]
		s.snapshots = s.snapshots[1:]
		list, ok := s.read(w, at)
		if !ok || !s.sure(w) {
			continue
		}
		name := w.path(format.SegmentName(at, format.SnapshotSuffix))
		if what := s.differs(list); what != "" {
			w.add(
				Corrupt,
				name,
				format.Corruptf(-1, at,
					"if startup loads it, valid batches may be rejected or duplicates may be accepted", "%s", what),
				repairSnapshot,
			)
		}
	}
}

// differs describes the first difference between a snapshot and the replayed state, or returns ""
// if there is none. A snapshot may omit expired producers, and may include state from before the
// first segment.
func (s *stateWalk) differs(list []format.ProducerEntry) string {
	seen := make(map[int64]bool, len(list))
	for i, e := range list {
		id := e.Producer.ID
		if i+1 < len(list) && list[i+1].Producer.ID == id { // an earlier batch, in the snapshot of a tiered log
			continue
		}
		seen[id] = true
		p, ok := s.ps.Entry(id)
		if !ok {
			if max(e.LastOffset, e.TxnStart) >= s.from {
				return fmt.Sprintf(
					"the snapshot has a batch of producer %d ending at offset %d, which is not in the log",
					id, e.LastOffset)
			}
			continue
		}
		last := p.LastOffset
		seq := p.LastSequence
		switch {
		case e.Producer.Epoch != p.Producer.Epoch:
			return fmt.Sprintf("producer %d has epoch %d in the snapshot, but %d in the log",
				id, e.Producer.Epoch, p.Producer.Epoch)
		case (e.LastOffset != last || e.LastSequence != seq) && (e.LastOffset >= s.from || last >= s.from):
			return fmt.Sprintf(
				"producer %d is at offset %d, sequence %d in the snapshot, but at offset %d, sequence %d in the log",
				id, e.LastOffset, e.LastSequence, last, seq)
		case e.TxnStart != p.TxnStart && max(e.TxnStart, p.TxnStart) >= s.from:
			return fmt.Sprintf(
				"the open transaction of producer %d starts at offset %d in the snapshot, but at %d in the log (-1 means none)",
				id, e.TxnStart, p.TxnStart)
		case e.CoordinatorEpoch != p.CoordinatorEpoch && e.CoordinatorEpoch >= 0 && p.CoordinatorEpoch >= 0:
			return fmt.Sprintf("the snapshot has coordinator epoch %d for producer %d, but the log has %d",
				e.CoordinatorEpoch, id, p.CoordinatorEpoch)
		}
	}
	// A producer with an open transaction never expires, so the snapshot must have it.
	for _, p := range s.ps.Snapshot() {
		if !seen[p.Producer.ID] && p.TxnStart >= s.from {
			return fmt.Sprintf("the snapshot lacks the open transaction of producer %d that starts at offset %d",
				p.Producer.ID, p.TxnStart)
		}
	}
	return ""
}

func (s *stateWalk) close(w *logWalk) {
	if s.off {
		return
	}
	s.compare(w, w.next)
	for _, at := range s.snapshots {
		s.read(w, at) // beyond the log end offset, so the next startup removes it
	}
}
