package storage

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/scan"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Patch restores records that a log has lost to corruption, with batches from another replica. Say that replica A has
// lost the offsets 100 to 109, and replica B the offsets 500 to 509. If A truncated at 100 to fetch the rest again, it
// would destroy the only copy of 500 to 509. A Patch discards no intact batch, so the two replicas can repair each
// other.
//
// The broker passes the fetched batches to Add, which stages them in a temporary file while the log stays open. Apply
// then closes the log, and rewrites the affected segments with these batches in place of the empty placeholder batches
// that cover the lost offsets.
//
// A Patch is not safe for concurrent use. Call Close when it is no longer needed.
type Patch struct {
	l      *Log
	file   vfs.File // nil until the first batch
	size   int64
	ranges []patchRange // in ascending offset order

	shrinks int64 // the bytes by which the segments merged so far have become smaller
}

// patchRange is a sequence of staged batches that belong to one range of lost offsets and to one
// segment.
type patchRange struct {
	from, to  model.Offset
	epoch     model.Epoch // leader epoch of the first batch
	pos, size int64       // location of the batches in the staging file
	s         *segment
}

const (
	patchFile = "ottla-patch" + format.TmpSuffix

	// maxPatch is the staged size in bytes at which a Patch is full.
	maxPatch = 512 << 20
)

// ErrMisfit is returned by Patch.Add for a batch that does not fit into the lost offsets or into their segment.
var ErrMisfit = errors.New("batch does not match the lost offsets")

// NewPatch returns an empty Patch for the log.
func (r *Repair) NewPatch() *Patch { return &Patch{l: r.log} }

// Len is the number of bytes staged.
func (p *Patch) Len() int64 { return p.size }

// Full reports whether the Patch should be applied before more is added.
func (p *Patch) Full() bool { return p.size >= maxPatch }

