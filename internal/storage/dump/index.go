package dump

import (
	"fmt"
	"iter"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/text/human"
)

// This file prints a segment's offset, time and transaction indexes for `ottla dump`. Indexes have no checksums, so
// reading an index alone reveals only entries that are malformed or out of order. With Options.Verify, the entries are
// also compared with the segment, which finds an entry that points into the middle of a batch, for example.

// index prints one of a segment's three indexes.
func (d *dumper) index(path string, size int64, kind format.FileKind, base model.Offset) error {
	segment := segmentOf(path)
	switch kind {
	case format.IndexFile:
		return d.table(
			"offset index",
			path,
			size,
			8,
			toRows(format.InspectIndex(d.fs, path, base), newIndexRow),
			format.VerifyIndex(d.fs, path, segment, base),
		)
	case format.TimeIndexFile:
		return d.table(
			"time index",
			path,
			size,
			12,
			toRows(format.InspectTimes(d.fs, path, base), newTimeRow),
			format.VerifyTimes(d.fs, path, segment, base),
		)
	}
	return d.table(
		"transaction index",
		path,
		size,
		34,
		toRows(format.InspectTxns(d.fs, path), newTxnRow),
		format.VerifyTxns(d.fs, path, segment),
	)
}

// segmentOf returns the path of the segment that an index file belongs to. It keeps a further suffix, so
// 0.index.deleted belongs to 0.log.deleted.
func segmentOf(index string) string {
	for _, s := range []string{".index", ".timeindex", ".txnindex"} {
		if at := strings.LastIndex(index, s); at >= 0 {
			return index[:at] + ".log" + index[at+len(s):]
		}
	}
	return index
}

func (d *dumper) exists(path string) bool {
	_, err := d.fs.Stat(path)
	return err == nil
}

// toRows converts an iterator over index entries to an iterator over rows.
func toRows[E any](seq iter.Seq2[E, error], f func(E) row) iter.Seq2[row, error] {
	return func(yield func(row, error) bool) {
		for e, err := range seq {
			if !yield(f(e), err) {
				return
			}
		}
	}
}

// table prints an index file of size bytes, whose entries have entry bytes each. what is the file's type for the
// heading. verify yields the differences from the segment, and runs only with Options.Verify.
func (d *dumper) table(what, path string, size, entry int64, rows iter.Seq2[row, error], verify iter.Seq[error]) error {
	if err := d.heading(what, size); err != nil {
		return err
	}
	n := int64(0)
	for r, err := range rows {
		if err == nil {
			n++
			err = d.emit(1, "entry", r)
		}
		if err := d.reportCorruption(err); err != nil {
			return err
		}
	}
	if n == 0 && !d.corrupt {
		if err := d.note("no entries"); err != nil {
			return err
		}
	}
	// Apache Kafka pads the indexes of an active segment with zeros, which are not corruption.
	if n*entry < size && !d.corrupt {
		if err := d.note("position %d to %d: zeros, reserved", n*entry, size); err != nil {
			return err
		}
	}
	if !d.opts.Verify {
		return nil
	}
	// An index may have been copied without its segment.
	if segment := segmentOf(path); !d.exists(segment) {
		return d.note("not verified: %s does not exist", segment)
	}
	for err := range verify {
		if err := d.reportCorruption(err); err != nil {
			return err
		}
	}
	if !d.corrupt {
		return d.note("consistent with its segment")
	}
	return nil
}

type indexRow struct {
	Offset   int64 `json:"offset"`
	Position int64 `json:"position"`
}

func newIndexRow(e format.IndexEntry) row { return indexRow{int64(e.Offset), e.Pos} }

func (r indexRow) text() string {
	return fmt.Sprintf("the batch up to offset %d begins at position %d", r.Offset, r.Position)
}

type timeRow struct {
	Timestamp int64 `json:"timestamp"`
	Offset    int64 `json:"offset"`
}

func newTimeRow(e format.TimeEntry) row { return timeRow{e.Timestamp, int64(e.Offset)} }

func (r timeRow) text() string {
	return fmt.Sprintf("up to offset %d the latest time is %s", r.Offset, human.Time(r.Timestamp))
}

type txnRow struct {
	Producer int64 `json:"producer"`
	First    int64 `json:"first_offset"`
	Last     int64 `json:"last_offset"`
	Stable   int64 `json:"last_stable_offset"`
}

func newTxnRow(t format.AbortedTxn) row {
	return txnRow{t.Producer, int64(t.First), int64(t.Last), int64(t.StableOffset())}
}

func (r txnRow) text() string {
	return fmt.Sprintf("producer %d aborted offsets %d to %d, marker at %d; last stable offset %d",
		r.Producer, r.First, r.Last-1, r.Last, r.Stable)
}
