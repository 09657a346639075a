package quorum

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file reads the quorum's files without changing them. Opening a log truncates it at the first
// invalid batch, so corruption must be detected beforehand.

// A flaw is the first corrupt position in a file.
type flaw struct {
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

// scanLog calls visit for every batch of a log that has a valid checksum, including batches after
// invalid bytes, and returns the first corrupt position. The intact argument tells visit that no
// corruption precedes the batch. If visit returns an error, the batch counts as corrupt. The batch
// is valid only until visit returns.
func scanLog(fsys vfs.FS, dir string, visit func(b batch.Batch, intact bool) error) (first *flaw, err error) {
	names, bases, err := segments(fsys, dir)
	if err != nil {
		return nil, err
	}
	next := model.NoOffset
	for i, name := range names {
		if i == 0 {
			next = bases[0]
		}
		if first == nil && bases[i] != next {
			first = &flaw{file: name, why: fmt.Errorf("the segment starts at offset %d, expected %d", bases[i], next)}
		}
		err := scanFile(fsys, name, &first, func(b batch.Batch) error {
			if first == nil && b.BaseOffset() != next {
				return fmt.Errorf("batch at offset %d, expected %d", b.BaseOffset(), next)
			}
			next = b.NextOffset()
			return visit(b, first == nil)
		})
		if err != nil {
			return nil, err
		}
	}
	return first, nil
}

// scanFile is like scanLog for a single file. It stores the first corrupt position in *first,
// unless that is already set.
func scanFile(fsys vfs.FS, name string, first **flaw, visit func(batch.Batch) error) error {
	f, err := fsys.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	w := &window{f: f}
	if w.size, err = f.Size(); err != nil {
		return err
	}
	for pos := int64(0); pos < w.size && w.err == nil; {
		b, why := w.batch(pos, *first == nil)
		step := int64(1) // search for the next batch
		if why == nil {
			why = visit(b)
			step = int64(len(b))
		}
		switch {
		case *first == nil && why != nil:
			*first = &flaw{file: name, pos: pos, why: why, torn: errors.Is(why, batch.ErrShort) || w.zeros(pos)}
		case *first != nil && b != nil:
			(*first).torn = false // a valid batch follows
		}
		pos += step
	}
	return w.err
}

// window reads a file through a buffer.
type window struct {
	f    io.ReaderAt
	size int64
	from int64 // position of buf[0]
	buf  []byte
	err  error // the read error, if any; after an error the buffer holds zeros
}

const windowBytes = 256 << 10

func (w *window) at(pos int64, n int) []byte {
	if pos < w.from || pos+int64(n) > w.from+int64(len(w.buf)) {
		want := int(min(int64(max(n, windowBytes)), w.size-pos))
		w.from = pos
		w.buf = slices.Grow(w.buf[:0], want)[:want]
		if got, err := w.f.ReadAt(w.buf, pos); got < want {
			clear(w.buf)
			w.err = errors.Join(err, io.ErrUnexpectedEOF)
		}
	}
	return w.buf[pos-w.from:][:n]
}

// batch returns the batch at pos. If expected is false, the caller is searching through invalid
// bytes, and a header with an impossible record count is rejected before the checksum is computed.
func (w *window) batch(pos int64, expected bool) (batch.Batch, error) {
	if w.size-pos < batch.HeaderSize {
		return nil, batch.ErrShort
	}
	head := batch.Batch(w.at(pos, batch.HeaderSize))
	if !expected && (head.Magic() != 2 || head.Count() != head.LastOffsetDelta()+1) {
		return nil, batch.ErrCorrupt
	}
	n, err := batch.Peek(head)
	switch {
	case err != nil:
		return nil, err
	case int64(n) > w.size-pos:
		return nil, batch.ErrShort
	case n > 2*MaxFrame:
		return nil, fmt.Errorf("batch of %d bytes", n)
	}
	b := batch.Batch(w.at(pos, n))
	if err := b.Check(); err != nil {
		return nil, err
	}
	return b, nil
}

// zeros reports whether the file has only zeros from pos on.
func (w *window) zeros(pos int64) bool {
	for ; pos < w.size; pos++ {
		if w.at(pos, 1)[0] != 0 {
			return false
		}
	}
	return true
}

// checkSnapshot verifies a snapshot's checksums and its footer.
func checkSnapshot(fsys vfs.FS, name string, codecs *batch.Codecs) (first *flaw, err error) {
	footer := false
	err = scanFile(fsys, name, &first, func(b batch.Batch) (err error) {
		footer = false
		if b.Control() {
			_, footer, err = snapshotControls(codecs, b)
		}
		return err
	})
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return &flaw{why: fmt.Errorf("%s is missing", name)}, nil
	case first == nil && !footer:
		first = &flaw{file: name, why: errors.New("it has no footer")}
	}
	return first, err
}

// raftScan is the result of scanning the files of the Raft log.
type raftScan struct {
	flaw *flaw
	// first and last are the indexes of the first and last entry before any corruption. end is the
	// metadata log offset after those entries.
	first, last uint64
	end         model.Offset
	// epochs holds the metadata log offset at which each term starts, for the entries before any
	// corruption.
	epochs []SnapshotID

	// The remaining fields also cover the valid entries after the first corrupt position.
	newest    position
	newestEnd model.Offset
	gap       bool     // entries are missing after the last one that has data
	members   *members // from the last membership change
}

// scanRaftFiles reads the Raft log. If st is not nil, the terms of the entries are checked against
// it, because a batch's checksum covers neither its offset nor its epoch.
func scanRaftFiles(fsys vfs.FS, dir string, codecs *batch.Codecs, st *state) (s raftScan, err error) {
	s.flaw, err = scanLog(fsys, join(dir, raftDirName), func(b batch.Batch, intact bool) error {
		at, data, m, err := checkEntry(codecs, b)
		switch {
		case err != nil:
			return err
		case at.index <= s.newest.index || at.term < s.newest.term || st != nil && !st.admits(at):
			return fmt.Errorf("entry %d cannot have term %d", at.index, at.term)
		}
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
	flaw  *flaw
	end   model.Offset // end offset of the batches before any corruption
	epoch model.Epoch  // leader epoch of the last of those batches
}

// scanMetaFiles reads the metadata log. It calls check for every batch with a valid checksum, and
// check may reject the batch.
func scanMetaFiles(fsys vfs.FS, dir string, check func(batch.Batch) error) (s metaScan, err error) {
	s.flaw, err = scanLog(fsys, dir, func(b batch.Batch, intact bool) error {
		if err := check(b); err != nil || !intact {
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
