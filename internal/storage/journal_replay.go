package storage

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// After a crash, an acknowledged batch may be in the write-ahead journal (journal.go) but not in its segment, which had
// not been written or synced yet. Replay restores the missing batches. A journal entry holds the bytes of a write and
// their position. It is valid only while its guard, an empty file in the partition's directory, exists: a log removes
// its guard before it truncates or replaces segments.
//
// Replay runs when a log directory is opened, before recovery could mistake the missing bytes for a loss:
//
//  1. Each valid entry is written to its position in its segment, and the segments are synced.
//  2. .ottla_life is updated: the segments alone now hold every acknowledged record.
//  3. The journal is removed, durably. Only then does opening a log remove its guard.
//
// Step 1 writes the same bytes that the segment had before the crash, so it can be repeated after
// another crash.

// Replay is the result of replaying a journal.
type Replay struct {
	Entries  int // entries that were valid
	Segments []ReplayedSegment

	// Corrupt maps each corrupt or missing journal file to its fault.
	Corrupt map[string]*format.CorruptionError

	// Unreplayed is the number of bytes that the segments lack, but that cannot be replayed because another program,
	// such as Apache Kafka, has opened the logs in the meantime.
	Unreplayed int64

	// Quarantined lists the journal files that were renamed instead of removed, because they may hold the only copy of
	// some records.
	Quarantined []string

	foreign bool // another program may have used the directory since the journal was written
	discard bool // another program has certainly used it, so no entry is valid
}

// ReplayedSegment is a segment that lacked bytes which the journal had.
type ReplayedSegment struct {
	Path  string
	Bytes int64 // total size of the writes that were missing or torn
}

// replayWindow is the number of journal bytes that are indexed and applied at a time. It bounds the memory of a replay,
// and the range in which the journal is read out of order. Each segment is synced once per window. To limit these
// syncs, the window grows by replayWindow for every windowSegments segments.
const (
	replayWindow   = 64 << 20
	windowSegments = 2048
)

// segmentReplay holds the entries for one segment, in order.
type segmentReplay struct {
	dir     string
	guard   uint64
	base    model.Offset
	entries []replayEntry // the entries of the current window

	valid      int64 // the segment is known to be intact below this position
	applied    int
	restored   int64
	unreplayed int64
}

// replayEntry locates the batches of a journal entry. pos, synced and size are as in format.JournalEntry.
type replayEntry struct {
	file              vfs.File
	at                int64 // position of the batches in file
	pos, synced, size uint32
}

// ReplayJournal replays and removes the journal of a log directory that the caller has locked. It
// returns nil if there is no journal. With preview, it skips writes that would change nothing, which
// saves memory on a vfs.Overlay.
func ReplayJournal(fsys vfs.FS, path string, preview bool) (*Replay, error) {
	last, err := readIncarnation(fsys, path)
	if err != nil {
		return nil, err
	}
	clean, _, err := format.ReadClean(fsys, path)
	if err != nil {
		return nil, err
	}
	return replayJournal(fsys, path, last, clean, preview)
}

// replayJournal implements ReplayJournal. last is the content of .ottla_life, which it updates, or nil. clean reports
// whether the directory has a clean shutdown marker.
func replayJournal(fsys vfs.FS, path string, last *incarnation, clean, preview bool) (*Replay, error) {
	announced := last != nil && last.Journal
	// Ottla removes the journal before it writes the clean shutdown marker. If both exist, another program wrote the
	// marker.
	r := &Replay{Corrupt: make(map[string]*format.CorruptionError), foreign: clean || !announced, discard: clean}
	files, found, err := r.open(fsys, path, announced && !clean)
	defer func() { closeAll(files) }()
	if err != nil || (!found && !announced) {
		return nil, err
	}

	if err := r.run(fsys, path, files, replayWindow, preview); isNoSpace(err) {
		return nil, fmt.Errorf(
			"replaying the journal: %w; free some space, but keep the journal's files, which hold acknowledged records",
			err)
	} else if err != nil {
		return nil, fmt.Errorf("replaying the journal: %w", err)
	}

	closeAll(files) // so that removing them frees their space
	files = nil
	remove := vfs.RemoveIfExists
	if len(r.Corrupt) > 0 || r.Unreplayed > 0 {
		remove = r.quarantine
	}
	return r, removeJournal(fsys, path, remove, func() error {
		isCorrupt := len(r.Corrupt) > 0
		if last == nil || !announced && !isCorrupt {
			return nil
		}
		last.Journal = false
		// After a complete replay, the segments alone have every acknowledged record.
		last.Synced = !isCorrupt && !clean
		// With a corrupt journal, the same boot ID proves nothing either: the tails were lost with the process.
		if isCorrupt {
			last.Boot = ""
		}
		return writeIncarnation(fsys, path, last)
	})
}

