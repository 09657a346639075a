package check

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file predicts how the next start will change a log, and plans its repair, for `ottla log check`. Both run the
// node's real recovery on a vfs.Overlay, which keeps all writes in memory, and then describe the files that differ.
//
// A repair has no code of its own for rebuilding files. To fix a wrong entry in 100.index, it removes that index and
// makes recovery scan segment 100. Such a scan may find more corruption and remove data, so each plan is tried on an
// overlay first, and is rejected if it keeps less than a normal start would. Only the separate plan for --cut gives up
// records: it truncates the log at the first corrupt batch.

// start opens a log as a node does, and closes it again.
func (k *Checker) start(ctx context.Context, fsys vfs.FS, dir string, o storage.LogOptions) (storage.Recovered, error) {
	return storage.RecoverOffline(ctx, fsys, dir, o, k.Codecs)
}

// changes describes the changes that the repair r and the simulated startup after it have made to an overlay. r is
// empty for a startup without a repair.
func (k *Checker) changes(over *vfs.Overlay, t checkTask, s storage.Recovered, r *Repair) ([]Change, error) {
	list, err := over.Changes(t.dir)
	if err != nil {
		return nil, err
	}
	var out []Change
	// The old name of a renamed file is listed as removed, but must not be described as lost data.
	renamed := make(map[string]bool)
	for _, c := range list {
		if c.From != "" && !strings.HasSuffix(c.Path, format.DeletedSuffix) {
			renamed[c.From] = true
		}
	}
	for _, c := range list {
		name := filepath.Base(c.Path)
		x := Change{Severity: Recoverable, File: c.Path, Pos: -1}
		gone := c.Size < 0
		kept, cut := r.keeps(c.Path)
		switch kind := format.KindOf(name); {
		case format.IsGuard(name):
			x.Severity = Note
			x.What = "is removed: it marks the log's entries in the journal as valid until they have been replayed"
		case name == format.ArrivalName:
			x.Severity = Note
			x.What = "is updated: it lists the records whose retention counts from their arrival"
		case name == format.LostName:
			x.What = "lists the lost offsets"
		case name == format.SkippedName:
			x.What = "is replaced: it is corrupt, so followers that may differ will copy the leader's log again"
		case kind == format.SegmentFile && cut: // recovery may have refilled or recreated it, so its size does not show the loss
			if gone || c.Truncated {
				kept = min(kept, max(c.Size, 0))
			}
			err = k.discard(&x, c, kept)
		case kind == format.SegmentFile && !gone && s.Loss != nil && strings.HasSuffix(c.From, format.TmpSuffix),
			kind == format.SegmentFile && s.Loss != nil && c.Was < 0:
			x.What = "is rewritten with its valid batches, and empty batches for the lost offsets"
		case strings.HasSuffix(name, format.TmpSuffix), gone && strings.HasSuffix(name, format.DeletedSuffix):
			x.Severity = Note
			x.What = "is removed: it is a temporary file or was already marked for deletion"
		case strings.HasSuffix(name, format.DeletedSuffix): // renamed for deletion; reported under its old name
			continue
		case strings.HasSuffix(name, format.CleanedSuffix):
			x.What = "is removed: it is from an incomplete compaction whose source segments still exist"
		case strings.HasSuffix(name, format.SwapSuffix) && renamed[c.Path]:
			x.What = "is renamed to complete an interrupted compaction"
		case strings.HasSuffix(name, format.SwapSuffix):
			x.What = "is removed: it is from an incomplete compaction whose source segments still exist"
		case kind == format.SegmentFile:
			err = k.segmentChange(&x, c, renamed[c.Path])
		case kind == format.EpochFile:
			x.Severity, x.What = k.epochChange(over, c.Path, s)
		case kind == format.ProducerFile && gone:
			x.What = "is removed: recovery does not need it"
			if base, _ := format.BaseOf(name); base > s.End {
				x.What = "is removed: it is beyond the log end offset"
			} else if k.snapshotValid(c.Path) { // every startup removes old snapshots
				x.Severity = Note
			}
		case kind == format.TopicIDFile:
			x.What = "is rewritten"
		case gone && c.From == "":
			x.What = "is removed"
		case c.Was < 0:
			x.What = "is recreated"
		default:
			x.What = "is rebuilt from the segment"
		}
		if err != nil {
			return nil, err
		}
		kind := format.KindOf(name)
		if t.options.NoProducers && (kind == format.IndexFile || kind == format.TimeIndexFile) && t.indexesOnly(list) {
			x.Severity = Note // every startup scans this log and rebuilds its indexes
		}
		out = append(out, x)
	}
	return out, nil
}

