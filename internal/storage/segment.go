package storage

import (
	"math"
	"sync/atomic"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

// A log is a series of segments, so that old records can be deleted by removing whole files. The segment with the base
// offset 100 consists of 00000000000000000100.log and up to three index files with the same number.
//
// This file defines a segment's state in memory. A node may have hundreds of thousands of segments, so that state is
// loaded lazily: files are opened on use through the descriptor cache (file_cache.go), and the index sizes and
// timestamps are unknown until they are first needed. The log's writer, mentioned below, is the goroutine that
// currently drains the append queue.

// noTime is the largest timestamp of a segment without records.
const noTime = -1

// segment is one file of consecutive batches, with its indexes. Unless noted otherwise, its fields
// are guarded by Log.mu and modified only by the log's writer.
type segment struct {
	base model.Offset // INV: every offset in it is >= base and < the next segment's base

	// size is the total size of the batches that readers may see. The file may be larger while a write is in progress,
	// and smaller by its tail in memory. synced is how many of these bytes are durable.
	size, synced int64

	// file can be loaded and pinned without holding Log.mu.
	file atomic.Pointer[handle]

	// dirty keeps the file open while synced < size. A descriptor that was opened later might not report a failure to
	// write the data back (invariant D5 in doc.go).
	dirty *handle

	// writing means that the file contains a write that size does not include yet. A sync that
	// completes during that time covers size but not the whole file, so it must not clear dirty.
	writing bool

	index table // offset index: last offsets and positions of batches
	times table // time index: running maximum of the timestamps
	txns  table // transaction index: aborted transactions; never has an in-memory tail

	// maxTime is the largest timestamp, and maxOffset is the last offset of the first batch with
	// that timestamp. firstTime is the largest timestamp of the first batch. They are valid only if
	// known is set. The timestamps are noTime in an empty segment.
	maxTime, firstTime int64
	maxOffset          model.Offset
	known              bool

	// gaps means that the segment has offset gaps, and that they were verified not to be
	// corruption.
	gaps bool

	// since is the number of bytes appended since the last offset index entry.
	since int64

	// lastTime is the timestamp of the last entry of times, noTime if none.
	// Valid on the active segment.
	lastTime int64

	// created is when this process created or loaded the segment, in Unix milliseconds. It is used
	// for time-based rolling if the records have no timestamps.
	created int64

	// ages is nil until a deadline needs it (inspect.go). Any goroutine that holds Log.mu may change it.
	ages *segmentAges

	// rewrittenModified is the modification time of a segment that a rewrite of this process has created, in Unix
	// milliseconds, and otherwise 0. It is cleared if a truncation shortens the segment.
	rewrittenModified int64

	// erasedDigest identifies the erased records that the segment is known to lack (erasure.go). Log.mu guards it.
	erasedDigest uint64
}

// newSegment returns a segment whose index entries have not been counted yet. now is in Unix milliseconds.
func newSegment(base model.Offset, now int64) *segment {
	return &segment{
		base: base, maxTime: noTime, firstTime: noTime, lastTime: noTime, maxOffset: base, created: now,
		index: table{count: -1}, times: table{count: -1}, txns: table{count: -1},
	}
}

// name returns the path of a segment's file with the given suffix.
func (l *Log) name(base model.Offset, suffix string) string {
	return format.SegmentPath(l.dir, base, suffix)
}

// acquire pins one of a segment's files. It builds the path and opens the file only if it is not
// already open.
func (l *Log) acquire(slot *atomic.Pointer[handle], base model.Offset, suffix string, flag int) (*handle, error) {
	if h := slot.Load(); h != nil && h.pin() {
		return h, nil
	}
	return l.disk.files.acquire(slot, l.name(base, suffix), flag)
}

// relative returns o relative to the base offset, as indexes store it, and whether it fits in an
// int32.
func (s *segment) relative(o model.Offset) (int32, bool) {
	d := int64(o - s.base)
	return int32(d), d >= 0 && d <= math.MaxInt32
}

// writeTail makes the segment's file complete, for a caller that accesses the file by its name. Whatever uses the
// segment's handle sees the tail, and needs no such call. An error has failed the log directory.
func (s *segment) writeTail(disk *Syncer) error {
	// A file with a tail has unsynced data, and so stays open (invariant D5).
	h := s.file.Load()
	if h == nil {
		return nil
	}
	if err := h.f.WriteOut(); err != nil {
		return disk.fail(err)
	}
	return nil
}

// closeFiles closes each of the segment's files as soon as it is no longer in use.
func (s *segment) closeFiles() {
	drop(&s.file)
	drop(&s.index.slot)
	drop(&s.times.slot)
	drop(&s.txns.slot)
}
