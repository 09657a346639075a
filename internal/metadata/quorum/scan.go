package quorum

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/scan"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file reads the quorum's files without changing them. Opening a log truncates it at the first invalid batch. That
// is right for a write that a crash interrupted, but if a byte in entry 5 of 100 has changed, it silently drops 96
// acknowledged entries. A start therefore scans the logs first. A scan reports the first damage and continues behind
// it, because valid batches there show how far the log once went. dircheck.go draws the conclusions.

// damage describes the first corrupt position in a file.
type damage struct {
	file string // "" if the file or a part of a log is missing
	pos  int64
	why  error
	// torn means that the file ends in the middle of a batch or in zeros, as after an interrupted
	// write.
	torn bool
}

// segments returns the paths and base offsets of a log's segments, in order.
func segments(fsys vfs.FS, dir string) (names []string, bases []model.Offset, err error) {
	list, err := fsys.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil, nil
	}
	for _, e := range list {
		if base, ok := format.BaseOf(e.Name()); ok && strings.HasSuffix(e.Name(), ".log") {
			names = append(names, join(dir, e.Name()))
			bases = append(bases, base)
		}
	}
	return names, bases, err
}

// A placement says how far the position of a batch with a valid checksum can be trusted.
type placement int8

const (
	beforeDamage placement = iota // no corruption precedes it
	afterDamage                   // the scanner has found it after corruption
	stranded                      // it lies in a damaged range, so its base offset and epoch may be wrong
)

// scanLog calls visit for every batch of a log that has a valid checksum, and returns the first
// corrupt position. If visit returns an error, the batch counts as corrupt. The batch is valid only
// until visit returns.
func scanLog(fsys vfs.FS, dir string, visit func(batch.Batch, placement) error) (first *damage, err error) {
	names, bases, err := segments(fsys, dir)
	if err != nil || len(names) == 0 {
		return nil, err
	}
	next := bases[0]
	for i, name := range names {
		if first == nil && bases[i] != next {
			first = &damage{file: name, why: fmt.Errorf("the segment starts at offset %d, expected %d", bases[i], next)}
		}
		file := scan.File{Base: bases[i], Evidence: &scan.Evidence{}}
		if i+1 < len(bases) {
			file.Limit = bases[i+1]
		}
		first, err = scanFile(fsys, name, file, first, func(b batch.Batch, p placement) error {
			if p == beforeDamage && b.BaseOffset() != next { // the quorum's logs are never compacted
				return fmt.Errorf("batch at offset %d, expected %d", b.BaseOffset(), next)
			}
			next = b.NextOffset()
			return visit(b, p)
		})
		if err != nil {
			return nil, err
		}
	}
	return first, nil
}

// scanFile is like scanLog for a single file. file tells the scanner which offsets to expect. first is the damage found
// in an earlier segment, if any, and is then also the result.
func scanFile(
	fsys vfs.FS, name string, file scan.File, first *damage, visit func(batch.Batch, placement) error,
) (*damage, error) {
	err := format.WithFile(fsys, name, func(f vfs.File, size int64) error {
		file.Reader = f
		file.Size = size
		s := scan.New(file)
		for r, err := range s.Ranges() {
			switch d := r.Damage; {
			case err != nil:
				return err
			case d == nil && first == nil:
				if why := visit(r.Batch, beforeDamage); why != nil {
					first = &damage{file: name, pos: r.Pos, why: why}
				}
				continue
			case d == nil:
				// A valid batch follows the damage, so the damage is not just an unfinished last write.
				first.torn = false
				_ = visit(r.Batch, afterDamage) // only the first damage is reported
				continue
			case first == nil:
				first = &damage{file: name, pos: r.Pos, why: d, torn: d.Kind == scan.Truncated || d.Kind == scan.Zeros}
			}
			// A damaged range can contain batches whose checksums are valid but whose offsets do not fit.
			for b, err := range s.Stranded(r) {
				if err != nil {
					return err
				}
				first.torn = false
				_ = visit(b, stranded)
			}
		}
		return nil
	})
	return first, err
}

// checkSnapshot verifies a snapshot's checksums and its footer.
func checkSnapshot(fsys vfs.FS, name string, codecs *batch.Codecs) (first *damage, err error) {
	footer := false
	unordered := scan.File{Unordered: true} // loading a snapshot ignores its offsets
	first, err = scanFile(fsys, name, unordered, nil, func(b batch.Batch, _ placement) (err error) {
		// The footer counts only if it is in the last batch.
		footer = false
		if b.Control() {
			_, footer, err = snapshotControls(codecs, b)
		}
		return err
	})
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return &damage{why: fmt.Errorf("%s is missing", name)}, nil
	case first == nil && !footer:
		first = &damage{file: name, why: errors.New("it has no footer")}
	}
	return first, err
}