// snapshotValid reports whether a producer snapshot can be read.
func (k *Checker) snapshotValid(path string) bool {
	for _, err := range format.InspectProducers(k.FS, path) {
		if err != nil {
			return false
		}
	}
	return true
}

// indexesOnly reports whether all changed files are indexes.
func (t checkTask) indexesOnly(list []vfs.Changed) bool {
	return !slices.ContainsFunc(list, func(c vfs.Changed) bool {
		kind := format.KindOf(c.Path)
		return kind != format.IndexFile && kind != format.TimeIndexFile
	})
}

// segmentChange fills in x with a description of the change to a segment file.
func (k *Checker) segmentChange(x *Change, c vfs.Changed, renamed bool) error {
	switch {
	case c.From != "":
		x.What = "is created by renaming " + filepath.Base(c.From)
	case renamed && c.Was == 0: // recovery empties a segment before it renames it, so any content is discarded
		x.What = "is renamed: the log start offset is above the log end offset"
	case c.Was < 0:
		x.What = "is created empty: the log has no segments"
	case c.Size >= 0 && !c.Truncated:
		x.Pos = c.Size
		x.Bytes = max(c.Was-c.Size, 0)
		x.What = "is changed"
	default:
		return k.discard(x, c, max(c.Size, 0))
	}
	return nil
}

// discard fills in x for a segment file that loses its content from position pos on.
func (k *Checker) discard(x *Change, c vfs.Changed, pos int64) (err error) {
	x.Pos = pos
	x.Bytes = c.Was - pos
	if x.Batches, x.Records, err = format.CountBatches(k.FS, c.Path, x.Pos); err != nil {
		return err
	}
	what := "is truncated at byte " + fmt.Sprint(x.Pos)
	if c.Size < 0 {
		what = "is removed"
	}
	lost := "they contain no intact batch"
	if x.Batches > 0 {
		lost = fmt.Sprintf("they contain %d intact batches with %d records", x.Batches, x.Records)
	}
	x.What = fmt.Sprintf("%s, which discards %d bytes; %s", what, x.Bytes, lost)
	return nil
}

// epochChange returns the severity and description of a change to the leader epoch checkpoint.
// Dropping only an epoch without records is routine, since every startup does so.
func (k *Checker) epochChange(over *vfs.Overlay, path string, s storage.Recovered) (Severity, string) {
	was, err := format.InspectEpochs(k.FS, path)
	now, err2 := format.InspectEpochs(over, path)
	if err != nil || err2 != nil || len(now) > len(was) || !slices.Equal(was[:len(now)], now) {
		return Recoverable, "is rebuilt from the log"
	}
	for _, e := range was[len(now):] {
		if max(e.Start, s.Start) != s.End {
			return Recoverable, "drops the leader epochs that start beyond the log end offset"
		}
	}
	return Note, "drops a leader epoch that has no records"
}

// Repair is the repair plan for one log.
type Repair struct {
	Removes []string // files to remove, which recovery rebuilds or does not need
	Changes []Change // all changes that the repair makes on disk
	Start   model.Offset
	End     model.Offset

	cut     string // the segment to truncate at cutAt before recovery; empty if none
	cutAt   int64
	options storage.LogOptions
}

// keeps reports whether the plan truncates or removes a file, and how many of its bytes it keeps.
func (r *Repair) keeps(path string) (bytes int64, cut bool) {
	if path == r.cut {
		return r.cutAt, true
	}
	return 0, slices.Contains(r.Removes, path)
}

