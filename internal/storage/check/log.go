package check

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file reads one log from start to end for `ottla log check`. Opening it as a storage.Log would not do: recovery
// skips old segments, and repairs some faults instead of listing them. The scan here changes nothing, and goes on after
// a fault for as long as it can find the next batch. It also decodes the records, so it finds a batch that has a valid
// CRC but, say, 9 records where its header declares 10.
//
// Each batch is read once, and passed to the checks of the indexes (index.go) and of the leader epochs and producer
// state (state.go).

const (
	// maxCheckBatch is the size of the largest batch whose records are checked, which requires
	// loading it into memory. maxCheckBody limits its decompressed size.
	maxCheckBatch = 256 << 20
	maxCheckBody  = 1 << 30
)

// logWalk is one read-only scan of all files of a log, without opening it as a storage.Log.
type logWalk struct {
	k     *Checker
	fs    vfs.FS
	task  checkTask
	err   error // the I/O error that ended the scan
	names map[string]bool

	segments         int
	bytes            int64
	batches, records int64
	findings         []Finding
	more             int // findings omitted after the first maxFindings

	first, next model.Offset // base offset of the first segment; offset after the last batch
	segment     string       // path of the current segment
	limit       model.Offset // base of the next segment
	end         int64        // position after the last batch read from the current segment

	epochs epochWalk
	state  stateWalk
}

// scanLog reads and verifies a log's files. If count is set, it reports progress.
func (k *Checker) scanLog(ctx context.Context, fsys vfs.FS, t checkTask, count bool) *logWalk {
	w := &logWalk{k: k, fs: fsys, task: t, names: make(map[string]bool)}
	list, err := fsys.ReadDir(t.dir)
	if err != nil {
		w.err = err
		return w
	}
	var bases []model.Offset
	for _, e := range list {
		w.names[e.Name()] = true
		w.name(e)
		if base, suffix, ok := format.ParseName(e.Name()); ok && suffix == format.LogSuffix {
			bases = append(bases, base)
		}
	}
	slices.Sort(bases)
	w.segments = len(bases)
	if len(bases) > 0 {
		w.first = bases[0]
		w.next = bases[0]
	}
	w.topicID()

	// The leader epochs and the producer state carry over from one segment to the next.
	w.epochs.open(w)
	w.state.open(w)
	for i, base := range bases {
		if w.err = ctx.Err(); w.err != nil {
			return w
		}
		size := w.bytes
		w.limit = math.MaxInt64
		if i+1 < len(bases) {
			w.limit = bases[i+1]
		}
		w.walk(base, i)
		if w.err != nil {
			return w
		}
		if count {
			k.progress(w.bytes - size)
		}
	}
	// Check the epochs and snapshots that lie after the last batch.
	w.epochs.close(w)
	w.state.close(w)
	return w
}

// add records a finding.
func (w *logWalk) add(g Severity, file string, d *format.CorruptionError, repair string) {
	if len(w.findings) >= maxFindings {
		w.more++
		return
	}
	w.findings = append(w.findings, Finding{Severity: g, File: file, CorruptionError: *d, Repair: repair})
}

// fault records a corruption error as a finding. Any other error, except a missing file, ends the
// scan.
func (w *logWalk) fault(file, repair string, err error) {
	var d *format.CorruptionError
	switch {
	case err == nil:
	case errors.As(err, &d):
		w.add(Corrupt, file, d, repair)
	case !errors.Is(err, fs.ErrNotExist):
		w.err = fmt.Errorf("%s: %w", file, err)
	}
}

// Descriptions of the fix for each kind of corruption. start.go also selects the repair by these values.
const (
	repairIndex    = "a repair rebuilds the segment's indexes"
	repairEpochs   = "a repair rebuilds it from the log"
	repairSnapshot = "a repair removes it; the producer state is rebuilt from an older snapshot and the log"
	repairCut      = "no repair is needed: a running node restores the records from another replica, " +
		"or keeps the intact batches; truncating with --cut also discards this replica's later records"
)

// path returns the path of a file in the log's directory.
func (w *logWalk) path(name string) string { return filepath.Join(w.task.dir, name) }

