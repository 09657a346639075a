package point

import (
	"bufio"
	"context"
	"errors"
	"io"
	"iter"
	"slices"

	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/tier/segment"
)

// A restore point has a partition's records in two forms: remote segments of tiered storage, which can have a gigabyte
// each, and pieces, the runs of up to 8 MiB that the backup has copied. This file turns both into one sequence of
// spans, each small enough for one request and one buffer. The Scanner (scan.go) downloads them.
//
// A segment is divided along the blocks in its .meta object. If only the .meta is lost, the records are still intact,
// so the planner finds the boundaries by reading the batch headers itself.

// spanBytes is the size of a full piece, and the most that one request reads of a remote segment.
const spanBytes = 8 << 20

// A span is the part of a partition that one request reads: a piece, or some blocks of a remote segment.
type span struct {
	key      string
	position int64
	sections []section
	sealed   *Extent // the encrypted copy with secrets, if it is to be read instead

	// start and end bound the offsets for which the point uses the object.
	start, end model.Offset
	// damage is set for a span that stands for an unreadable object, and has no sections.
	damage *Damage
}

// A section is a run of batches with one checksum.
type section struct {
	start, end model.Offset
	size       int
	crc        uint32
	hasCRC     bool
	// epoch is the leader epoch of all its batches, or nil if that is unknown.
	epoch *model.Epoch
}

func (s span) size() (size int) {
	for _, part := range s.sections {
		size += part.size
	}
	return size
}

// A planner divides a partition into spans. Its methods return errStopped if yield has returned false.
type planner struct {
	*Reader
	partition Partition
	from      model.Offset
	depth     Depth
	yield     func(span, error) bool
}

var errStopped = errors.New("the caller has stopped")

// spans yields the spans of a partition from an offset on. An error ends the sequence.
func (r *Reader) spans(ctx context.Context, p Partition, from model.Offset, depth Depth) iter.Seq2[span, error] {
	return func(yield func(span, error) bool) {
		pl := &planner{Reader: r, partition: p, from: from, depth: depth, yield: yield}
		if err := pl.all(ctx); err != nil && !errors.Is(err, errStopped) {
			yield(span{}, err)
		}
	}
}

func (pl *planner) emit(s span) error {
	if !pl.yield(s, nil) {
		return errStopped
	}
	return nil
}

// all emits the spans of the remote segments, and then one span for each piece.
func (pl *planner) all(ctx context.Context) error {
	p := pl.partition
	if p.Chain != nil {
		if err := pl.entries(ctx, p.Chain.Entries); err != nil {
			return err
		}
	}
	for _, piece := range p.Pieces {
		if piece.End <= pl.from {
			continue
		}
		if err := piece.check(pl.Point.Cluster); err != nil {
			return err
		}
		whole := section{start: piece.Start, end: piece.End, size: int(piece.Size), crc: piece.CRC, hasCRC: true}
		s := span{
			key:      piece.Object.Key(pl.Point.Cluster),
			position: piece.Position,
			sections: []section{whole},
			start:    max(piece.Start, p.CopyStart()),
			end:      piece.End,
		}
		if pl.Unsealed() {
			s.sealed = piece.Sealed
		}
		if err := pl.emit(s); err != nil {
			return err
		}
	}
	return nil
}

func (pl *planner) entries(ctx context.Context, entries []chain.Entry) error {
	for _, e := range entries {
		if e.End <= pl.from {
			continue
		}
		plan := pl.segment
		if e.Level > 0 {
			plan = pl.index
		}
		if err := plan(ctx, e); err != nil {
			return err
		}
	}
	return nil
}

// spanOf returns a span of an entry's object, still without sections.
func (pl *planner) spanOf(e chain.Entry, suffix string) span {
	return span{key: e.Key + suffix, start: max(e.Start, pl.partition.Start), end: e.End}
}

// unreadable emits a span that reports a damaged object of an entry.
func (pl *planner) unreadable(e chain.Entry, suffix string, lost Loss, cause string) error {
	s := pl.spanOf(e, suffix)
	s.damage = new(pl.partition.damage(lost, s.key, cause))
	if lost == LostRecords {
		s.damage.Start = s.start
		s.damage.End = s.end
	}
	return pl.emit(s)
}

func (p Partition) damage(lost Loss, key, cause string) Damage {
	return Damage{Lost: lost, Topic: p.Topic, Partition: p.Index, Object: key, Cause: cause}
}

// index emits the spans of the segments that an index object lists. If the index is damaged, the keys of these segments
// are unknown, and their whole range is lost.
func (pl *planner) index(ctx context.Context, e chain.Entry) error {
	var below []chain.Entry
	cause, err := pl.diagnose(ctx, func() (err error) {
		below, err = segment.Resolve(ctx, pl.store, e)
		return err
	})
	if err != nil {
		return err
	}
	if cause != "" {
		return pl.unreadable(e, segment.IndexSuffix, LostRecords, cause)
	}
	return pl.entries(ctx, below)
}

