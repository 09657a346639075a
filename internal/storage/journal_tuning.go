package storage

import (
	"encoding/json"
	"path/filepath"
	"time"

	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A node that restarts on a cloud volume has a backlog to copy, so it saturates the disk at once. Trials would slow it
// down just then. This file keeps the result of the trials (journal_limit.go) in .ottla_tuning. The file is only a
// hint: without it, the tuner repeats the trials.

// storedTuning is the JSON of .ottla_tuning; see docs/formats/ottla.md.
type storedTuning struct {
	Version      int   `json:"version"`
	Limit        int64 `json:"limit"`
	UsualRate    int64 `json:"usualRate"`
	PauseSeconds int32 `json:"pauseSeconds"`
}

const tuningVersion = 1

// readTuning returns what an earlier process has learned, or the zero value if the file is missing or invalid.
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
