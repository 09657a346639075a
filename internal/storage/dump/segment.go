package dump

import (
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"strings"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/text/human"
)

// This file prints a segment or a metadata snapshot for `ottla dump`, with one line for each batch. Nothing in such a
// file states what its records are, so the path decides how they are decoded: a segment in __cluster_metadata-0 holds
// metadata records, for example.
//
// The printer also reports faults that no CRC shows, such as a segment 200.log whose first batch has the offset 150, or
// segments that overlap. A gap between segments is only a note, because compaction leaves gaps too.

const (
	// maxDumpBatch is the size of the largest batch whose records are decoded, which requires
	// loading the whole batch into memory.
	maxDumpBatch = 256 << 20

	// maxDumpBody limits the decompressed size of a batch.
	maxDumpBody = 1 << 30
)

// logKind determines how the records of a log are decoded.
type logKind int8

const (
	plainLog logKind = iota
	metadataLog
	raftLog // each record contains batches of the metadata log
)

// logKindOf infers the kind of log from a file's path.
func logKindOf(path string) logKind {
	dir := filepath.Dir(path)
	metadata := model.MetadataTopic + "-0"
	switch {
	case filepath.Base(dir) == metadata || strings.Contains(filepath.Base(path), ".checkpoint"):
		return metadataLog
	case filepath.Base(dir) == "raft" && filepath.Base(filepath.Dir(dir)) == metadata:
		return raftLog
	}
	return plainLog
}

// segment prints the batches of a segment or of a metadata snapshot.
func (d *dumper) segment(path string, size int64, snapshot bool) error {
	p := logPrinter{dumper: d, kind: logKindOf(path), topic: coordinatorTopic(path)}
	what := "segment"
	switch base, ok := format.BaseOf(path); {
	case snapshot:
		what = "metadata snapshot"
	case p.kind == raftLog:
		what = fmt.Sprintf("segment of the Raft log from offset %d", base)
	case ok:
		what = fmt.Sprintf("segment from offset %d", base)
	}
	if d.opts.Metadata && p.kind == plainLog {
		p.kind = metadataLog
	}
	if err := d.heading(what, size); err != nil {
		return err
	}
	for b, err := range format.InspectBatches(d.fs, path) {
		if err == nil {
			err = p.batch(&b)
		}
		if err := d.reportCorruption(err); err != nil {
			return err
		}
	}
	if err := p.finish(path, size, snapshot); err != nil {
		return err
	}
	if d.opts.Verify && !snapshot && p.kind == plainLog {
		return d.verifyTxns(path)
	}
	return nil
}

// verifyTxns reports abort markers in a segment whose transaction index is missing. An existing
// index is verified when it is printed.
func (d *dumper) verifyTxns(segment string) error {
	index := strings.TrimSuffix(segment, ".log") + ".txnindex"
	if index == segment+".txnindex" || d.exists(index) {
		return nil
	}
	for err := range format.VerifyTxns(d.fs, index, segment) {
		if err := d.reportCorruption(err); err != nil {
			return err
		}
	}
	return nil
}

// logPrinter prints one segment.
type logPrinter struct {
	*dumper
	kind  logKind
	topic string // the topic, if it is a coordinator's internal topic

	batches, records int64
	first, last      model.Offset
	end              int64 // file position after the last batch
	pos              int64 // file position of the batch being decoded
	seen             int64 // number of records decoded
	header, footer   bool  // the first record is a snapshot header; the latest is a snapshot footer
}

// batch prints a batch's header, and decodes its records if they are to be shown or verified.
func (p *logPrinter) batch(b *format.BatchAt) error {
	h := b.Header
	if p.batches == 0 {
		p.first = h.BaseOffset()
		if err := errors.Join(p.checkFileName(b), p.checkContinuity(b)); err != nil {
			return err
		}
	}
	p.batches++
	p.records += int64(max(h.Count(), 0))
	p.last = h.LastOffset()
	p.end = b.Pos + b.Size
	if err := p.emit(1, "batch", newBatchRow(b)); err != nil {
		return err
	}
	// Users' records are printed only on request. Metadata and control records are always printed.
	show := p.opts.Records || p.kind != plainLog || h.Control()
	if !show && !p.opts.Verify {
		return nil
	}
	return p.body(b, show)
}

