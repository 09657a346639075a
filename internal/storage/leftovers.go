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

// cleanUp completes or rolls back file operations that a crash interrupted, and returns the
// remaining file names:
//
//   - .deleted and .tmp files are removed, except for the journal's markers, which recovery needs.
//   - .cleaned files belong to an unfinished compaction. They are removed, as are the .swap files
//     at or above the lowest .cleaned offset, which belong to the same compaction.
//   - Other .swap files belong to a finished compaction. The segments that they replace are
//     removed, and then they are renamed. Both steps are idempotent.
//   - Index files without a .log file are removed.
func (l *Log) cleanUp(names map[string]bool, q *recoveryCheck) (map[string]bool, error) {
	changed := false
	remove := func(name string) error {
		delete(names, name)
		changed = true
		return removeFile(l.disk.fs, filepath.Join(l.dir, name))
	}

	minCleaned := model.Offset(math.MaxInt64)
	var swaps, cleaned []string
	for name := range names {
		base, _, isSegment := format.ParseName(name)
		switch {
		case isMarker(name):
		case strings.HasSuffix(name, format.CleanedSuffix):
			if isSegment {
				minCleaned = min(minCleaned, base)
			}
			cleaned = append(cleaned, name)
		case strings.HasSuffix(name, format.DeletedSuffix), strings.HasSuffix(name, format.TmpSuffix):
			if err := remove(name); err != nil {
				return nil, err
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
		} else if err := remove(name); err != nil {
			return nil, err
		}
	}
	if changed && len(cleaned) > 0 {
		if err := l.disk.fs.SyncDir(l.dir); err != nil {
			return nil, err
		}
	}
	for _, name := range cleaned {
		if err := remove(name); err != nil {
			return nil, err
		}
	}

	if len(finished) > 0 {
		if err := l.swap(q, names, finished, remove); err != nil {
			return nil, err
		}
	}

	for name := range names {
		base, suffix, ok := format.ParseName(name)
		isIndex := suffix == format.IndexSuffix || suffix == format.TimeSuffix || suffix == format.TxnSuffix
		if !ok || !isIndex {
			continue
		}
		if !names[format.SegmentName(base, format.LogSuffix)] {
			if err := remove(name); err != nil {
				return nil, err
			}
		}
	}
	if changed {
		return names, l.disk.fs.SyncDir(l.dir)
	}
	return names, nil
}

// swap replaces the source segments of a compaction with its output.
func (l *Log) swap(q *recoveryCheck, names map[string]bool, swaps []string, remove func(string) error) error {
	from := model.Offset(math.MaxInt64)
	to := model.Offset(0)
	for _, name := range swaps {
		base, suffix, _ := format.ParseName(name)
		if suffix != format.LogSuffix+format.SwapSuffix {
			continue
		}
		next, valid, err := l.endOfSwap(names, base)
		if err != nil {
			return err
		}
		q.all = q.all || !valid
		// always replace the first segment, even if the output is empty
		from = min(from, base)
		to = max(to, next, base+1)
	}

	for name := range names {
		base, suffix, ok := format.ParseName(name)
		if !ok || base < from || base >= to || strings.HasSuffix(suffix, format.SwapSuffix) ||
			suffix == format.SnapshotSuffix {
			continue
		}
		if err := remove(name); err != nil {
			return err
		}
	}
	if err := l.disk.fs.SyncDir(l.dir); err != nil {
		return err
	}

	// Durably rename the log first. After another crash, renamed indexes next to a .log.swap would
	// be mistaken for old ones and removed.
	isLog := func(name string) bool { return strings.HasSuffix(name, format.LogSuffix+format.SwapSuffix) }
	for _, logs := range []bool{true, false} {
		for _, name := range swaps {
			if isLog(name) != logs {
				continue
			}
			plain := strings.TrimSuffix(name, format.SwapSuffix)
			if err := l.disk.fs.Rename(filepath.Join(l.dir, name), filepath.Join(l.dir, plain)); err != nil {
				return err
			}
			delete(names, name)
			names[plain] = true
		}
		if err := l.disk.fs.SyncDir(l.dir); err != nil {
			return err
		}
	}
	return nil
}

// endOfSwap returns the offset after the last valid batch of the .log.swap file at base, and
// whether the whole file is valid. The segments below that offset are deleted, so it must not
// come from a corrupt header.
func (l *Log) endOfSwap(names map[string]bool, base model.Offset) (end model.Offset, valid bool, err error) {
	end = base
	valid = true
	err = format.WithFile(
		l.disk.fs,
		l.name(base, format.LogSuffix+format.SwapSuffix),
		func(f vfs.File, size int64) error {
			swap := scan.New(scan.File{Reader: f, Size: size, Base: base, Evidence: &scan.Evidence{}})
			for r, err := range swap.Ranges() {
				unconfirmed := r.Damage == nil && r.From > end && r.Pos+r.Size == size // no later batch confirms its offset
				if err == nil && unconfirmed {
					err = l.matchSource(names, base, r.Batch)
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

// matchSource returns format.ErrCorrupt if b's offsets fall in a segment after the one at base, and
// compaction cannot have produced b from that segment's batch.
func (l *Log) matchSource(names map[string]bool, base model.Offset, b batch.Batch) error {
	source := base
	for name := range names {
		if at, suffix, ok := format.ParseName(name); ok && suffix == format.LogSuffix && at <= b.LastOffset() {
			source = max(source, at)
		}
	}
	if source == base {
		return nil
	}
	return format.WithFile(l.disk.fs, l.name(source, format.LogSuffix), func(f vfs.File, size int64) error {
		// Compaction never includes the active segment.
		matches := false
		for name := range names {
			at, suffix, ok := format.ParseName(name)
			matches = matches || (ok && suffix == format.LogSuffix && at > source)
		}
		err := l.scan(&handle{f: f}, 0, size, func(old batch.Batch, _ int64) bool {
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
