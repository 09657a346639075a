package quorum

import (
	"io/fs"
	"path/filepath"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/check"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// IgnoreTrimmedEpochs removes a false positive from the result of the offline check of a metadata log.
//
// Say the first segment holds offsets 0 to 900, and a snapshot has advanced the log start offset to 500. The leader
// epoch checkpoint then starts at 500 too. No file records the start offset of the metadata log, so the checker assumes
// 0, and reports that the checkpoint lacks the epochs of the first 500 records.
func IgnoreTrimmedEpochs(fsys vfs.FS, l *check.Log) {
	if l.Topic != model.MetadataTopic {
		return
	}
	checkpoint := filepath.Join(l.Dir, "leader-epoch-checkpoint")
	epochs, err := format.InspectEpochs(fsys, checkpoint)
	if err != nil || len(epochs) == 0 {
		return // the checker has already reported any problem with the checkpoint
	}
	// Trimming explains the missing epochs only if a snapshot ends exactly where the checkpoint starts.
	start := epochs[0].Start
	list, _ := fsys.ReadDir(l.Dir) // if no snapshot can be listed, the finding is kept
	if !slices.ContainsFunc(list, func(e fs.DirEntry) bool {
		id, ok := parseSnapshotName(e.Name())
		return ok && id.End == start
	}) {
		return
	}
	found := len(l.Findings)
	l.Findings = slices.DeleteFunc(l.Findings, func(f check.Finding) bool {
		return f.File == checkpoint && f.Offset >= 0 && f.Offset < start
	})

	// If the false positive was the only problem, the files that a start would rewrite are no sign of damage either.
	if len(l.Findings) == found ||
		slices.ContainsFunc(l.Findings, func(f check.Finding) bool { return f.Severity > check.Note }) {
		return
	}
	for i, c := range l.Changes { // every start rebuilds these files
		kind := format.KindOf(c.File)
		if kind == format.EpochFile || kind == format.IndexFile || kind == format.TimeIndexFile {
			l.Changes[i].Severity = check.Note
		}
	}
}
