package check

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file checks the parts of a log directory other than its logs, for `ottla log check`: meta.properties, the
// write-ahead journal, the checkpoints and unexpected files.
//
// These files also determine how the next start opens each log, so the checker reads them first, as a start does. After
// a power failure, for example, a segment may lack acknowledged batches that are safe in the journal. Checking the
// segment alone would report a loss, so the journal is replayed on an in-memory overlay before any log is checked.

// listLogs reads the log directory's top-level files and returns the logs to check.
func (k *Checker) listLogs(r *LogDir) ([]checkTask, error) {
	// A partition directory that was copied elsewhere has no checkpoints, so it is treated as after a crash.
	if k.alone {
		tp, _ := format.ParsePartition(filepath.Base(k.only))
		return []checkTask{{dir: k.only, tp: tp, options: k.options(tp, false)}}, nil
	}
	list, err := k.FS.ReadDir(k.Path)
	if err != nil {
		return nil, err
	}
	if err := k.identity(r); err != nil {
		return nil, err
	}
	for _, x := range []struct {
		name string
		to   *map[model.TopicPartition]model.Offset
	}{
		{format.RecoveryName, &k.points.recovery},
		{format.StartName, &k.points.start},
		{format.CleanerName, &k.points.cleaned},
		{format.HighWatermarkName, &k.highs},
	} {
		if *x.to, err = k.offsets(r, x.name); err != nil {
			return nil, err
		}
	}
	if err := k.loadExtents(r); err != nil {
		return nil, err
	}
	var tasks []checkTask
	for _, e := range list {
		path := filepath.Join(k.Path, e.Name())
		if !e.IsDir() {
			k.file(r, path)
			continue
		}
		if k.only != "" && path != k.only {
			continue
		}
		tp, ok := format.ParsePartition(e.Name())
		if !ok {
			k.otherDir(r, path)
			continue
		}
		tasks = append(tasks, checkTask{dir: path, tp: tp, options: k.options(tp, r.Clean)})
		// A controller keeps its Raft log in a subdirectory of the metadata log.
		if tp.Topic == model.MetadataTopic {
			raft := filepath.Join(path, raftDir)
			if _, err := k.FS.Stat(raft); err == nil {
				tasks = append(tasks, checkTask{dir: raft, options: k.options(tp, r.Clean)})
			}
		}
	}
	return tasks, nil
}

// previewJournal replays the log directory's journal on an overlay, as startup does before it opens
// any log. The logs are then checked on that overlay.
func (k *Checker) previewJournal(r *LogDir) error {
	// Drop the overlay of an earlier Run.
	k.FS = k.disk
	if k.alone {
		return nil
	}
	over := vfs.NewOverlay(k.disk)
	replay, err := storage.ReplayJournal(over, k.Path, true)
	if err != nil || replay == nil {
		return err
	}
	k.FS = over
	r.Journal = true
	for _, name := range slices.Sorted(maps.Keys(replay.Corrupt)) {
		r.add(Corrupt, name, *replay.Corrupt[name],
			"if an intact copy of the file exists, put it back before anything else; "+
				"startup or a repair replays each partition up to its first lost entry, and the node restores the rest from another replica")
	}
	if replay.Unreplayed > 0 {
		k.addNote(
			r,
			filepath.Join(k.Path, format.JournalName(0)),
			fmt.Sprintf("another program opened the logs before the journal was replayed; "+
				"they lack %d bytes of acknowledged batches", replay.Unreplayed),
		)
	}
	// A start restores these bytes. They are reported because a downgrade or a return to Kafka would not.
	for _, s := range replay.Segments {
		if k.only == "" || filepath.Dir(s.Path) == k.only {
			d := format.Corruptf(-1, model.NoOffset,
				"Apache Kafka and releases of Ottla without a journal would lose these records",
				"%d bytes of batches are only in the journal", s.Bytes)
			r.add(Recoverable, s.Path, *d, "the next startup or a repair replays the journal")
		}
	}
	k.addNote(
		r,
		filepath.Join(k.Path, format.JournalName(0)),
		fmt.Sprintf("the journal has %d valid entries; the next startup replays and removes it", replay.Entries),
	)
	return nil
}

// raftDir is the subdirectory of the metadata log's directory that holds the Raft log.
const raftDir = "raft"

// options returns the options with which the next startup will open a log. The quorum's logs are
// not partitions of a storage.LogDir, and are scanned at every startup.
func (k *Checker) options(tp model.TopicPartition, clean bool) storage.LogOptions {
	o := storage.LogOptions{Clean: clean, RecoveryPoint: k.points.recovery[tp], Start: k.points.start[tp]}
	if k.Config != nil {
		o.Config = k.Config(tp)
	}
	k.extents.Apply(tp, &o)
	if tp.Topic == model.MetadataTopic {
		o = storage.LogOptions{NoProducers: true, Config: storage.LogConfig{FlushMessages: storage.Never}}
	}
	at, cleaned := k.points.cleaned[tp]
	o.Cleaned = at
	// The topic's configuration is unknown, but an entry in the cleaner checkpoint shows that it was compacted.
	if k.Config == nil && cleaned {
		o.Config.Compact = true
	}
	o.Config.DeleteDelayMs = -1 // no delay
	return o
}

