package storage

import (
	"encoding/json"
	"path/filepath"
	"time"

	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A log directory finds out by trials which writes are faster through its write-ahead journal: when the disk is
// saturated, it tries another size limit for a few seconds (journal_limit.go). A node that restarts has a backlog to
// replicate, which saturates a cloud volume at once, so repeating the trials would slow the node down just as it
// catches up. This file therefore saves their result in .ottla_tuning. The saved result is only a hint: if it is
// missing or invalid, the trials are repeated.

// storedTuning is the JSON of .ottla_tuning; see docs/formats/ottla.md.
type storedTuning struct {
	Version      int   `json:"version"`
	Limit        int64 `json:"limit"`
	UsualRate    int64 `json:"usualRate"`
	PauseSeconds int32 `json:"pauseSeconds"`
}

const tuningVersion = 1

// readTuning returns the trial results of an earlier process, or the zero value if the file is missing or invalid.
func (s *Syncer) readTuning() learned {
	var stored storedTuning
	text, err := vfs.ReadFile(s.fs, filepath.Join(s.path, format.TuningFile), format.MaxMeta)
	if err != nil || json.Unmarshal(text, &stored) != nil || stored.Version != tuningVersion {
		return learned{}
	}
	pause := time.Duration(stored.PauseSeconds) * time.Second
	knownLimit := stored.Limit == lowLimit || stored.Limit == usualLimit || stored.Limit == highLimit
	if !knownLimit || pause < firstPause || pause > longestPause {
		return learned{}
	}
	return learned{winner: stored.Limit, usualRate: float64(stored.UsualRate), pause: pause}
}

// writeTuning replaces .ottla_tuning. A failure is only logged, because no record depends on the file.
func (s *Syncer) writeTuning(l learned) {
	text, err := json.Marshal(storedTuning{
		Version:      tuningVersion,
		Limit:        l.winner,
		UsualRate:    int64(l.usualRate),
		PauseSeconds: int32(l.pause / time.Second),
	})
	if err == nil {
		err = vfs.WriteFileSync(s.fs, filepath.Join(s.path, format.TuningFile), text, 0o644)
	}
	if err != nil {
		s.log.Debug("cannot save the journal's write limit", "log_dir", s.path, "error", err)
	}
}
