package storage

import (
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

// A disk counts as having writers for writersWindow after each sync. The commits of a consumer, which come every few
// seconds, thus slow its own reads little.
const writersWindow = 500 * time.Millisecond

// noteWriter notes that a sync has just ended.
func (s *Syncer) noteWriter() { s.lastSync.Store(time.Now().UnixNano()) }

func (s *Syncer) hasWriters() bool {
	return time.Since(time.Unix(0, s.lastSync.Load())).Abs() < writersWindow
}

// competes reports whether a read from an offset may have to use the disk, and so delay the syncs of writers.
func (l *Log) competes(from model.Offset) bool { return l.Cold(from) && l.disk.hasWriters() }