// loadExtents reads the recorded extents of the logs, as startup would.
func (k *Checker) loadExtents(r *LogDir) (err error) {
	if k.extents, err = storage.ReadExtents(k.FS, k.Path); !errors.Is(err, format.ErrCorrupt) {
		return err
	}
	r.add(Corrupt, filepath.Join(k.Path, format.DurableName),
		*format.Corruptf(-1, model.NoOffset, "the next startup cannot detect missing segments", "checksum mismatch"),
		"no repair is needed: a running node rewrites it")
	return nil
}

// identity reads meta.properties and the clean shutdown marker.
func (k *Checker) identity(r *LogDir) error {
	name := filepath.Join(k.Path, format.MetaName)
	m, err := format.InspectMeta(k.FS, name)
	switch d := (*format.CorruptionError)(nil); {
	case errors.As(err, &d):
		r.add(Corrupt, name, *d,
			"no automatic repair: copy it from another log directory of the node and give it a new directory.id")
	case errors.Is(err, fs.ErrNotExist):
		r.add(
			Corrupt,
			name,
			*format.Corruptf(
				-1,
				model.NoOffset,
				"a node cannot start with this log directory unless the directory is empty",
				"the file is missing",
			),
			"",
		)
	case err != nil:
		return err
	}
	r.Meta = m
	if r.Clean, _, err = format.ReadClean(k.FS, k.Path); err != nil {
		return err
	}
	name = filepath.Join(k.Path, format.CleanName)
	d := (*format.CorruptionError)(nil)
	// The marker's existence alone means a clean shutdown, so invalid content is only a note.
	if r.Clean {
		if _, err := format.InspectClean(k.FS, name); errors.As(err, &d) {
			r.add(Note, name, *d, "")
		}
	}
	return nil
}

func (r *LogDir) add(g Severity, file string, d format.CorruptionError, repair string) {
	r.Findings = append(r.Findings, Finding{Severity: g, File: file, CorruptionError: d, Repair: repair})
}

