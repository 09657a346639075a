package dump

import (
	"fmt"
	"path/filepath"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file prints a log directory's write-ahead journal for `ottla dump`. Each entry of the journal is a copy of one
// write to a segment, which a start writes there again after a crash. The output shows an operator which partitions and
// offsets a journal file holds, for example after a start has set the file aside as corrupt.

// journal prints the entries of a journal file.
func (d *dumper) journal(path string, size int64) error {
	if err := d.heading("write-ahead journal", size); err != nil {
		return err
	}
	entries := 0
	err := format.WithFile(d.fs, path, func(f vfs.File, _ int64) error {
		return format.ScanJournal(f, func(e format.JournalEntry, batches []byte, at int64) error {
			entries++
			r := newJournalRow(e, batches, at)
			// A start replays an entry only if the guard file that it names is in the partition's directory. A log
			// removes that file to revoke its entries, for example before a truncation.
			r.Valid = d.exists(filepath.Join(filepath.Dir(path), r.Partition, format.GuardName(e.Guard)))
			return d.emit(1, "journal_entry", r)
		})
	})
	if err == nil && entries == 0 {
		return d.note("no entries")
	}
	return d.reportCorruption(err)
}

// journalRow is one entry. Position is where its batches are in the journal file.
type journalRow struct {
	Position        int64  `json:"position"`
	Partition       string `json:"partition"`
	TopicID         string `json:"topic_id"`
	LeaderEpoch     int32  `json:"leader_epoch"`
	FirstOffset     int64  `json:"first_offset"`
	LastOffset      int64  `json:"last_offset"`
	Bytes           int64  `json:"bytes"`
	Segment         int64  `json:"segment"`
	SegmentPosition int64  `json:"segment_position"`
	Valid           bool   `json:"valid"` // the entry's guard file exists
}

func newJournalRow(e format.JournalEntry, batches []byte, at int64) journalRow {
	r := journalRow{
		Position: at, Partition: e.TopicPartition.String(), TopicID: e.TopicID.String(), LeaderEpoch: int32(e.Epoch),
		FirstOffset: -1, LastOffset: -1, Bytes: e.Size, Segment: int64(e.Segment), SegmentPosition: e.Pos,
	}
	// An entry does not store its offsets, so take them from its batches.
	for b, err := range batch.All(batches) {
		if err != nil {
			break
		}
		if r.FirstOffset < 0 {
			r.FirstOffset = int64(b.BaseOffset())
		}
		r.LastOffset = int64(b.LastOffset())
	}
	return r
}

func (r journalRow) text() string {
	s := fmt.Sprintf("%s %s, leader epoch %d: %d bytes for position %d of segment %d",
		r.Partition, formatRange(r.FirstOffset, r.LastOffset), r.LeaderEpoch, r.Bytes, r.SegmentPosition, r.Segment)
	if !r.Valid {
		s += " (revoked)"
	}
	return s
}