// name reports an unrecognized file in the log's directory as an informational finding.
func (w *logWalk) name(e fs.DirEntry) {
	name := e.Name()
	_, ok := leftover(name)
	recordsLoss := name == format.LostName || name == format.SkippedName || name == format.QuarantineDir ||
		name == format.SetAsideDir
	if ok || recordsLoss || name == format.ArrivalName || format.KindOf(name) != format.OtherFile {
		return
	}
	if _, ok := format.ParseGap(name); ok {
		return
	}
	// The metadata log's directory also contains the Raft quorum's files.
	if w.task.options.NoProducers &&
		(name == raftDir || strings.HasPrefix(name, "ottla-") ||
			strings.Contains(name, "quorum-state") || strings.Contains(name, ".checkpoint")) {
		return
	}
	w.add(
		Note,
		w.path(name),
		&format.CorruptionError{Pos: -1, Offset: model.NoOffset, What: "unrecognized file; it is ignored"},
		"",
	)
}

// topicID checks partition.metadata.
func (w *logWalk) topicID() {
	if !w.names[format.TopicIDName] {
		if !w.task.options.NoProducers {
			w.add(
				Note,
				w.path(format.TopicIDName),
				format.Corruptf(-1, model.NoOffset, "the next startup creates it", "the file is missing"),
				"",
			)
		}
		return
	}
	_, err := format.InspectTopicID(w.fs, w.path(format.TopicIDName))
	if d := (*format.CorruptionError)(nil); errors.As(err, &d) {
		// A node rewrites the file with the topic ID from the cluster metadata.
		w.add(Recoverable, w.path(format.TopicIDName), d,
			"the next startup rewrites it with the topic ID from the cluster metadata")
		return
	}
	w.fault(w.path(format.TopicIDName), "", err)
}

// walk reads the i-th segment and verifies its indexes against it.
func (w *logWalk) walk(base model.Offset, i int) {
	w.segment = w.path(format.SegmentName(base, format.LogSuffix))
	info, err := w.fs.Stat(w.segment)
	if err != nil {
		w.err = err
		return
	}
	w.bytes += info.Size()
	w.gap(base, i)
	tables := w.tables(base)
	w.end = 0
	none := true
	for b, err := range format.InspectBatches(w.fs, w.segment) {
		if err != nil {
			w.fault(w.segment, repairCut, err)
		} else {
			if none && b.Header.BaseOffset() < base {
				w.add(
					Corrupt,
					w.segment,
					format.Corruptf(b.Pos, b.Header.BaseOffset(), "the file was renamed, or belongs to another log",
						"the first batch starts at offset %d, but the file name has base offset %d",
						b.Header.BaseOffset(),
						base),
					repairCut,
				)
			}
			none = false
			w.batch(&b, tables)
		}
		if w.err != nil {
			break
		}
	}
	for _, t := range tables {
		if w.err == nil {
			t.end(w)
		}
		t.stop()
	}
	if w.err == nil && w.end < info.Size() &&
		!slices.ContainsFunc(w.findings, func(f Finding) bool { return f.File == w.segment && f.Pos >= w.end }) {
		// The zeros are preallocated space or a write lost in a crash. Recovery truncates them.
		w.add(
			Note,
			w.segment,
			&format.CorruptionError{
				Pos:    w.end,
				Offset: model.NoOffset,
				What:   fmt.Sprintf("%d bytes of zeros follow the last batch", info.Size()-w.end),
			},
			"",
		)
	}
}

// gap compares a segment's base offset with the end offset of the previous segment.
func (w *logWalk) gap(base model.Offset, i int) {
	switch {
	case i == 0, storage.IsWideGap(w.next, base): // a gap that is too wide for a segment is left on purpose, by a restore
	case base < w.next:
		w.add(
			Corrupt,
			w.segment,
			format.Corruptf(-1, base,
				"the segments overlap; if recovery scans this segment, it deletes it and all later ones",
				"the segment starts at offset %d, but the previous one ends at %d", base, w.next-1),
			repairCut,
		)
	case base > w.next && !w.task.options.Config.Compact && !w.task.options.NoProducers:
		w.add(
			Note,
			w.segment,
			format.Corruptf(-1, w.next,
				"compaction leaves such gaps; if the topic was never compacted, a segment is lost",
				"no segment contains offsets %d to %d", w.next, base-1),
			"",
		)
		w.state.lost()
	}
}