// Add stages a batch whose offsets the log has lost. Batches must be added in ascending order, and
// must come from a replica that has records of the lost range's leader epoch (Hole.Epoch).
func (p *Patch) Add(h Hole, b batch.Batch) error {
	l := p.l
	if err := b.Check(); err != nil {
		return err
	}
	l.mu.Lock()
	i := l.findLocked(b.BaseOffset())
	s := l.segments[i]
	size := l.segments[i].size
	limit := l.limit(i)
	l.mu.Unlock()

	n := len(p.ranges)
	inHole := b.BaseOffset() >= h.From && b.NextOffset() <= h.To && b.LeaderEpoch() <= h.Epoch
	inSegment := b.BaseOffset() >= s.base && b.NextOffset() <= limit
	ascends := n == 0 || b.BaseOffset() >= p.ranges[n-1].to
	// An index entry has 32 bits each for the relative offset and the position.
	indexable := !IsWideGap(s.base, b.LastOffset()) && size+p.size+int64(len(b)) <= math.MaxInt32
	if !inHole || !inSegment || !ascends || !indexable {
		return fmt.Errorf("%w: offsets %d to %d of epoch %d",
			ErrMisfit, b.BaseOffset(), b.LastOffset(), b.LeaderEpoch())
	}

	if err := l.disk.admit(int64(len(b)), true); err != nil {
		return err
	}
	if p.file == nil {
		f, err := l.disk.fs.OpenFile(filepath.Join(l.dir, patchFile), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
		if err != nil {
			return err
		}
		p.file = f
	}
	if _, err := p.file.WriteAt(b, p.size); err != nil {
		return err
	}

	// Extend the last range if the batch continues it within the same segment.
	if n == 0 || p.ranges[n-1].to != b.BaseOffset() || p.ranges[n-1].s != s {
		p.ranges = append(p.ranges, patchRange{from: b.BaseOffset(), epoch: b.LeaderEpoch(), pos: p.size, s: s})
	}
	r := &p.ranges[len(p.ranges)-1]
	r.to = b.NextOffset()
	r.size = r.size + int64(len(b))
	p.size = p.size + int64(len(b))
	return nil
}

// Apply merges the staged batches into the log. As with Recover, a new Log replaces the old one and
// is passed to the callback taken.
func (p *Patch) Apply(o LogOptions, taken func(*Log)) error { return p.l.repair.reopen(o, p, taken) }

// Close removes the staging file.
func (p *Patch) Close() {
	if p.file != nil {
		_ = p.file.Close()
		_ = vfs.RemoveIfExists(p.l.disk.fs, filepath.Join(p.l.dir, patchFile)) // opening the log removes it too
	}
}

func (p *Patch) touches(s *segment) bool {
	return slices.ContainsFunc(p.ranges, func(r patchRange) bool { return r.s == s })
}

// merge rewrites the segments of the closed log with the staged batches. The list of lost offsets
// is updated last, so that after a crash the same records are restored again.
func (p *Patch) merge(q *recoveryCheck) error {
	l := p.l
	old := p.l.loss.Load()
	// Retention may have removed segments since the batches were staged.
	p.ranges = slices.DeleteFunc(p.ranges, func(r patchRange) bool { return !slices.Contains(l.segments, r.s) })
	if old == nil || len(p.ranges) == 0 {
		return nil
	}
	if err := p.invalidate(q); err != nil {
		return err
	}
	x := *old
	for _, s := range l.segments {
		ranges := slices.DeleteFunc(slices.Clone(p.ranges), func(r patchRange) bool { return r.s != s })
		if len(ranges) == 0 {
			continue
		}
		if err := p.mergeSegment(s, ranges); corruptOrMissing(err) {
			q.all = true // the segment has new corruption elsewhere, which recovery must salvage first
			continue
		} else if err != nil {
			return err
		}
		for _, r := range ranges {
			x.Holes = without(x.Holes, r.from, r.to)
		}
	}
	return l.loss.save(l.disk.fs, l.dir, x)
}

// invalidate removes the files that were derived from the log while it lacked the lost records: the
// indexes of later segments, producer snapshots and leader epochs. Recovery rebuilds them.
func (p *Patch) invalidate(q *recoveryCheck) error {
	l := p.l
	first := p.ranges[0]
	q.recorded.bytes = -1
	q.recorded.syncedEpoch = model.NoEpoch

	// Recovery scans every segment that has no offset index, also after a crash. The later segments need the scan too,
	// because a restored batch can change their aborted transactions.
	for _, s := range l.segments[slices.Index(l.segments, first.s):] {
		if err := vfs.RemoveIfExists(l.disk.fs, l.name(s.base, format.IndexSuffix)); err != nil {
			return err
		}
	}
	err := errors.Join(l.dropSnapshots(func(at model.Offset) bool { return at > first.from }), l.disk.fs.SyncDir(l.dir))
	if err != nil {
		return err
	}

	kept := slices.Clone(l.epochs)
	kept.cutEnd(first.from)
	q.epochsTo = first.from
	return l.writeEpochs(kept)
}

// mergeSegment rewrites one segment, with the staged ranges in place of the batches that they overlap.
func (p *Patch) mergeSegment(s *segment, ranges []patchRange) error {
	var rest []batch.Batch
	p.l.mu.Lock()
	want := p.l.expectLocked()
	limit := p.l.limit(p.l.findLocked(s.base))
	gen := p.l.gen
	p.l.mu.Unlock()
	err := rewriteSegment(p.l.disk.fs, p.l.dir, s.base, func(w io.Writer, src vfs.File) (err error) {
		if src == nil {
			return os.ErrNotExist
		}
		m := merger{w: w, staged: p.file, ranges: ranges, end: s.base, onlyEmpty: true}
		r := scan.New(scan.File{Reader: src, Size: s.size, Base: s.base, Limit: limit, Evidence: &want})
		for err == nil {
			var b batch.Batch
			if b, err = r.Next(); err == nil {
				err = m.take(b)
			}
		}
		if err == io.EOF {
			err = m.flush(noLimit)
		}
		if err != nil {
			return err
		}
		rest = m.rest
		// A segment usually grows, but the restored batches of a compacted log can be smaller than their placeholders.
		p.shrinks += max(s.size-m.written, 0)
		return p.l.announce(&resize{shrinks: p.shrinks}, gen)
	})
	if err != nil || len(rest) == 0 {
		return err
	}

	// The segment had only placeholders, and some remain after the restored batches. They get a segment of their own,
	// so that several patches do not restore a long range of lost offsets into one huge segment.
	return rewriteSegment(p.l.disk.fs, p.l.dir, rest[0].BaseOffset(), func(w io.Writer, _ vfs.File) error {
		_, err := w.Write(slices.Concat(rest...))
		return err
	})
}

// merger merges a segment's batches with staged ranges.
type merger struct {
	w         io.Writer
	staged    io.ReaderAt
	ranges    []patchRange  // not written yet
	end       model.Offset  // end offset of the batches written so far
	onlyEmpty bool          // the segment has had only empty placeholder batches so far
	rest      []batch.Batch // empty placeholder batches after the last staged range, not written yet
	written   int64         // bytes
}

// flush writes the staged ranges that begin at or below an offset.
func (m *merger) flush(at model.Offset) error {
	for ; len(m.ranges) > 0 && m.ranges[0].from <= max(at, m.end); m.ranges = m.ranges[1:] {
		r := m.ranges[0]
		if err := copyRange(m.w, m.staged, r.pos, r.pos+r.size); err != nil {
			return err
		}
		m.end = r.to
		m.written += r.size
	}
	return nil
}

// take writes the parts of an existing batch that no staged range replaces.
func (m *merger) take(b batch.Batch) error {
	m.onlyEmpty = m.onlyEmpty && b.Count() == 0
	for {
		if err := m.flush(b.BaseOffset()); err != nil {
			return err
		}
		from := max(m.end, b.BaseOffset())
		to := b.NextOffset()
		epoch := b.LeaderEpoch()
		if from >= to {
			return nil
		}
		if len(m.ranges) > 0 {
			to = min(to, m.ranges[0].from)
			epoch = min(epoch, m.ranges[0].epoch) // epochs must not descend from a placeholder to the staged batch
		}
		// If staged batches replace only some of b's offsets, a smaller placeholder covers the others.
		part := b
		if from != b.BaseOffset() || to != b.NextOffset() || IsPlaceholder(b) {
			part = Placeholder(from, to, epoch)
		}
		m.end = to
		m.rest = append(m.rest, part)
		// Hold trailing placeholders back for mergeSegment. They are copied because the scanner reuses b's memory.
		if m.onlyEmpty && len(m.ranges) == 0 {
			m.rest[len(m.rest)-1] = slices.Clone(part)
			continue
		}
		for _, part := range m.rest {
			if _, err := m.w.Write(part); err != nil {
				return err
			}
			m.written += int64(len(part))
		}
		m.rest = m.rest[:0]
	}
}