// raftScan is the result of scanning the files of the Raft log.
type raftScan struct {
	damage *damage
	// first and last are the indexes of the first and last entry before any corruption. end is the metadata log offset
	// after the entry at last.
	first, last uint64
	end         model.Offset
	// epochs holds the metadata log offset at which each term starts, for the entries before any
	// corruption.
	epochs []SnapshotID

	// The remaining fields also cover the valid entries after the first corrupt position.
	newest    position
	newestEnd model.Offset
	gap       bool     // entries are missing after the last entry that has data
	members   *members // from the last membership change
}

// scanRaftFiles reads the Raft log. If st is not nil, the terms of the entries are checked against
// it, because a batch's checksum covers neither its offset nor its epoch.
func scanRaftFiles(fsys vfs.FS, dir string, codecs *batch.Codecs, st *state) (s raftScan, err error) {
	s.damage, err = scanLog(fsys, join(dir, raftDirName), func(b batch.Batch, p placement) error {
		intact := p == beforeDamage
		at, data, m, err := checkEntry(codecs, b)
		switch {
		case err != nil:
			return err
		case p == stranded && (s.newest.index == 0 || at.index != s.newest.index+1):
			// Nothing confirms the entry's index, but its checksum covers the offsets of its records.
			if len(data) > 0 {
				end, _ := endOf(data)
				s.newestEnd = max(s.newestEnd, end)
			}
			return nil
		case at.index <= s.newest.index || at.term < s.newest.term || st != nil && !st.admits(at):
			return fmt.Errorf("entry %d cannot have term %d", at.index, at.term)
		}
		// Missing entries may have held records, so newestEnd may be too low. A later entry with data settles that,
		// because its batches carry their offsets.
		s.gap = s.gap || at.index != s.newest.index+1 && (s.newest.index > 0 || !intact)
		s.newest = at
		if m != nil {
			s.members = m
		}
		if len(data) > 0 {
			s.newestEnd, _ = endOf(data) // cannot fail: checkEntry has validated the batches
			s.gap = false
		}
		if !intact {
			return nil
		}
		s.last = at.index
		s.end = s.newestEnd
		if s.first == 0 {
			s.first = at.index
		}
		if n := len(s.epochs); len(data) > 0 && (n == 0 || s.epochs[n-1].Epoch != b.LeaderEpoch()) {
			s.epochs = append(s.epochs, SnapshotID{batch.Batch(data).BaseOffset(), b.LeaderEpoch()})
		}
		return nil
	})
	return s, err
}

// checkEntry decodes an entry and checks the metadata batches in it.
func checkEntry(codecs *batch.Codecs, b batch.Batch) (at position, data []byte, m *members, err error) {
	e, err := decodeEntry(codecs, b)
	if err != nil {
		return at, nil, nil, err
	}
	if data, m, err = readEntry(e); err != nil {
		return at, nil, nil, err
	}
	return position{e.GetIndex(), e.GetTerm()}, data, m, eachBatch(data, func(in batch.Batch) error {
		if in.LeaderEpoch() != b.LeaderEpoch() {
			return fmt.Errorf("entry %d has term %d, its records have epoch %d",
				e.GetIndex(), e.GetTerm(), in.LeaderEpoch())
		}
		return nil
	})
}

// admits reports whether an entry's term is consistent with the terms recorded in the state file.
func (st *state) admits(at position) bool {
	for _, known := range []position{st.trim, st.at, st.synced.last} {
		if at.index == known.index && at.term != known.term {
			return false
		}
	}
	return at.term <= st.term
}

// epochAt returns the leader epoch of a metadata log offset, if an intact Raft entry contains that
// offset.
func (s *raftScan) epochAt(offset model.Offset) (model.Epoch, bool) {
	i, found := slices.BinarySearchFunc(s.epochs, offset, func(e SnapshotID, o model.Offset) int {
		return int(e.End - o)
	})
	if !found {
		i--
	}
	if i < 0 || offset >= s.end {
		return 0, false
	}
	return s.epochs[i].Epoch, true
}

// metaScan is the result of scanning the files of the metadata log.
type metaScan struct {
	damage *damage
	end    model.Offset // end offset of the batches before any corruption
	epoch  model.Epoch  // leader epoch of the last batch before any corruption
}

// scanMetaFiles reads the metadata log. It calls check for every batch with a valid checksum, and
// check may reject the batch.
func scanMetaFiles(fsys vfs.FS, dir string, check func(batch.Batch) error) (s metaScan, err error) {
	s.damage, err = scanLog(fsys, dir, func(b batch.Batch, p placement) error {
		if err := check(b); err != nil || p != beforeDamage {
			return err
		}
		if b.LeaderEpoch() < s.epoch {
			return fmt.Errorf("offset %d has epoch %d after epoch %d", b.BaseOffset(), b.LeaderEpoch(), s.epoch)
		}
		s.end = b.NextOffset()
		s.epoch = b.LeaderEpoch()
		return nil
	})
	return s, err
}