// segment emits the spans of one remote segment.
func (pl *planner) segment(ctx context.Context, e chain.Entry) error {
	var meta *segment.Meta
	cause, err := pl.diagnose(ctx, func() (err error) {
		meta, err = segment.ReadMeta(ctx, pl.store, e)
		return err
	})
	if err != nil {
		return err
	}
	if cause != "" {
		if err := pl.unreadable(e, segment.MetaSuffix, LostNothing, cause); err != nil {
			return err
		}
		return pl.segmentWithoutMeta(ctx, e)
	}
	if pl.depth != Content {
		cause, err := pl.checkSize(ctx, e.Key+segment.LogSuffix, meta.Size)
		complete := cause == "" || cause == causeAppended
		switch {
		case err != nil:
			return err
		case pl.depth == Sizes && complete:
			// A span without sections advances the scan without a download. An object that is too short is read even at
			// this depth, to find the lost offsets.
			return pl.emit(pl.spanOf(e, segment.LogSuffix))
		case cause == causeAppended:
			if err := pl.unreadable(e, segment.LogSuffix, LostNothing, cause); err != nil {
				return err
			}
		}
	}
	return pl.group(e, blocksOf(meta))
}

func blocksOf(meta *segment.Meta) []section {
	blocks := make([]section, len(meta.Blocks))
	for i, b := range meta.Blocks {
		size := int(meta.BlockEnd(i) - b.Position)
		blocks[i] = section{start: b.Offset, end: meta.End, size: size, crc: b.CRC, hasCRC: true}
		if i > 0 {
			blocks[i-1].end = b.Offset
		}
	}
	return blocks
}

// group skips the sections of a segment that are outside the wanted offsets, and emits the rest in spans of up to
// spanBytes.
func (pl *planner) group(e chain.Entry, sections []section) error {
	s := pl.spanOf(e, segment.LogSuffix)
	for _, next := range sections {
		if next.start >= e.End {
			break
		}
		if len(s.sections) == 0 && next.end <= max(s.start, pl.from) {
			s.position += int64(next.size)
			continue
		}
		if size := s.size(); size > 0 && size+next.size > spanBytes {
			if err := pl.emit(s); err != nil {
				return err
			}
			s.position += int64(size)
			s.sections = nil
		}
		s.sections = append(s.sections, next)
	}
	return pl.emit(s)
}

// segmentWithoutMeta reads a segment an additional time, to find the boundaries of its batches.
func (pl *planner) segmentWithoutMeta(ctx context.Context, e chain.Entry) error {
	var sections []section
	cause, err := pl.diagnose(ctx, func() error {
		body, err := pl.store.Get(ctx, e.Key+segment.LogSuffix, 0, -1)
		if err != nil {
			return err
		}
		defer body.Close()
		sections, err = divide(bufio.NewReader(body), e)
		return err
	})
	if err != nil {
		return err
	}
	if cause != "" {
		return pl.unreadable(e, segment.LogSuffix, LostRecords, cause)
	}
	return pl.group(e, sections)
}

// divide returns sections that cover a segment up to the end of its entry, from the batch headers alone.
func divide(body *bufio.Reader, e chain.Entry) (sections []section, _ error) {
	current := section{start: e.Start, end: e.End, epoch: epochAt(e, e.Start)}
	next := model.NoOffset
	for next != e.End {
		header, err := body.Peek(batch.HeaderSize)
		if err != nil && err != io.EOF {
			return nil, err
		}
		size, malformed := batch.Peek(header)
		if err != nil || malformed != nil {
			// The section extends into what is unreadable, so that salvage reports the remaining offsets.
			current.size += spanBytes / 2
			break
		}
		b := batch.Batch(header)
		// No checksum covers a base offset, so a section ends only where two consecutive headers agree on the offset.
		isBoundary := b.BaseOffset() == next && current.start <= next && next < e.End
		// Each section has one leader epoch, so that the entry can confirm the epoch of a batch without a neighbor.
		startsEpoch := slices.ContainsFunc(e.Epochs, func(s chain.EpochStart) bool { return s.Start == next })
		if isBoundary && (current.size >= spanBytes/2 || next == e.Start || startsEpoch) {
			current.end = next
			sections = append(sections, current)
			current = section{start: next, end: e.End, epoch: epochAt(e, next)}
		}
		next = b.NextOffset()
		skipped, err := body.Discard(size)
		if err != nil && err != io.EOF {
			return nil, err
		}
		current.size += skipped
	}
	return append(sections, current), nil
}

// epochAt returns the leader epoch of an offset according to an entry, or nil.
func epochAt(e chain.Entry, offset model.Offset) *model.Epoch {
	for _, s := range slices.Backward(e.Epochs) {
		if s.Start <= offset {
			return &s.Epoch
		}
	}
	return nil
}