// quarantine gives a journal file an unused name under which it is never replayed. It removes the file
// if the disk has no space for that.
func (r *Replay) quarantine(fsys vfs.FS, name string) error {
	for n := 1; ; n++ {
		to := fmt.Sprint(name, format.QuarantinedJournal, n)
		_, err := fsys.Stat(to)
		if err == nil {
			continue
		}
		if errors.Is(err, fs.ErrNotExist) {
			_ = fsys.Chtimes(name, time.Now()) // the file expires by this time, or else by that of its last write
			err = fsys.Rename(name, to)
		}
		switch {
		case err == nil:
			r.Quarantined = append(r.Quarantined, to)
		case errors.Is(err, fs.ErrNotExist), isNoSpace(err):
			return vfs.RemoveIfExists(fsys, name)
		}
		return err
	}
}

// open returns the journal files that have a valid header, oldest first. found reports whether any file exists. If
// required is set, a missing or invalid file is corruption. Otherwise a crash may just have interrupted its creation or
// removal.
func (r *Replay) open(fsys vfs.FS, path string, required bool) (files []vfs.File, found bool, err error) {
	sequence := make(map[vfs.File]uint64)
	for i := range format.JournalFiles {
		name := filepath.Join(path, format.JournalName(i))
		f, err := fsys.Open(name)
		if errors.Is(err, fs.ErrNotExist) {
			if required {
				r.Corrupt[name] = format.Corruptf(
					-1,
					model.NoOffset,
					"acknowledged records may be missing from this log directory",
					"the journal file is missing",
				)
			}
			continue
		}
		if err != nil {
			return files, found, err
		}
		found = true
		h, err := format.ReadJournalHeader(f)
		if err == nil {
			files = append(files, f)
			sequence[f] = h.Sequence
			continue
		}
		_ = f.Close() // the file is read-only
		if d := (*format.CorruptionError)(nil); !errors.As(err, &d) {
			return files, found, err
		} else if required {
			r.Corrupt[name] = d
		}
	}
	slices.SortStableFunc(files, func(a, b vfs.File) int { return cmp.Compare(sequence[a], sequence[b]) })
	return files, found, nil
}

// run groups the entries of each window by segment, and applies them to several segments at a time.
func (r *Replay) run(fsys vfs.FS, path string, files []vfs.File, window int, preview bool) error {
	type key struct {
		guard uint64
		base  model.Offset
	}
	index := make(map[key]*segmentReplay)
	var segments []*segmentReplay
	var indexed int
	// apply replays the entries that have been collected so far. Different segments are independent, so their writes
	// and syncs can overlap.
	apply := func() error {
		errs := make([]error, len(segments))
		each(defaultSyncs, len(segments), func(i int) {
			if s := segments[i]; s.entries != nil {
				errs[i] = r.replay(fsys, s, preview)
				s.entries = nil
			}
		})
		indexed = 0
		return cmp.Or(errs...)
	}

	// Collect only the position of each entry. Its batches are read again when it is applied.
	for _, f := range files {
		err := format.ScanJournal(f, func(e format.JournalEntry, _ []byte, at int64) error {
			s := index[key{e.Guard, e.Segment}]
			if s == nil {
				s = &segmentReplay{dir: filepath.Join(path, e.TopicPartition.String()), guard: e.Guard, base: e.Segment}
				index[key{e.Guard, e.Segment}] = s
				segments = append(segments, s)
			}
			s.entries = append(s.entries, replayEntry{f, at, uint32(e.Pos), uint32(e.Synced), uint32(e.Size)})
			if indexed += e.Space(); indexed >= window*max(1, len(segments)/windowSegments) {
				return apply()
			}
			return nil
		})
		// The valid frames of a corrupt file have still been visited, and are replayed.
		if d := (*format.CorruptionError)(nil); errors.As(err, &d) {
			r.Corrupt[f.Name()] = d
		} else if err != nil {
			return err
		}
	}
	err := apply()

	for _, s := range segments {
		r.Unreplayed += s.unreplayed
		r.Entries += s.applied
		if s.restored > 0 {
			r.Segments = append(r.Segments, ReplayedSegment{
				format.SegmentPath(s.dir, s.base, format.LogSuffix), s.restored,
			})
		}
	}
	return err
}

