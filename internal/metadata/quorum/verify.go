package quorum

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
)

// A running controller has the metadata in memory, and reads the metadata log and the snapshots only to serve other
// nodes. If a byte in them changes on disk, a new broker would fetch the same corrupt batch forever. The controller
// therefore verifies the data that it serves. When it finds corruption, it keeps a copy of the bytes (quarantine.go),
// writes a new snapshot from memory, and trims the log up to that snapshot, so that the broker's retry gets the
// snapshot.
//
// The end of this file has the counterpart for a broker, which checks its own copy at startup.

// verifyEvery is the minimum interval between verifications of a snapshot, because a reader opens
// it once per chunk.
const verifyEvery = 10 * time.Second

// verifyBatches verifies the batches that a read of the metadata log returned for the given offset.
func verifyBatches(data []byte, from model.Offset) error {
	first := true
	for b, err := range batch.All(data) {
		// A read may end inside a batch. The reader drops that part and requests the batch again. If the batch is
		// really cut off, it is then the first of its read, and Check rejects it.
		truncated := errors.Is(err, batch.ErrShort)
		if len(b) < batch.HeaderSize || (truncated && !first) {
			break
		}
		if err != nil && !truncated {
			return err
		}
		if err := b.Check(); err != nil {
			return err
		}
		// The checksum does not cover the base offset.
		if b.BaseOffset() > from || b.NextOffset() <= from {
			return fmt.Errorf("%w: offsets %d to %d where %d was expected",
				batch.ErrCorrupt, b.BaseOffset(), b.LastOffset(), from)
		}
		first = false
		from = b.NextOffset()
	}
	return nil
}

// verifySnapshot checks the newest snapshot before it is served.
func (m *MetadataLog) verifySnapshot(id SnapshotID) error {
	m.mu.Lock()
	due := m.corrupt != nil && id == m.snapshot && time.Since(m.verified) >= verifyEvery
	if due {
		m.verified = time.Now()
	}
	m.mu.Unlock()
	if !due {
		return nil
	}
	f, err := checkSnapshot(m.fs, snapshotName(m.dir, id), m.codecs)
	// A snapshot that was superseded during the check may have been deleted, and needs no replacement.
	if latest, _ := m.LatestSnapshot(); f == nil || err != nil || latest != id {
		return err
	}
	m.corrupt(corruptFile{snapshotKind, *f}, nil)
	return fmt.Errorf("%w: %w", ErrCorrupt, f.why)
}

// onCorrupt quarantines a file, or the bytes that were read from the metadata log, and requests a
// new snapshot. It may be called from any goroutine.
func (q *Quorum) onCorrupt(f corruptFile, data []byte) {
	q.inbox.post(func() {
		s := &q.core.snapshots
		if s.replace || s.running { // the reader will try again
			return
		}
		s.replace = true
		const action = "serving a new snapshot instead"
		box := newQuarantine(q.cfg.FS, q.dir, q.cfg.Now(), q.cfg.Log, q.cfg.Metrics)
		err := box.report(f, action)
		if err == nil && len(data) > 0 {
			err = box.keep(f.kind+"-read", bytes.NewReader(data))
		}
		if err != nil {
			q.cfg.Log.Error("cannot quarantine a corrupt metadata file", "error", err)
		}
	})
}

// repairCopy moves the corrupt part of a broker's copy of the metadata log to the quarantine
// directory, and truncates the log at that point. The broker fetches the rest from the controllers
// again.
func (r *Replica) repairCopy() error {
	s, err := scanMetaFiles(r.cfg.FS, r.dir, func(batch.Batch) error { return nil })
	// A torn end is normal after a crash, and opening the log truncates it.
	if err != nil || s.damage == nil || s.damage.torn {
		return err
	}
	if err := r.quarantine(corruptFile{metadataKind, *s.damage}); err != nil {
		return err
	}
	return truncateAt(r.cfg.FS, r.dir, s.damage)
}

func (r *Replica) quarantine(f corruptFile) error {
	r.cfg.Events.Record(metadataEvent(destructive.CopiedAgain, "the broker's copy is corrupt"))
	return newQuarantine(r.cfg.FS, r.dir, r.cfg.Now(), r.cfg.Log, r.cfg.Metrics).
		report(f, "fetching it again from the controllers")
}
