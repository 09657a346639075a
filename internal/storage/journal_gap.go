package storage

import (
	"errors"
	"io"
	"path/filepath"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/scan"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file keeps the replay of the write-ahead journal from hiding data loss. Say that a segment had the acknowledged
// batches A, B and C. Only B is in the journal; A and C were synced directly. A faulty disk then loses the end of the
// segment, from A on. Replay restores B, so recovery sees corruption at A in a log whose end looks intact. After A was
// repaired, the replica could count as complete without C.
//
// Before replay writes an entry after missing bytes, it therefore marks the position as a gap, and recovery then treats
// the end of the log as unknown. The marker is an empty file, because the node may stop again between the replay and
// the recovery of the log.

// markGap durably creates a gap marker for pos if the synced bytes before pos are missing or zeros. An intact batch may
// end with zeros too, so a marker counts only if recovery finds invalid bytes there (reachesGap).
func (s *segmentReplay) markGap(fsys vfs.FS, segment vfs.File, pos int64) error {
	var before [batch.HeaderSize]byte
	n, err := segment.ReadAt(before[:], max(0, pos-batch.HeaderSize))
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if n == len(before) && slices.Max(before[:]) != 0 {
		return nil
	}
	gap := format.Gap{Segment: s.base, Pos: pos}
	if err := createEmpty(fsys, filepath.Join(s.dir, gap.Name())); err != nil {
		return err
	}
	return fsys.SyncDir(s.dir)
}

// markedGaps returns the gaps that have a marker among the file names of a partition's directory.
func markedGaps(names map[string]bool) (gaps []format.Gap) {
	for name := range names {
		if gap, ok := format.ParseGap(name); ok {
			gaps = append(gaps, gap)
		}
	}
	return gaps
}

// reachesGap reports whether a damaged range of a segment extends to a marked gap.
func (q *recoveryCheck) reachesGap(s *segment, r scan.Range) bool {
	return slices.ContainsFunc(q.gaps, func(gap format.Gap) bool {
		return s.base == gap.Segment && r.Pos < gap.Pos && gap.Pos <= r.Pos+r.Size
	})
}
