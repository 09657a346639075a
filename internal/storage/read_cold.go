package storage

import (
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

// A consumer that reads a topic from its beginning fills the disk's queue with reads, and every sync, for which a
// producer is waiting, queues up behind them. This file detects when that can happen: the records are old enough that
// they may have left the page cache (Log.Cold), and the disk has recently synced a write. Log.Read marks such a chunk
// (Chunk.Competes), and the broker pauses while it sends the chunk to a consumer. Without writers, the consumer reads
// at full speed.

// writersWindow is how long after each sync a disk counts as having writers. It is short because a consumer's offset
// commits cause syncs too. They come only every few seconds, so they do little to slow down that consumer's own reads.
const writersWindow = 500 * time.Millisecond

// noteWriter notes that a sync has just ended.
func (s *Syncer) noteWriter() { s.lastSync.Store(time.Now().UnixNano()) }

func (s *Syncer) hasWriters() bool {
	return time.Since(time.Unix(0, s.lastSync.Load())).Abs() < writersWindow
}

// competes reports whether a read from an offset may have to use the disk, and so delay the syncs of writers.
func (l *Log) competes(from model.Offset) bool { return l.Cold(from) && l.disk.hasWriters() }
