package storage

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/iolock"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file lets a broker show after a crash that it has lost no acknowledged record. An incarnation is one run of a
// broker process.
//
// Apache Kafka assumes that a killed broker has lost acknowledged records, as it may have after a
// power failure, and makes it ineligible to lead (KIP-966). If all replicas were killed, none is
// eligible, and the last leader's log determines what survives. In Ottla, a kill loses no acknowledged
// data and a power failure loses no synced data. The log directory therefore stores this file in
// addition to .kafka_cleanshutdown:
//
//	.ottla_life  {"version":0,"brokerEpoch":14,"boot":"…","synced":true}
//
// It holds the epoch of the broker that last used the directory and the operating system's boot ID.
// synced means that every record in every log was on disk before it was acknowledged. The file is
// updated before the first acknowledgment that depends on it.

// incarnation is the content of .ottla_life. It describes the broker process that last used a log directory.
type incarnation struct {
	Version     int               `json:"version"`
	BrokerEpoch model.BrokerEpoch `json:"brokerEpoch"`
	Boot        string            `json:"boot"`
	Synced      bool              `json:"synced"`

	// Extents means that this broker kept .ottla_durable up to date.
	Extents bool `json:"extents,omitempty"`

	// Journal means that every record was on disk before it was acknowledged, but possibly only in the write-ahead
	// journal. Synced is then false, because it promises that the segments are complete without a replay of the journal
	// (invariant J4 in journal.go).
	Journal bool `json:"journal,omitempty"`
}

// incarnationState is a Syncer's record of the current broker incarnation.
type incarnationState struct {
	incarnationMu iolock.Mutex
	current       *incarnation // as written to disk; nil before LogDir.Start
	acksUnsynced  bool         // a log that does not sync every record has been opened
	journaling    bool         // the journal is in use
}

// readIncarnation returns the incarnation that last used a log directory, or nil if the file is
// missing or invalid.
func readIncarnation(fsys vfs.FS, path string) (*incarnation, error) {
	text, err := vfs.ReadFile(fsys, filepath.Join(path, format.IncarnationName), format.MaxMeta)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	l := &incarnation{BrokerEpoch: -1}
	if json.Unmarshal(text, l) != nil || l.Version != 0 || l.BrokerEpoch < 0 {
		return nil, nil // torn write: treat the incarnation as unknown
	}
	return l, nil
}

// writeIncarnation writes .ottla_life. The caller holds incarnationMu.
func (s *Syncer) writeIncarnation() error {
	s.current.Synced = !s.acksUnsynced && !s.journaling
	s.current.Journal = !s.acksUnsynced && s.journaling
	return writeIncarnation(s.fs, s.path, s.current)
}

// noteJournal records whether the journal is in use.
func (s *Syncer) noteJournal(inUse bool) error {
	s.incarnationMu.Lock()
	defer s.incarnationMu.Unlock()
	s.journaling = inUse
	// Either Start has yet to write the file, or both of its flags are false regardless of the journal.
	if s.current == nil || s.acksUnsynced {
		return nil
	}
	return s.writeIncarnation()
}

func writeIncarnation(fsys vfs.FS, path string, l *incarnation) error {
	text, err := json.Marshal(l)
	if err != nil {
		return err
	}
	return vfs.WriteFileSync(fsys, filepath.Join(path, format.IncarnationName), text, 0o644)
}

// Start durably records that the broker with this epoch is using the log directory. If it is not
// called or fails, the next incarnation can claim complete data only after a clean shutdown.
func (f *LogDir) Start(epoch model.BrokerEpoch) error {
	s := f.disk
	s.incarnationMu.Lock()
	defer s.incarnationMu.Unlock()
	s.current = &incarnation{BrokerEpoch: epoch, Boot: f.boot, Extents: true}
	if err := s.writeIncarnation(); err != nil {
		return fmt.Errorf("log directory %s: %w", s.path, err)
	}
	return nil
}

// noteFlushPolicy must be called before a log's configuration takes effect. The first log that does
// not sync every record clears the synced flag, because acknowledged records may then exist only in
// the page cache.
func (s *Syncer) noteFlushPolicy(c LogConfig) {
	if c.withDefaults().FlushMessages == 1 {
		return
	}
	s.incarnationMu.Lock()
	was := s.acksUnsynced
	s.acksUnsynced = true
	var err error
	if !was && s.current != nil {
		// The file must not keep claiming that all records are synced. If it cannot be rewritten, remove it, which
		// works even on a full disk.
		if err = s.writeIncarnation(); err != nil {
			err = errors.Join(vfs.RemoveIfExists(s.fs, filepath.Join(s.path, format.IncarnationName)),
				s.fs.SyncDir(s.path))
		}
	}
	s.incarnationMu.Unlock()
	if err != nil {
		_ = s.fail(err)
	}
}

// Complete reports whether the log directory still has every record acknowledged by the previous
// broker incarnation, which either shut down cleanly or lost nothing. epoch is that incarnation's
// broker epoch, or -1 if unknown. Corruption of individual logs is not considered: see Log.Loss.
func (f *LogDir) Complete() (whole bool, epoch model.BrokerEpoch) {
	if f.clean {
		return true, f.epoch
	}
	l := f.last
	// The records have survived if they were all synced, or if the machine has kept its page cache. Neither is certain
	// if the disk has failed, or if a corrupt .ottla_durable leaves missing segments undetected.
	if l == nil || f.unreadable || f.disk.Suspect() || !l.Synced && (l.Boot == "" || l.Boot != f.boot) {
		return false, -1
	}
	return true, l.BrokerEpoch
}

// CloseUnused is Close for a run in which no broker has registered. The directory keeps the epoch of the previous
// incarnation, with which the next registration shows that its replicas are still eligible to lead.
func (f *LogDir) CloseUnused() error {
	_, epoch := f.Complete()
	return f.Close(epoch)
}