// offsets reads one of the log directory's offset checkpoints.
func (k *Checker) offsets(r *LogDir, file string) (map[model.TopicPartition]model.Offset, error) {
	name := filepath.Join(k.Path, file)
	found := make(map[model.TopicPartition]model.Offset)
	list, err := format.InspectOffsets(k.FS, name)
	if d := (*format.CorruptionError)(nil); errors.As(err, &d) {
		d.Means = map[string]string{
			format.RecoveryName: "startup treats it as empty and, after an unclean shutdown, scans every log in full",
			format.StartName:    "startup treats it as empty, so deleted records may become readable again",
			format.CleanerName:  "startup treats it as empty, so compaction restarts from each log start offset",
			format.HighWatermarkName: "startup treats it as empty, so each high watermark is the log start offset " +
				"until replication advances it",
		}[file]
		r.add(Corrupt, name, *d, "no repair is needed: a running node rewrites it")
		return found, nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	seen := make(map[model.TopicPartition]bool)
	for _, e := range list {
		if seen[e.TopicPartition] {
			r.add(
				Corrupt,
				name,
				*format.Corruptf(-1, model.NoOffset, "the last entry takes effect",
					"duplicate entry for %s", e.TopicPartition),
				"no repair is needed: a running node rewrites it",
			)
		}
		seen[e.TopicPartition] = true
		found[e.TopicPartition] = e.Offset
	}
	return found, nil
}

// file reports a temporary or unrecognized top-level file of the log directory as an informational
// finding.
func (k *Checker) file(r *LogDir, path string) {
	switch name := filepath.Base(path); {
	case name == format.MarkerName, name == format.LockName, name == format.IncarnationName, name == format.ClockFile,
		name == format.DurableName, name == format.SummaryName, name == format.BallastFile, name == format.SamplesFile,
		name == format.ProbeFile, name == format.MetadataMarkFile, format.KindOf(path) == format.OffsetFile,
		format.KindOf(path) == format.MetaFile, format.KindOf(path) == format.CleanFile, name == format.TuningFile,
		name == format.EventsFile, name == format.OtherHistoryFile:
		if s, ok := leftover(name); ok {
			k.addNote(r, path, "temporary file of "+strings.TrimSuffix(name, s)+", left by an interrupted write")
		}
	case format.KindOf(path) == format.JournalFile && strings.Contains(name, format.QuarantinedJournal):
		if _, err := k.disk.Stat(path); err == nil { // otherwise only the preview of the replay has created it
			k.addNote(r, path,
				"journal file that could not be replayed in full; `ottla dump` lists its entries. The node deletes it after a week")
		}
	case strings.HasSuffix(name, format.TmpSuffix):
		k.addNote(r, path,
			"temporary file of "+strings.TrimSuffix(name, format.TmpSuffix)+", left by an interrupted write")
	default:
		k.addNote(r, path, "unrecognized file in the log directory")
	}
}

// otherDir reports a subdirectory that is not the directory of a current partition.
func (k *Checker) otherDir(r *LogDir, path string) {
	switch name := filepath.Base(path); {
	case strings.HasSuffix(name, format.DeleteSuffix) && storage.IsKept(k.FS, path):
		k.addNote(r, path, "log of a deleted topic, kept for `ottla topic undelete`; it is not checked")
	case strings.HasSuffix(name, format.DeleteSuffix):
		r.Changes = append(r.Changes, Change{
			File: path,
			What: "is removed: its topic was deleted or its partition has moved",
		})
	case strings.HasSuffix(name, format.StraySuffix):
		k.addNote(r, path,
			"stray partition that the cluster metadata did not assign here; startup ignores it. Remove it if its records are not needed")
	case strings.HasSuffix(name, format.FutureSuffix):
		k.addNote(r, path, "future replica: an incomplete copy of a partition that is moving to this log directory")
	case format.IsClutter(name), name == "remote-log-index-cache":
	default:
		k.addNote(r, path, "not a partition directory")
	}
}

// addNote adds an informational finding about the log directory, unless only one of its logs is being checked.
func (k *Checker) addNote(r *LogDir, path, what string) {
	if k.only == "" {
		r.add(Note, path, format.CorruptionError{Pos: -1, Offset: model.NoOffset, What: what}, "")
	}
}

// checkPoints compares the offset checkpoints with the log end offsets after the next startup.
func (k *Checker) checkPoints(r *LogDir) {
	logs := make(map[model.TopicPartition]*Log, len(r.Logs))
	for _, c := range r.Logs {
		if filepath.Base(c.Dir) == c.TopicPartition.String() { // excludes the Raft log, which is not a partition
			logs[c.TopicPartition] = c
		}
	}
	for _, x := range []struct {
		file, what, means string
		offsets           map[model.TopicPartition]model.Offset
		grade             func() Severity
	}{
		{
			format.RecoveryName,
			"the recovery point",
			"records appended below that offset would not be verified after a crash",
			k.points.recovery,
			func() Severity { return Recoverable },
		},
		{format.HighWatermarkName, "the high watermark", "", k.highs, func() Severity {
			if r.Clean {
				return Corrupt // this cannot happen after a clean shutdown
			}
			return Note
		}},
		{
			format.CleanerName,
			"the cleaner offset",
			"startup resets it to the log start offset",
			k.points.cleaned,
			func() Severity { return Note },
		},
	} {
		name := filepath.Join(k.Path, x.file)
		for _, tp := range format.SortedPartitions(x.offsets) {
			c := logs[tp]
			if c == nil && k.only == "" {
				r.add(
					Note,
					name,
					format.CorruptionError{
						Pos:    -1,
						Offset: x.offsets[tp],
						What:   fmt.Sprintf("the checkpoint lists %s, which has no partition directory here", tp),
					},
					"",
				)
			}
			if c == nil || c.Fails != nil || x.offsets[tp] <= c.End {
				continue
			}
			f := Finding{
				Severity: x.grade(),
				File:     name,
				CorruptionError: *format.Corruptf(-1, x.offsets[tp], x.means, "%s of %s is %d, but its log ends at %d",
					x.what, tp, x.offsets[tp], c.End),
			}
			switch {
			case x.file == format.RecoveryName:
				f.Repair = "it is lowered to the log end offset"
			case f.Severity == Corrupt:
				f.Means = "records that consumers may have read are lost"
				f.Repair = "startup or a repair lowers it to the log end offset"
			case x.file == format.HighWatermarkName:
				f.Means = "this replica lost unflushed records in a crash, but other replicas may have them; " +
					"startup lowers the high watermark"
			}
			c.Findings = append(c.Findings, f)
		}
	}
}

// lowerPoints lowers each checkpointed offset that is above its log end offset. Recovery would otherwise not verify the
// records that are later appended below the old recovery point (invariant D7 of package storage).
func (k *Checker) lowerPoints(r *LogDir) error {
	if k.alone {
		return nil
	}
	for _, x := range []struct {
		file    string
		offsets map[model.TopicPartition]model.Offset
	}{
		{format.RecoveryName, k.points.recovery},
		{format.CleanerName, k.points.cleaned},
		{format.HighWatermarkName, k.highs},
	} {
		changed := false
		for _, c := range r.Logs {
			at, ok := x.offsets[c.TopicPartition]
			if ok && c.Fails == nil && at > c.End && filepath.Base(c.Dir) == c.TopicPartition.String() {
				x.offsets[c.TopicPartition] = c.End
				changed = true
			}
		}
		if !changed {
			continue
		}
		err := vfs.WriteFileSync(k.FS, filepath.Join(k.Path, x.file), format.AppendOffsets(nil, x.offsets), 0o644)
		if err != nil {
			return err
		}
	}
	return nil
}