// checkFileName checks that a segment's first batch does not start before the base offset in the
// file name.
func (p *logPrinter) checkFileName(b *format.BatchAt) error {
	first := b.Header.BaseOffset()
	base, ok := format.BaseOf(p.path)
	if !ok || first >= base {
		return nil
	}
	return p.reportCorruption(&format.CorruptionError{
		Pos:    b.Pos,
		Offset: first,
		What: fmt.Sprintf("the first batch starts at offset %d, before the base offset %d in the file name",
			first, base),
		Means: "the file was renamed, or belongs to another log",
	})
}

// segmentEnd records where the previously printed segment ended.
type segmentEnd struct {
	dir  string
	next model.Offset // the offset after its last record
}

// checkContinuity checks for an overlap or a gap between a segment's first batch and the previously
// printed segment of the same directory. A directory's segments are printed in offset order.
func (p *logPrinter) checkContinuity(b *format.BatchAt) error {
	was := p.previous
	first := b.Header.BaseOffset()
	if was.dir != filepath.Dir(p.path) || filepath.Ext(p.path) != ".log" {
		return nil
	}
	switch {
	case first < was.next:
		return p.reportCorruption(&format.CorruptionError{
			Pos:    b.Pos,
			Offset: first,
			What: fmt.Sprintf("overlapping segments: this one starts at offset %d, but the previous one ends at %d",
				first, was.next-1),
			Means: "offsets are duplicated; log recovery drops this segment",
		})
	case first-was.next > math.MaxInt32:
		return p.note("gap between segments: offset %s; a restore skips that many offsets",
			formatRange(int64(was.next), int64(first-1)))
	case first > was.next:
		return p.note("gap between segments: offset %s; the records were removed by compaction, or lost",
			formatRange(int64(was.next), int64(first-1)))
	}
	return nil
}

// body decodes and checks the records of a batch, and prints them if show is set.
func (p *logPrinter) body(b *format.BatchAt, show bool) error {
	h := b.Header
	all, err := b.Load(maxDumpBatch)
	if errors.Is(err, batch.ErrTooLarge) {
		return p.note("%v: its records are not shown", err)
	}
	if err != nil {
		return err
	}
	p.pos = b.Pos
	next := h.BaseOffset()
	for r, err := range p.codecs.Records(all, maxDumpBody) {
		switch {
		case errors.Is(err, batch.ErrTooLarge):
			return p.note("the batch at position %d: %v: its remaining records are not shown", b.Pos, err)
		case err != nil && !b.GoodCRC: // expected after a CRC mismatch, which is already reported
			return p.note("its records cannot be read: %v", err)
		case err != nil:
			return &format.CorruptionError{
				Pos:    b.Pos,
				Offset: h.BaseOffset(),
				What:   err.Error(),
				Means:  "the CRC is valid, so the batch was written malformed; consumers fail to read it",
			}
		case r.Offset < next || r.Offset > h.LastOffset():
			return &format.CorruptionError{
				Pos:    b.Pos,
				Offset: r.Offset,
				What: fmt.Sprintf("record offset %d is out of range: expected %d to %d",
					r.Offset, next, h.LastOffset()),
				Means: "consumers skip records or receive duplicates",
			}
		}
		next = r.Offset + 1
		p.seen++
		if err := p.reportCorruption(p.record(h, &r, show)); err != nil {
			return err
		}
	}
	return nil
}

// finish reports trailing zeros and an incomplete snapshot, and prints the segment's summary line.
func (p *logPrinter) finish(path string, size int64, snapshot bool) error {
	if p.end < size && !p.corrupt {
		if err := p.note("position %d to %d: zeros, reserved or never written", p.end, size); err != nil {
			return err
		}
	}
	if snapshot && !p.corrupt && (!p.header || !p.footer) {
		missing := "header"
		if p.header {
			missing = "footer"
		}
		err := p.reportCorruption(&format.CorruptionError{
			Pos:    p.end,
			Offset: -1,
			What:   "the snapshot has no " + missing,
			Means:  "the snapshot is incomplete, and no node will load it",
		})
		if err != nil {
			return err
		}
	}
	if p.batches == 0 {
		return p.emit(1, "end", endRow{})
	}
	if filepath.Ext(path) == ".log" {
		p.previous = segmentEnd{filepath.Dir(path), p.last + 1}
	}
	return p.emit(1, "end", endRow{Batches: p.batches, Records: p.records, First: int64(p.first), Last: int64(p.last)})
}

