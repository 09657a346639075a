package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file reads a log's directory before recovery scans any batch (recovery.go). A crash can leave the topic ID, the
// leader epoch checkpoint or an index missing or torn. The loader rewrites the topic ID, and marks for scanning the
// segments from which the other files must be rebuilt.

// listFiles sets ld.names, and creates the log's directory if necessary.
func (ld *loader) listFiles() error {
	l := ld.log
	list, err := vfs.Names(l.disk.fs, l.dir)
	ld.names = make(map[string]bool, len(list))
	if errors.Is(err, fs.ErrNotExist) {
		l.sync.fresh = true
		if l.logDir != nil { // never recreate a missing log directory, because it would lack meta.properties
			return l.disk.fs.Mkdir(l.dir, 0o755)
		}
		return l.disk.fs.MkdirAll(l.dir, 0o755)
	}
	if err != nil {
		return err
	}
	for _, name := range list {
		ld.names[name] = true
	}
	return nil
}

// openTopicID validates partition.metadata, or writes it.
func (ld *loader) openTopicID() error {
	l := ld.log
	name := l.dir + "/" + format.TopicIDName
	if ld.names[format.TopicIDName] {
		id := ld.options.found // zero if the LogDir has not read the file
		unread := error(nil)
		if id == model.ZeroUUID {
			text, err := vfs.ReadFile(l.disk.fs, name, format.MaxMeta)
			if err != nil {
				return err
			}
			id, unread = format.ParseTopicID(text)
		}
		switch {
		case unread == nil && l.id == model.ZeroUUID:
			l.id = id
			return nil
		case unread == nil && id != l.id:
			return fmt.Errorf("%w: the partition directory has topic ID %s, expected %s", ErrMismatch, id, l.id)
		case unread == nil:
			return nil
		}
		// The file is torn: it was created shortly before a crash and never synced.
	}
	if l.id == model.ZeroUUID {
		return nil
	}
	f, err := l.disk.fs.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		return err
	}
	// Leave the sync to the first sync job, so that creating a partition needs no fsync.
	l.sync.fresh = true
	_, err = f.WriteAt(format.AppendTopicID(nil, l.id), 0)
	return errors.Join(err, f.Close())
}

// listSegments adds a segment for each .log file. fresh is true if there are none.
func (ld *loader) listSegments() (fresh bool) {
	l := ld.log
	now := l.disk.now().UnixMilli()
	for name := range ld.names {
		if base, suffix, ok := format.ParseName(name); ok && suffix == format.LogSuffix {
			s := newSegment(base, now)
			if ld.names[format.SegmentName(base, format.TxnSuffix)] {
				l.hasTxns = true
			} else {
				s.txns.count = 0
			}
			l.segments = append(l.segments, s)
		}
	}
	slices.SortFunc(l.segments, func(a, b *segment) int {
		if a.base < b.base {
			return -1
		}
		return 1
	})
	return len(l.segments) == 0
}

// createFirst creates the first segment of an empty log. The first sync job syncs the directory.
func (ld *loader) createFirst(base model.Offset) error {
	l := ld.log
	s := newSegment(base, l.disk.now().UnixMilli())
	s.index.count = 0
	s.times.count = 0
	s.txns.count = 0
	s.known = true
	l.segments = []*segment{s}
	l.sync.dir = true
	l.sync.fresh = true
	f, err := l.disk.fs.OpenFile(l.name(base, format.LogSuffix), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		return err
	}
	return f.Close()
}

// loadEpochs reads the leader epoch checkpoint. If the file is corrupt, the epochs are rebuilt by
// scanning the whole log.
func (ld *loader) loadEpochs() error {
	l := ld.log
	q := ld.check
	if !q.rebuild && ld.names[format.EpochName] {
		text, err := vfs.ReadFile(l.disk.fs, l.dir+"/"+format.EpochName, format.MaxCheckpoint)
		if err != nil && !errors.Is(err, vfs.ErrTooLarge) {
			return err
		}
		if err == nil {
			l.epochs, err = format.ParseEpochs(text)
		}
		if q.rebuild = err != nil; q.rebuild {
			l.disk.log.Warn("cannot read the leader epoch checkpoint; rebuilding it from the log",
				"log", l.dir, "error", err)
		}
	}
	if q.rebuild {
		l.epochs = nil
		l.sync.epochs = true
		q.all = true
	}
	return nil
}

// checkIndexes reads the segment sizes and marks for scanning the segments whose indexes are
// missing or corrupt.
func (ld *loader) checkIndexes() error {
	l := ld.log
	q := ld.check
	for _, s := range l.segments {
		info, err := l.disk.fs.Stat(l.name(s.base, format.LogSuffix))
		if err != nil {
			return err
		}
		s.size = info.Size()
		s.synced = s.size
		if q.walks(s) || s.size == 0 {
			continue
		}
		if !ld.names[format.SegmentName(s.base, format.IndexSuffix)] ||
			!ld.names[format.SegmentName(s.base, format.TimeSuffix)] {
			l.disk.log.Warn("segment index is missing; rebuilding it", "log", l.dir, "segment", int64(s.base))
			q.walk[s.base] = true
			continue
		}
		if s.txns.count != 0 {
			if _, err := l.readTxns(s); errors.Is(err, format.ErrCorrupt) {
				l.disk.log.Warn("transaction index is corrupt; rebuilding it",
					"log", l.dir, "segment", int64(s.base), "error", err)
				q.walk[s.base] = true
			} else if err != nil {
				return err
			}
		}
	}
	return nil
}
