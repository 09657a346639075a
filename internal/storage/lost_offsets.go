package storage

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync/atomic"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file keeps the list of offsets whose records a log has lost to corruption. Say that a bad sector destroys the
// batch with the offsets 100 to 109 in a log that ends at 5000. Truncating at 100 would discard thousands of intact
// records. The log instead keeps every intact batch and its end offset, and an empty batch takes the place of the
// destroyed batch (salvage.go), so that the segments stay valid for any reader.
//
// Consumers would skip that empty batch without noticing. The range, called a hole, is therefore listed in the file
// ottla-lost-offsets, and reading it fails until the records are restored from another replica (repair_patch.go,
// Repair.Refill) or an operator accepts the loss.

// Hole is a range of offsets, [From, To), whose records a log has lost.
type Hole struct {
	From, To model.Offset

	// Epoch is the leader epoch of the last lost record, or of a later record. A replica that has records of this epoch
	// has an identical log up to that point (KIP-101), so the hole can be filled from it. Epoch is NoEpoch if restoring
	// these offsets would not make the log complete, because they are in its compacted part or at the end of a log that
	// may have been longer.
	Epoch model.Epoch
}

// Loss describes the records that a log is missing. It is immutable.
type Loss struct {
	Holes []Hole // ascending and disjoint

	// Refill is the end offset that the log must reach again after Repair.Refill has truncated it in order to fetch its
	// records from the leader. It is 0 if no refill is in progress.
	Refill model.Offset
}

// Loss returns the log's missing ranges, or nil if it is complete.
func (l *Log) Loss() *Loss { return l.loss.Load().above(l.StartOffset()) }

// above returns a copy of the Loss that omits the lost ranges below start, or nil if nothing
// remains.
func (x *Loss) above(start model.Offset) *Loss {
	if x == nil {
		return nil
	}
	holes := x.Holes
	for len(holes) > 0 && holes[0].To <= start {
		holes = holes[1:]
	}
	if len(holes) == 0 && x.Refill == 0 {
		return nil
	}
	return &Loss{Holes: holes, Refill: x.Refill}
}

// readable returns the offset up to which a reader can read from the given offset without reaching
// lost records. It returns ErrCorrupt if the record at that offset is lost.
func (x *Loss) readable(from, limit model.Offset) (model.Offset, error) {
	for _, h := range x.Holes {
		switch {
		case from < h.From:
			return min(limit, h.From), nil
		case from < h.To:
			return from, fmt.Errorf(
				"%w: offsets %d to %d are lost on this replica; restore them from another replica or run `ottla topic accept-loss`",
				ErrCorrupt, h.From, h.To-1)
		}
	}
	return limit, nil
}

// completeBelow returns ErrCorrupt if records below an offset are lost. x may be nil.
func (x *Loss) completeBelow(offset model.Offset) error {
	if x == nil || len(x.Holes) == 0 || x.Holes[0].From >= offset {
		return nil
	}
	_, err := x.readable(x.Holes[0].From, offset)
	return err
}

// without returns the list of lost ranges with the offsets in [from, to) removed.
func without(holes []Hole, from, to model.Offset) (out []Hole) {
	for _, h := range holes {
		if h.From < from {
			out = append(out, Hole{h.From, min(h.To, from), h.Epoch})
		}
		if h.To > to {
			out = append(out, Hole{max(h.From, to), h.To, h.Epoch})
		}
	}
	return out
}

// with returns the list of lost ranges with h added.
func with(holes []Hole, h Hole) []Hole {
	out := append(without(holes, h.From, h.To), h)
	slices.SortStableFunc(out, func(a, b Hole) int { return cmp.Compare(a.From, b.From) })
	return out
}

// readLoss reads a log's format.LostName file.
func readLoss(fsys vfs.FS, dir string) (x Loss, err error) {
	lines, err := readChecksummed(fsys, filepath.Join(dir, format.LostName))
	if err != nil {
		return x, err
	}
	if _, err := fmt.Sscanf(lines[0], "0 %d", &x.Refill); err != nil {
		return Loss{}, fmt.Errorf("%w: header %q", format.ErrCorrupt, lines[0])
	}
	for _, line := range lines[1:] {
		var h Hole
		if _, err := fmt.Sscanf(line, "%d %d %d", &h.From, &h.To, &h.Epoch); err != nil {
			return Loss{}, fmt.Errorf("%w: line %q", format.ErrCorrupt, line)
		}
		x.Holes = append(x.Holes, h)
	}
	return x, nil
}

// lossFile is a log's list of lost offsets, in memory and in the file format.LostName. Any goroutine may call
// Load. The other methods are for the log's writer, or the goroutine that opens the log, so there is no lock.
type lossFile struct {
	current atomic.Pointer[Loss]
}

// Load returns the list, or nil if there is none. Unlike Log.Loss, it includes offsets below the log start
// offset.
func (f *lossFile) Load() *Loss { return f.current.Load() }

// open reads the file, which must exist. If the file is corrupt, unknown is true, and the caller must assume that any
// offset may be lost.
func (f *lossFile) open(disk *Syncer, dir string) (unknown bool, err error) {
	x, err := readLoss(disk.fs, dir)
	if errors.Is(err, format.ErrCorrupt) {
		disk.corruptions.Inc()
		disk.log.Error("corrupt list of lost offsets; treating the whole log as incomplete", "log", dir, "error", err)
		return true, nil
	}
	f.current.Store(&x)
	return false, err
}

// save durably replaces the list with x.
func (f *lossFile) save(fsys vfs.FS, dir string, x Loss) error {
	name := filepath.Join(dir, format.LostName)
	if len(x.Holes) == 0 && x.Refill == 0 {
		if err := errors.Join(vfs.RemoveIfExists(fsys, name), fsys.SyncDir(dir)); err != nil {
			return err
		}
		f.current.Store(nil)
		return nil
	}
	text := fmt.Appendf(nil, "0 %d\n", int64(x.Refill))
	for _, h := range x.Holes {
		text = fmt.Appendf(text, "%d %d %d\n", int64(h.From), int64(h.To), int32(h.Epoch))
	}
	if err := vfs.WriteFileSync(fsys, name, appendChecksum(text), 0o644); err != nil {
		return err
	}
	f.current.Store(&x)
	return nil
}

// trim forgets the lost offsets outside [first, end), which a truncation has removed from the log.
func (f *lossFile) trim(fsys vfs.FS, dir string, first, end model.Offset) error {
	x := f.Load()
	if x == nil || len(x.Holes) == 0 {
		return nil
	}
	left := Loss{Holes: without(without(x.Holes, end, noLimit), 0, first), Refill: x.Refill}
	if err := f.save(fsys, dir, left); !isNoSpace(err) {
		return err
	}
	f.current.Store(&left) // the file on disk still lists more lost offsets than this, which is safe
	return nil
}

// trimLoss forgets the lost ranges that a truncation has removed from the log.
func (l *Log) trimLoss() error { return l.loss.trim(l.disk.fs, l.dir, l.first(), l.EndOffset()) }
