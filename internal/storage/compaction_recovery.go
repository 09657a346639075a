package storage

import (
	"fmt"
	"math"
	"path/filepath"
	"strings"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/scan"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Compaction replaces several segments with one, in steps (compaction_swap.go). If the node crashes in between, a log's
// directory may contain 0.log, 100.log and also 0.log.swap, which covers the same offsets. Before recovery lists the
// segments, this file brings the directory to the state before or after such an operation. The suffixes decide which.
// If any file of the output is still named .cleaned, the compaction was not committed, and the whole output is removed.
// Otherwise the .swap files replace their source segments.

// leftovers deals with the files that a crash has left in a log's directory. It runs before the log has any
// state, on the goroutine that opens the log, and so needs no lock.
type leftovers struct {
	fs    vfs.FS
	dir   string
	names map[string]bool // the files in dir, kept up to date

	removed     bool // some file was removed
	corruptSwap bool // a compaction's output has invalid batches, so the whole log must be verified
}

func (x *leftovers) remove(name string) error {
	delete(x.names, name)
	x.removed = true
	return vfs.RemoveIfExists(x.fs, filepath.Join(x.dir, name))
}

// cleanUp completes or rolls back file operations that a crash interrupted:
//
//   - .deleted and .tmp files are removed, except for the journal's markers, which recovery needs.
//   - .cleaned files belong to an unfinished compaction. They are removed, as are the .swap files
//     at or above the lowest .cleaned offset, which belong to the same compaction.
//   - Other .swap files belong to a finished compaction. The segments that they replace are
//     removed, and then they are renamed. Both steps are idempotent.
//   - Index files without a .log file are removed.
func (x *leftovers) cleanUp() error {
	minCleaned := model.Offset(math.MaxInt64)
	var swaps, cleaned []string
	for name := range x.names {
		base, _, isSegment := format.ParseName(name)
		switch {
		case isMarker(name): // must come before the .deleted case, because some markers have that suffix
		case strings.HasSuffix(name, format.CleanedSuffix):
			if isSegment {
				minCleaned = min(minCleaned, base)
			}
			cleaned = append(cleaned, name)
		case strings.HasSuffix(name, format.DeletedSuffix), strings.HasSuffix(name, format.TmpSuffix):
			if err := x.remove(name); err != nil {
				return err
			}
		case strings.HasSuffix(name, format.SwapSuffix) && isSegment:
			swaps = append(swaps, name)
		}
	}

	// Remove the .cleaned files last. Without them, a leftover .swap file would count as committed,
	// and a swapped index could replace the old segment's index even without its log.
	var finished []string
	for _, name := range swaps {
		if base, _, _ := format.ParseName(name); base < minCleaned {
			finished = append(finished, name)
		} else if err := x.remove(name); err != nil {
			return err
		}
	}
	if x.removed && len(cleaned) > 0 {
		if err := x.fs.SyncDir(x.dir); err != nil {
			return err
		}
	}
	for _, name := range cleaned {
		if err := x.remove(name); err != nil {
			return err
		}
	}

	if len(finished) > 0 {
		if err := x.swap(finished); err != nil {
			return err
		}
	}

	for name := range x.names {
		base, suffix, ok := format.ParseName(name)
		isIndex := suffix == format.IndexSuffix || suffix == format.TimeSuffix || suffix == format.TxnSuffix
		if !ok || !isIndex {
			continue
		}
		if !x.names[format.SegmentName(base, format.LogSuffix)] {
			if err := x.remove(name); err != nil {
				return err
			}
		}
	}
	if x.removed {
		return x.fs.SyncDir(x.dir)
	}
	return nil
}

// swap replaces the source segments of a compaction with its output.
func (x *leftovers) swap(swaps []string) error {
	// No file lists the source segments. They are the segments whose base offsets lie within the output's offsets.
	from := model.Offset(math.MaxInt64)
	to := model.Offset(0)
	for _, name := range swaps {
		base, suffix, _ := format.ParseName(name)
		if suffix != format.LogSuffix+format.SwapSuffix {
			continue
		}
		next, valid, err := x.endOfSwap(base)
		if err != nil {
			return err
		}
		x.corruptSwap = x.corruptSwap || !valid
		// always replace the first segment, even if the output is empty
		from = min(from, base)
		to = max(to, next, base+1)
	}

	for name := range x.names {
		base, suffix, ok := format.ParseName(name)
		if !ok || base < from || base >= to || strings.HasSuffix(suffix, format.SwapSuffix) ||
			suffix == format.SnapshotSuffix {
			continue
		}
		if err := x.remove(name); err != nil {
			return err
		}
	}
	if err := x.fs.SyncDir(x.dir); err != nil {
		return err
	}

	// Durably rename the log first. After another crash, renamed indexes next to a .log.swap would be mistaken for the
	// old segment's indexes and removed.
	isLog := func(name string) bool { return strings.HasSuffix(name, format.LogSuffix+format.SwapSuffix) }
	for _, logs := range []bool{true, false} {
		for _, name := range swaps {
			if isLog(name) != logs {
				continue
			}
			plain := strings.TrimSuffix(name, format.SwapSuffix)
			if err := x.fs.Rename(filepath.Join(x.dir, name), filepath.Join(x.dir, plain)); err != nil {
				return err
			}
			delete(x.names, name)
			x.names[plain] = true
		}
		if err := x.fs.SyncDir(x.dir); err != nil {
			return err
		}
	}
	return nil
}

// endOfSwap returns the offset after the last valid batch of the .log.swap file at base, and
// whether the whole file is valid. The segments below that offset are deleted, so it must not
// come from a corrupt header.
func (x *leftovers) endOfSwap(base model.Offset) (end model.Offset, valid bool, err error) {
	end = base
	valid = true
	err = format.WithFile(
		x.fs,
		format.SegmentPath(x.dir, base, format.LogSuffix+format.SwapSuffix),
		func(f vfs.File, size int64) error {
			swap := scan.New(scan.File{Reader: f, Size: size, Base: base, Evidence: &scan.Evidence{}})
			for r, err := range swap.Ranges() {
				// No CRC covers a base offset, and no later batch can contradict the last batch of the file. If that
				// batch follows a gap, compare it with the source segment.
				unconfirmed := r.Damage == nil && r.From > end && r.Pos+r.Size == size
				if err == nil && unconfirmed {
					err = x.matchSource(base, r.Batch)
				}
				switch {
				case err != nil && !corrupt(err):
					return err
				case err != nil || r.Damage != nil:
					valid = false
				default:
					end = r.To
				}
			}
			return nil
		},
	)
	return end, valid, err
}

// matchSource checks the offsets of b, a batch of the .swap file at base, against the old segment that has these
// offsets. It returns format.ErrCorrupt if compaction cannot have produced b from that segment.
func (x *leftovers) matchSource(base model.Offset, b batch.Batch) error {
	source := base
	for name := range x.names {
		if at, suffix, ok := format.ParseName(name); ok && suffix == format.LogSuffix && at <= b.LastOffset() {
			source = max(source, at)
		}
	}
	// The first source segment is replaced in any case, so b's offsets cannot cause a wrong deletion.
	if source == base {
		return nil
	}
	path := format.SegmentPath(x.dir, source, format.LogSuffix)
	return format.WithFile(x.fs, path, func(f vfs.File, size int64) error {
		// Compaction never includes the active segment, so the source must have a later segment.
		matches := false
		for name := range x.names {
			at, suffix, ok := format.ParseName(name)
			matches = matches || (ok && suffix == format.LogSuffix && at > source)
		}
		headers := sequential{f: f, buf: make([]byte, scanBuffer)}
		err := headers.scan(0, size, func(old batch.Batch, _ int64) bool {
			if old.LastOffset() < b.BaseOffset() {
				return true
			}
			// Compaction keeps a batch's offsets. It changes the CRC only by removing records or by setting the
			// delete horizon.
			rebuilt := b.Count() < old.Count() || (b.HasHorizon() && !old.HasHorizon())
			matches = matches && old.BaseOffset() == b.BaseOffset() && old.LastOffset() == b.LastOffset() &&
				(rebuilt || old.CRC() == b.CRC())
			return false
		})
		if err == nil && !matches {
			err = fmt.Errorf("%w: the compacted batch at offset %d does not match segment %d",
				format.ErrCorrupt, b.BaseOffset(), source)
		}
		return err
	})
}