// replay applies the entries and syncs the segment, unless the entries were revoked (invariant J2) or
// retention has deleted the segment.
func (r *Replay) replay(fsys vfs.FS, s *segmentReplay, preview bool) error {
	name := format.SegmentPath(s.dir, s.base, format.LogSuffix)
	_, err := fsys.Stat(filepath.Join(s.dir, format.GuardName(s.guard)))
	// Ottla syncs the segments before it removes a guard (invariant J2). Another program does not, so the entries
	// whose guard it has removed may be the only copy of their records.
	revokedByOther := r.foreign && errors.Is(err, fs.ErrNotExist)
	if r.discard || revokedByOther {
		s.countUnreplayed(fsys, name)
		return nil
	}

	var f vfs.File
	if err == nil {
		f, err = fsys.OpenFile(name, os.O_RDWR, 0)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err = s.apply(fsys, f, preview); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// countUnreplayed adds up the entries that end beyond the segment, if it exists.
func (s *segmentReplay) countUnreplayed(fsys vfs.FS, name string) {
	info, err := fsys.Stat(name)
	for _, e := range s.entries {
		if err == nil && int64(e.pos)+int64(e.size) > info.Size() {
			s.unreplayed += int64(e.size)
		}
	}
}

// apply writes the current window's entries to the segment f, without syncing it.
func (s *segmentReplay) apply(fsys vfs.FS, f vfs.File, preview bool) error {
	var want, have []byte
	for _, e := range s.entries {
		pos := int64(e.pos)
		// The bytes that were already synced when the entry was written are not verified here. If the entry directly
		// follows such bytes, a faulty disk may have lost them (journal_gap.go).
		followsUnverified := s.valid < pos && e.synced == e.pos
		err := error(nil)
		if s.valid, err = validUpTo(f, max(s.valid, int64(e.synced)), pos); err != nil {
			return err
		}
		// The bytes before the entry may belong to a write that bypassed the journal. If they are
		// torn, their sync did not complete, so the entry was not acknowledged either (invariant J3).
		// Writing it would make a torn tail look like corruption.
		if s.valid < pos {
			continue
		}

		want = slices.Grow(want[:0], int(e.size))[:e.size]
		have = slices.Grow(have[:0], int(e.size))[:e.size]
		if _, err := e.file.ReadAt(want, e.at); err != nil {
			return err
		}
		n, err := f.ReadAt(have, pos)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		same := bytes.Equal(have[:n], want)
		if !same {
			s.restored += int64(e.size)
		}

		if !same && followsUnverified {
			if err := s.markGap(fsys, f, pos); err != nil {
				return err
			}
		}
		// Write the entry even if the segment seems to have it. After a failed sync, bytes that read correctly may be
		// only in the page cache.
		if !same || !preview {
			if _, err := f.WriteAt(want, pos); err != nil {
				return err
			}
		}
		s.applied++
		s.valid = pos + int64(e.size)
	}
	return nil
}

// validUpTo returns the position at which the valid batches in [pos, end) of a segment end.
func validUpTo(f vfs.File, pos, end int64) (int64, error) {
	var b []byte
	for pos+batch.HeaderSize <= end {
		b = slices.Grow(b[:0], batch.HeaderSize)[:batch.HeaderSize]
		_, err := f.ReadAt(b, pos)
		size, invalid := batch.Peek(b)
		if err == nil && (invalid != nil || pos+int64(size) > end) {
			break
		}
		if err == nil {
			b = slices.Grow(b[:0], size)[:size]
			_, err = f.ReadAt(b, pos)
		}
		if errors.Is(err, io.EOF) || (err == nil && batch.Batch(b).Check() != nil) {
			break
		}
		if err != nil {
			return pos, err
		}
		pos += int64(size)
	}
	return pos, nil
}

// replay replays the journal of a log directory that is being opened, and logs the result.
func (f *LogDir) replay(c LogDirConfig) error {
	began := time.Now()
	r, err := replayJournal(c.FS, c.Path, f.last, f.clean, false)
	if err != nil || r == nil {
		return err
	}
	for name, fault := range r.Corrupt {
		c.Log.Error("corrupt journal; acknowledged records may be missing from this log directory",
			"file", name, "position", fault.Pos, "error", fault.What)
		c.Events.Record(destructive.Event{Cause: destructive.Corruption.Because("the journal " + name + " is corrupt")})
	}
	if r.Unreplayed > 0 {
		c.Log.Warn("another program opened this log directory before its journal was replayed; "+
			"acknowledged records are missing from it",
			"log_dir", c.Path, "bytes", r.Unreplayed)
		cause := destructive.TornTail.Because("another program opened " + c.Path + " before its journal was replayed")
		c.Events.Record(destructive.Event{Cause: cause, Bytes: r.Unreplayed})
	}
	for _, name := range r.Quarantined {
		c.Log.Warn(
			"kept a journal file that could not be replayed in full; it is deleted after a week, so copy what is needed",
			"file", name)
		f.noteJournalFile(name)
	}
	var restored int64
	for _, s := range r.Segments {
		restored += s.Bytes
	}
	// The corruption metric does not exist yet. OpenLogDir adds this count to it.
	f.corruptJournal = len(r.Corrupt)
	c.Log.Info("journal replayed", "log_dir", c.Path, "entries", r.Entries, "restored_segments", len(r.Segments),
		"restored_bytes", restored, "took", time.Since(began))
	return nil
}