type endRow struct {
	Batches int64 `json:"batches"`
	Records int64 `json:"records"`
	First   int64 `json:"first_offset"`
	Last    int64 `json:"last_offset"`
}

func (r endRow) text() string {
	if r.Batches == 0 {
		return "no batches"
	}
	return fmt.Sprintf("%s in %s, offsets %d to %d",
		human.Count(r.Records, "record", "records"), human.Count(r.Batches, "batch", "batches"), r.First, r.Last)
}

// batchRow is a batch's header.
type batchRow struct {
	Position      int64        `json:"position"`
	Size          int64        `json:"size"`
	BaseOffset    int64        `json:"base_offset"`
	LastOffset    int64        `json:"last_offset"`
	Count         int32        `json:"count"`
	Codec         string       `json:"codec"`
	LeaderEpoch   int32        `json:"leader_epoch"`
	Producer      *producedRow `json:"producer,omitempty"`
	BaseTimestamp int64        `json:"base_timestamp"`
	MaxTimestamp  int64        `json:"max_timestamp"`
	LogAppendTime bool         `json:"log_append_time,omitempty"`
	Transactional bool         `json:"transactional,omitempty"`
	Control       bool         `json:"control,omitempty"`
	DeleteHorizon *int64       `json:"delete_horizon,omitempty"`
	CRC           string       `json:"crc"`
	CRCOK         bool         `json:"crc_ok"`
}

type producedRow struct {
	ID            int64 `json:"id"`
	Epoch         int16 `json:"epoch"`
	FirstSequence int32 `json:"first_sequence"`
	LastSequence  int32 `json:"last_sequence"`
}

func newBatchRow(b *format.BatchAt) batchRow {
	h := b.Header
	r := batchRow{
		Position:      b.Pos,
		Size:          b.Size,
		BaseOffset:    int64(h.BaseOffset()),
		LastOffset:    int64(h.LastOffset()),
		Count:         h.Count(),
		Codec:         h.Codec().String(),
		LeaderEpoch:   int32(h.LeaderEpoch()),
		BaseTimestamp: h.BaseTimestamp(),
		MaxTimestamp:  h.MaxTimestamp(),
		LogAppendTime: h.LogAppendTime(),
		Transactional: h.Transactional(),
		Control:       h.Control(),
		CRC:           fmt.Sprintf("%08x", h.CRC()),
		CRCOK:         b.GoodCRC,
	}
	if p := h.Producer(); p.ID >= 0 {
		r.Producer = &producedRow{p.ID, p.Epoch, h.BaseSequence(), h.LastSequence()}
	}
	// Compaction stores the delete horizon in place of the base timestamp.
	if h.HasHorizon() {
		at := h.BaseTimestamp()
		r.DeleteHorizon = &at
	}
	return r
}

func (r batchRow) text() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s: %s at position %d, %d bytes, %s, leader epoch %d", formatRange(r.BaseOffset, r.LastOffset),
		human.Count(int64(r.Count), "record", "records"), r.Position, r.Size, r.Codec, r.LeaderEpoch)
	if p := r.Producer; p != nil {
		fmt.Fprintf(&b, ", producer %d epoch %d", p.ID, p.Epoch)
		if p.FirstSequence >= 0 { // markers and a coordinator's records have no sequence numbers
			fmt.Fprintf(&b, " sequence %s", formatRange(int64(p.FirstSequence), int64(p.LastSequence)))
		}
	}
	switch {
	case r.DeleteHorizon != nil:
		fmt.Fprintf(&b, ", up to %s, may be dropped from %s on",
			human.Time(r.MaxTimestamp), human.Time(*r.DeleteHorizon))
	case r.MaxTimestamp != r.BaseTimestamp:
		fmt.Fprintf(&b, ", %s to %s", human.Time(r.BaseTimestamp), human.Time(r.MaxTimestamp))
	default:
		b.WriteString(", " + human.Time(r.MaxTimestamp))
	}
	if r.LogAppendTime {
		b.WriteString(" (time of the append)")
	}
	if r.Transactional {
		b.WriteString(", transactional")
	}
	if r.Control {
		b.WriteString(", control")
	}
	if r.CRCOK {
		b.WriteString(", CRC ok")
	} else {
		b.WriteString(", CRC BAD")
	}
	return b.String()
}

func formatRange(first, last int64) string {
	if first == last {
		return fmt.Sprint(first)
	}
	return fmt.Sprintf("%d-%d", first, last)
}
