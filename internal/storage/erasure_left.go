package storage

import (
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// After the segments are rewritten (erasure.go), an erased record can still be in a deleted segment's file, in a copy
// that was set aside or quarantined, or in the journal. This file finds such files for the erasure's receipt.

const (
	// journalLife is the longest time for which the write-ahead journal keeps the copy of a record.
	journalLife = 6 * sweepEvery
	// retryWindow is longer than the default delivery timeouts of producers, which are two to five minutes.
	retryWindow = 10 * time.Minute
)

// ErasureLeft describes the files of the log that may still have erased records, or returns "" if there are none. No
// erased record was written after the time since.
func (x Candidate) ErasureLeft(since time.Time) (string, error) {
	l := x.Log
	if text := x.rewritesLeft(); text != "" {
		return text, nil
	}
	names, err := vfs.Names(l.disk.fs, l.dir)
	if err != nil {
		return "", err
	}
	for _, name := range names {
		switch {
		case strings.HasSuffix(name, format.LogSuffix+format.DeletedSuffix) && x.deletedMayHold(name):
			return "a replaced segment is deleted after file.delete.delay.ms", nil
		case name == format.SetAsideDir || name == format.QuarantineDir:
			if dir := filepath.Join(l.dir, name); x.copiesMayHold(dir) {
				return "copies of records in " + dir + " expire within a week, or you can delete them", nil
			}
		}
	}
	switch {
	case l.copying.Load() > 0:
		return l.obstacle(""), nil
	case l.disk.journal != nil && l.disk.journal.hasFiles() && l.disk.now().Sub(since) < journalLife:
		return "the journal is overwritten within three minutes", nil
	}
	return "", nil
}

// deletedMayHold reports whether the file of a deleted segment may have erased records. Its name does not tell where it
// ends, but no segment reaches beyond the log's first segment after it.
func (x Candidate) deletedMayHold(name string) bool {
	l := x.Log
	base, _ := format.BaseOf(name)
	end := l.viewFor(base).next
	if first := l.viewFor(model.Offset(0)).s.base; base < first {
		end = first
	}
	return base < x.CompactBelow || x.Erased.Overlaps(base, end)
}

// copiesMayHold reports whether a directory of set-aside or quarantined records may have erased records. A file that is
// unknown or unreadable may have them.
func (x Candidate) copiesMayHold(dir string) bool {
	entries, err := x.Log.disk.fs.ReadDir(dir)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist) // it has just expired
	}
	return slices.ContainsFunc(entries, func(entry fs.DirEntry) bool {
		path := filepath.Join(dir, entry.Name())
		switch {
		case entry.IsDir():
			return x.copiesMayHold(path)
		case strings.HasSuffix(path, format.LogSuffix):
			return x.setAsideMayHold(path)
		case strings.HasSuffix(path, reportSuffix):
			return false
		}
		// Quarantined bytes cannot be read as batches, but their name TIME-BASE-POSITION.bin has their segment's start.
		_, rest, _ := strings.Cut(entry.Name(), "-")
		digits, _, _ := strings.Cut(rest, "-")
		base, _ := strconv.ParseInt(digits, 10, 64) // any other name stands for offset 0
		return x.erasesFrom(model.Offset(base))
	})
}

// erasesFrom reports whether an erased record, or an older value of an erased key, can be at or after an offset.
func (x Candidate) erasesFrom(offset model.Offset) bool {
	return offset < x.CompactBelow || x.Erased.Overlaps(offset, noLimit)
}

// setAsideMayHold reports whether a set-aside segment has an erased record, or may have an earlier copy of such a
// record: the producer of a truncated batch usually sends it again, and it then gets another offset and epoch.
func (x Candidate) setAsideMayHold(path string) bool {
	base, _ := format.BaseOf(path)
	if base < x.CompactBelow { // any record may be an older value of an erased key
		return true
	}
	if !x.erasesFrom(base) {
		return false
	}
	f, err := x.Log.disk.fs.Open(path)
	if err != nil {
		return true
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return true
	}
	touches := false
	latest := make(map[int64]int64) // the highest timestamp of each producer ID
	err = eachHeader(f, size, func(b batch.Batch) {
		touches = touches || x.Erased.Touches(b)
		latest[b.Producer().ID] = max(latest[b.Producer().ID], b.MaxTimestamp())
	})
	return err != nil || touches || x.mayEraseRetry(base, latest)
}

// mayEraseRetry reports whether an erased record from an offset on may repeat a record of some producers, whose highest
// timestamps are in latest. The log keeps the header of an erased batch; without that header, the answer is true.
func (x Candidate) mayEraseRetry(from model.Offset, latest map[int64]int64) (isRetry bool) {
	for r := range x.Erased.Within(from, noLimit) {
		unseen := r.End - r.First
		err := x.Log.eachChunk(r.First, r.End, func(c *Chunk) error {
			return eachHeader(c, c.Len(), func(b batch.Batch) {
				unseen -= max(0, min(r.End, b.NextOffset())-max(r.First, b.BaseOffset()))
				sent, isSame := latest[b.Producer().ID]
				isRetry = isRetry || isSame && b.MaxTimestamp() <= sent+retryWindow.Milliseconds()
			})
		})
		if err != nil || unseen > 0 || isRetry {
			return true
		}
	}
	return false
}

// eachHeader passes the header of each batch in the first size bytes of r to visit.
func eachHeader(r io.ReaderAt, size int64, visit func(batch.Batch)) error {
	header := make(batch.Batch, batch.HeaderSize)
	for pos := int64(0); pos < size; pos += batch.LengthEnd + int64(header.Length()) {
		if _, err := r.ReadAt(header, pos); err != nil {
			return err
		}
		if header.Length() < batch.HeaderSize-batch.LengthEnd {
			return format.ErrCorrupt
		}
		visit(header)
	}
	return nil
}

// hasFiles reports whether the journal has files on the disk.
func (j *journal) hasFiles() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.state != journalOff
}
