package maintain

import (
	"cmp"
	"context"
	"time"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
)

// Say one of a file's million rows is deleted. Rewriting the file gains no speed, but the row must leave it in time.
// The time of the delete is not stored, because merges give delete files new times. But a delete is never older than
// its data file. So a data file with a deleted row is due once the file itself has a certain age. That needs no state,
// and bounds the work: however often its neighbors change, a row is rewritten at most once within that age.

// manifestDivisor gives the entries of removed files a sixteenth of a data file's time. The two times add up.
const manifestDivisor = 16

// dueFiles is what one plan has found out about the files with deleted rows.
type dueFiles struct {
	// since has the data files that are due, each with the earliest known time of its deletes.
	since map[string]time.Time
	// manifests is set if a manifest that is due has values of removed files.
	manifests bool

	// nextData and nextManifest are when the oldest files that are not yet due were written, or zero.
	nextData, nextManifest time.Time

	// These fields save the next plan from reading files again. Files never change.
	targets  map[string]fileSet // the data files that each position delete file names
	harmless map[string]bool    // the manifests without values of removed files
}

func (d *dueFiles) has(task iceberg.ScanTask) bool {
	_, found := d.since[task.File.Path]
	return found
}

// forget records that data files have been rewritten.
func (d *dueFiles) forget(tasks []iceberg.ScanTask) {
	for _, task := range tasks {
		delete(d.since, task.File.Path)
	}
}

// oldest returns the data file that has had deleted rows for the longest time, or "".
func (d *dueFiles) oldest() (oldest string) {
	for path, since := range d.since {
		if oldest == "" || cmp.Or(since.Compare(d.since[oldest]), cmp.Compare(path, oldest)) < 0 {
			oldest = path
		}
	}
	return oldest
}

// needsPlan reports whether a file has reached the age since the plan.
func (d *dueFiles) needsPlan(age time.Duration, now time.Time) bool {
	return !d.nextData.IsZero() && now.Sub(d.nextData) >= age ||
		!d.nextManifest.IsZero() && now.Sub(d.nextManifest) >= age/manifestDivisor
}

// earlier returns the earlier of two times. A zero a stands for none.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || b.Before(a) {
		return b
	}
	return a
}

// A dueSearch fills the dueFiles of one plan.
type dueSearch struct {
	dueFiles
	previous dueFiles
	table    *iceberg.Table
	now      time.Time
	age      time.Duration // from which a data file is due
}

func newDueSearch(table *iceberg.Table, previous dueFiles, age time.Duration) *dueSearch {
	return &dueSearch{
		dueFiles: dueFiles{since: map[string]time.Time{}, targets: map[string]fileSet{}, harmless: map[string]bool{}},
		previous: previous,
		table:    table,
		now:      time.Now(),
		age:      age,
	}
}

// writtenAt returns when a file was written or committed. The time of another engine's file is unknown once the
// snapshot that added it has expired.
func (s *dueSearch) writtenAt(path string, snapshotID int64) (_ time.Time, known bool) {
	if named, own := s.table.Metadata.OwnFile(path); own {
		return named, true
	}
	if snapshot := s.table.Metadata.SnapshotByID(snapshotID); snapshot != nil {
		return time.UnixMilli(snapshot.TimestampMs), true
	}
	return time.Time{}, false
}

// checkData reports whether a data file is due.
func (s *dueSearch) checkData(ctx context.Context, task iceberg.ScanTask) bool {
	if len(task.Deletes) == 0 {
		return false
	}
	path := task.File.Path
	if written, known := s.writtenAt(path, task.SnapshotID); known && s.now.Sub(written) < s.age {
		s.nextData = earlier(s.nextData, written)
		return false
	}
	var since time.Time
	for _, entry := range task.Deletes {
		if !s.deletesFrom(ctx, entry.File, path) {
			continue
		}
		since = earlier(since, s.now)
		if written, known := s.writtenAt(entry.File.Path, entry.SnapshotID); known {
			since = earlier(since, written)
		}
	}
	if since.IsZero() {
		return false
	}
	s.since[path] = earlier(s.previous.since[path], since)
	return true
}

// deletesFrom reports whether a delete file that applies to a data file may remove a row of it. A manifest has only the
// lowest and the highest path of a position delete file, so two deletes could otherwise have a whole table rewritten.
func (s *dueSearch) deletesFrom(ctx context.Context, deletes iceberg.DataFile, data string) bool {
	if deletes.Content != iceberg.PositionDeletes || deletes.OnlyTarget() != "" {
		return true
	}
	targets, isRead := s.targets[deletes.Path]
	if !isRead {
		targets = s.previous.targets[deletes.Path]
		if targets == nil {
			targets = s.readTargets(ctx, deletes)
		}
		s.targets[deletes.Path] = targets
	}
	return targets == nil || targets.has(data)
}

// readTargets returns nil for a file that cannot be read. The rewrite reports the error.
func (s *dueSearch) readTargets(ctx context.Context, deletes iceberg.DataFile) fileSet {
	targets := fileSet{}
	for position, err := range datafile.Positions(s.table.IO.ReaderAt(ctx, deletes.Path), deletes.SizeBytes) {
		if err != nil {
			return nil
		}
		targets.add(position.Path)
	}
	return targets
}

// checkManifests looks for values of deleted rows in the entries of removed files, which stay in a manifest until that
// is rewritten. partitions has the partitions of the live data files.
func (s *dueSearch) checkManifests(
	ctx context.Context, snapshot *iceberg.Snapshot, partitions map[iceberg.PartitionID]bool,
) error {
	manifests, err := s.table.Manifests(ctx, snapshot)
	if err != nil {
		return err
	}
	for _, manifest := range manifests {
		if manifest.DeletedFiles == 0 || !s.table.Metadata.CanWriteSpec(manifest.SpecID) {
			continue
		}
		written, known := s.writtenAt(manifest.Path, manifest.AddedSnapshotID)
		switch {
		case s.previous.harmless[manifest.Path]:
		case known && s.now.Sub(written) < s.age/manifestDivisor:
			s.nextManifest = earlier(s.nextManifest, written)
			continue
		default:
			s.manifests, err = s.hasRemovedValues(ctx, manifest, partitions)
			if s.manifests || err != nil {
				return err
			}
		}
		s.harmless[manifest.Path] = true
	}
	return nil
}

// hasValueBounds reports whether the entry of a file has values of its rows.
func hasValueBounds(file iceberg.DataFile) bool {
	return file.Content != iceberg.PositionDeletes && len(file.LowerBounds)+len(file.UpperBounds) > 0
}

// hasRemovedValues reports whether a removed file's entry has a partition that no live file has, or column bounds.
// Commit leaves the bounds out, but the manifests of other engines and earlier releases have them.
func (s *dueSearch) hasRemovedValues(
	ctx context.Context, manifest iceberg.Manifest, partitions map[iceberg.PartitionID]bool,
) (bool, error) {
	for entry, err := range s.table.Entries(ctx, manifest) {
		if err != nil {
			return false, err
		}
		file := entry.File
		isPartitionGone := len(file.Partition) > 0 && !partitions[file.PartitionID()]
		if entry.Status == iceberg.Deleted && (hasValueBounds(file) || isPartitionGone) {
			return true, nil
		}
	}
	return false, nil
}
