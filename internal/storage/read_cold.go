package storage

import (
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A consumer that reads a topic from its beginning fills the disk's queue with reads, and every sync, for which a
// producer is waiting, queues up behind them. This file detects when that can happen: the records are old enough that
// they may have left the page cache (Log.Cold), and the disk has recently synced a write. Log.Read marks such a chunk
// (Chunk.Competes), and the broker pauses while it sends the chunk to a consumer. Without writers, the consumer reads
// at full speed.
//
// Pauses alone do not keep the queue short, because the consumer never waits for the kernel's readahead. A fetch of
// 1 MB from each of 50 partitions can start 50 readaheads of 2.5 MB at once, which occupy a volume of 60 MB/s for two
// seconds. While the disk has producers, old records are therefore read without readahead (Chunk.Preloads). That
// state lasts much longer than the pauses, because readahead that has begun in a gap between two writes continues for
// as long as the consumer reads the segment.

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

// hasProducers reports whether producers wait for the log's syncs. A coordinator's log does not count, or a consumer's
// own offset commits would cost it the readahead. It runs on the writer.
func (l *Log) hasProducers() bool {
	return l.cfg.FlushMessages == 1 && !model.InternalTopic(l.tp.Topic)
}

// chooseReadAhead prepares a segment's file for a read from an offset, and reports whether the read is of old records
// and must do without readahead. A read of new records leaves the file as it is, because it needs no disk.
func (l *Log) chooseReadAhead(h *handle, from model.Offset) (withheld bool) {
	if !l.Cold(from) {
		return false
	}
	withheld = l.disk.producing.Load()
	if h.noReadAhead.Swap(withheld) != withheld {
		vfs.SetReadAhead(h.f.File, !withheld)
	}
	return withheld
}

// maxPreload is the default size of a partition's chunk in a fetch, and takes a volume of 60 MB/s under 20 ms.
const maxPreload = 1 << 20

// preloadStart brings the first bytes of a chunk without readahead into the page cache at once. The scanner's small
// windows would each wait for the disk.
func (c *Chunk) preloadStart() {
	if file, off := c.File(); c.preloads && file != nil {
		vfs.Preload(file, off, min(c.n, maxPreload))
	}
}