// prepare removes and truncates the plan's files before recovery runs.
func (r *Repair) prepare(fsys vfs.FS) error {
	for _, name := range r.Removes {
		if err := vfs.RemoveIfExists(fsys, name); err != nil {
			return err
		}
		if err := fsys.SyncDir(filepath.Dir(name)); err != nil { // sync each removal, so that a crash preserves their order
			return err
		}
	}
	if r.cut == "" {
		return nil
	}
	f, err := fsys.OpenFile(r.cut, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	err = f.Truncate(r.cutAt)
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// plan computes the repair plans for a log. s is the result of the simulated startup, and left
// holds the corruption that remains after it.
func (k *Checker) plan(ctx context.Context, c *Log, left *logWalk, s storage.Recovered) error {
	// The simplest plan only runs the recovery that the next start would run.
	if c.Fails == nil && slices.ContainsFunc(c.Changes, func(x Change) bool { return x.Severity > Note }) {
		c.Repair = &Repair{Changes: c.Changes, Start: s.Start, End: s.End, options: c.task.options}
	}
	m := left.planRebuild()
	cut := left.firstCut()
	if c.task.options.NoProducers { // never truncate the quorum's logs, which the quorum recovers itself
		cut = nil
	}
	// A plan that also rebuilds the corrupt derived files is better, unless it ends up with less data.
	if len(m.removes) > 0 {
		r := &Repair{Removes: m.removes, options: c.task.options}
		m.walkIn(&r.options)
		got, err := k.try(ctx, c, r)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil && c.Fails == nil && got.End >= s.End && got.Bytes >= s.Bytes:
			c.Repair = r
		default:
			c.suggestCut(m.removes)
		}
	}
	if cut == nil {
		return nil
	}

	// A segment itself is still corrupt, so offer the truncation too.
	r := &Repair{options: c.task.options}
	r.cutHere(left, cut, m)
	_, err := k.try(ctx, c, r)
	if err == nil {
		c.Cut = r
	}
	return ctx.Err()
}

// try runs a repair on an overlay and records its changes in r.
func (k *Checker) try(ctx context.Context, c *Log, r *Repair) (storage.Recovered, error) {
	over := vfs.NewOverlay(k.FS)
	if err := r.prepare(over); err != nil {
		return storage.Recovered{}, err
	}
	s, err := k.start(ctx, over, c.Dir, r.options)
	if err != nil {
		return s, err
	}
	r.Start = s.Start
	r.End = s.End
	r.Changes, err = k.changes(over, c.task, s, r)
	return s, err
}

// firstCut returns the first finding that only truncation can remove, or nil.
func (w *logWalk) firstCut() *Finding {
	var first *Finding
	for i := range w.findings {
		f := &w.findings[i]
		if f.Severity == Corrupt && f.Repair == repairCut &&
			(first == nil || f.File < first.File || f.File == first.File && f.Pos < first.Pos) {
			first = f
		}
	}
	return first
}

// cutHere sets up r to truncate the log at the given finding. Later segments are removed first,
// newest first, so that an interrupted repair leaves a prefix of the log.
func (r *Repair) cutHere(w *logWalk, at *Finding, m rebuildPlan) {
	base, _ := format.BaseOf(at.File)
	var bases []model.Offset
	for name := range w.names {
		b, suffix, ok := format.ParseName(name)
		// A finding without a position concerns the whole segment, which is then removed too.
		if ok && suffix == format.LogSuffix && (b > base || b == base && at.Pos < 0) {
			bases = append(bases, b)
		}
	}
	slices.Sort(bases)
	for _, b := range slices.Backward(bases) {
		r.Removes = append(r.Removes, w.path(format.SegmentName(b, format.LogSuffix)))
	}
	if at.Pos >= 0 {
		r.cut = at.File
		r.cutAt = at.Pos
	}
	for _, name := range m.removes {
		if b, named := format.BaseOf(name); !named || b <= base {
			r.Removes = append(r.Removes, name)
		}
	}
	if m.walk == model.NoOffset || m.walk > base {
		m.walk = base
	}
	m.walkIn(&r.options)
}

// suggestCut sets the suggested fix to truncation in the findings for the given files, which cannot be
// rebuilt.
func (c *Log) suggestCut(files []string) {
	for i := range c.Findings {
		if f := &c.Findings[i]; slices.Contains(files, f.File) && f.Severity == Corrupt {
			f.Repair = repairCut
		}
	}
}

// rebuildPlan lists the corrupt derived files to remove, and the offset from which recovery must
// scan to rebuild them.
type rebuildPlan struct {
	removes []string
	walk    model.Offset // scan from the segment that contains this offset; NoOffset = no scan
}

// walkIn sets the options so that recovery scans the segments whose derived files must be rebuilt.
func (m rebuildPlan) walkIn(o *storage.LogOptions) {
	o.Config.Compact = true // allow offset gaps, so that recovery deletes no segment because of one
	if m.walk != model.NoOffset {
		o.Clean = false
		o.RecoveryPoint = m.walk
	}
}

// planRebuild returns the plan for rebuilding corrupt indexes, leader epochs and producer
// snapshots.
func (w *logWalk) planRebuild() rebuildPlan {
	r := rebuildPlan{walk: model.NoOffset}
	add := func(name string, walk model.Offset) {
		if !slices.Contains(r.removes, name) {
			r.removes = append(r.removes, name)
		}
		if walk != model.NoOffset && (r.walk == model.NoOffset || walk < r.walk) {
			r.walk = walk
		}
	}
	for _, f := range w.findings {
		if f.Severity != Corrupt {
			continue
		}
		base, _ := format.BaseOf(f.File)
		switch f.Repair {
		case repairIndex:
			add(f.File, base)
			// Recovery scans a segment without an offset index, even if the repair is interrupted.
			add(w.path(format.SegmentName(base, format.IndexSuffix)), base)
		case repairEpochs:
			add(f.File, 0)
		case repairSnapshot:
			add(f.File, model.NoOffset)
		}
	}
	return r
}