// batch verifies one batch and passes it to the epoch, producer state and index checks.
func (w *logWalk) batch(b *format.BatchAt, tables []segmentTable) {
	h := b.Header
	w.end = b.Pos + b.Size
	if h.LastOffset() >= w.limit && h.BaseOffset() > w.next { // the CRC does not cover the base offset
		w.add(
			Corrupt,
			w.segment,
			format.Corruptf(b.Pos, h.BaseOffset(), format.MeansOrder,
				"the batch has offsets %d to %d, but the next segment starts at %d",
				h.BaseOffset(), h.LastOffset(), w.limit),
			repairCut,
		)
		w.state.lost()
		return
	}
	// InspectBatches reports this batch itself. The index checks still get it, or they would also report the entries
	// that point to it.
	if h.LastOffsetDelta() < 0 || h.BaseOffset() < 0 || h.Count() < 0 || !b.GoodCRC {
		w.state.lost()
		for _, t := range tables {
			t.batch(w, b)
		}
		w.next = max(w.next, h.NextOffset())
		return
	}
	w.batches++
	w.records += int64(h.Count())
	if h.BaseOffset() > w.next || h.Count() == 0 { // compaction removed records, so the producer state is incomplete
		w.state.lost()
	}
	w.epochs.batch(w, b)
	all, err := b.Load(maxCheckBatch)
	switch {
	case errors.Is(err, batch.ErrTooLarge):
		w.add(
			Note,
			w.segment,
			&format.CorruptionError{
				Pos:    b.Pos,
				Offset: h.BaseOffset(),
				What:   "the batch is too large to check its records",
			},
			"",
		)
		w.state.lost()
	case err != nil:
		w.err = err
		return
	default:
		w.decode(b, all)
		w.state.batch(w, all)
	}
	for _, t := range tables {
		t.batch(w, b)
	}
	w.next = max(w.next, h.NextOffset())
}

// decode decodes and verifies a batch's records.
func (w *logWalk) decode(b *format.BatchAt, all batch.Batch) {
	h := b.Header
	bad := func(offset model.Offset, means, text string, args ...any) {
		w.add(Corrupt, w.segment, format.Corruptf(b.Pos, offset, means, text, args...),
			"no repair is possible: the CRC is valid, so the batch was written this way")
	}
	next := h.BaseOffset()
	n := int32(0)
	newest := batch.NoTimestamp
	for r, err := range w.k.Codecs.Records(all, maxCheckBody) {
		if errors.Is(err, batch.ErrTooLarge) {
			w.add(
				Note,
				w.segment,
				&format.CorruptionError{
					Pos:    b.Pos,
					Offset: h.BaseOffset(),
					What:   "the decompressed batch is too large to check all its records",
				},
				"",
			)
			return
		}
		if err != nil {
			bad(h.BaseOffset(), "consumers fail to read the batch",
				"the batch's records cannot be decoded: %s", format.Reason(err))
			return
		}
		// Compaction leaves gaps within a batch, so the offsets need only ascend.
		if r.Offset < next || r.Offset > h.LastOffset() {
			bad(r.Offset, "consumers may skip records or receive duplicates",
				"a record has offset %d, expected %d to %d", r.Offset, next, h.LastOffset())
			return
		}
		next = r.Offset + 1
		n = n + 1
		newest = max(newest, r.Timestamp)
	}
	if n != h.Count() {
		bad(h.BaseOffset(), "consumers fail to read the batch",
			"the batch header has a record count of %d, but the batch contains %d", h.Count(), n)
	}
	// Only a header timestamp that is too low does harm: a lookup skips the batch because of it.
	if newest > h.MaxTimestamp() {
		bad(h.BaseOffset(), "a lookup by timestamp may miss records",
			"the batch header has max timestamp %d, but a record has timestamp %d", h.MaxTimestamp(), newest)
	}
}
