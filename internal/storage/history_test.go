package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

// This file defines the expected state that crash tests compare with a log that has transactions,
// compaction and retention.

// written is a record that was appended.
type written struct {
	key, value string
	txn        bool
	aborted    bool
	control    bool
	inner      bool // not the first of its batch
}

// history is one state that a log may validly have after a crash.
type history struct {
	id       model.UUID
	records  []written
	acked    model.Offset // lower bound of the log end offset
	low, top model.Offset // bounds of the log start offset
	cleaned  model.Offset // compaction may have changed offsets below this one
	deleted  bool         // the log may be missing
	partial  bool         // an interrupted reset removed part of the log
}

// pick returns the history that matches a log.
func pick(may []history, l *Log) (history, error) {
	var errs error
	for _, h := range slices.Backward(may) {
		if h.id != l.TopicID() {
			continue
		}
		err := h.fits(l)
		if err == nil {
			return h, nil
		}
		errs = errors.Join(errs, err)
	}
	if errs == nil {
		errs = fmt.Errorf("the log is of topic %v", l.TopicID())
	}
	return history{}, errs
}

// fits returns an error unless the log matches the history.
func (h *history) fits(l *Log) error {
	start := l.StartOffset()
	end := l.EndOffset()
	if int(end) > len(h.records) || end < h.acked || start < h.low || start > h.top {
		return fmt.Errorf("the log has [%d, %d), want from %d to %d up to %d or, at most, %d",
			start, end, h.low, h.top, h.acked, len(h.records))
	}
	aborted, err := l.Aborted(start, end)
	if err != nil {
		return err
	}
	all, err := readGaps(l, start, end)
	if err != nil {
		return err
	}
	stable := l.LastStable(end)
	there := model.Offset(0)
	got := map[string]string{}
	seq := int32(-1)
	for _, b := range all {
		if err := found(l, b); err != nil {
			return err
		}
		skip := b.Transactional() && slices.ContainsFunc(aborted, func(t format.AbortedTxn) bool {
			return t.Producer == b.Producer().ID && t.First <= b.BaseOffset() && t.Last > b.LastOffset()
		})
		if !b.Control() && b.Producer().ID >= 0 {
			seq = b.LastSequence()
		}
		for rec, err := range l.disk.codecs.Records(b, 0) {
			if err != nil {
				return err
			}
			w := h.records[rec.Offset]
			if w.control != b.Control() || !w.control && (w.key != string(rec.Key) || w.value != string(rec.Value)) {
				return fmt.Errorf("record %d is %q=%q, written was %+v", rec.Offset, rec.Key, rec.Value, w)
			}
			if rec.Offset >= max(start, h.cleaned) {
				there++
			}
			if rec.Offset < start || rec.Offset >= stable || b.Control() {
				continue
			}
			if w.aborted != skip {
				return fmt.Errorf("record %d: aborted %v, but passes for aborted %v", rec.Offset, w.aborted, skip)
			}
			if !skip {
				fold(got, w)
			}
		}
	}
	if want := end - max(start, h.cleaned); want > 0 && there != want {
		return fmt.Errorf("%d records from %d on, want %d", there, max(start, h.cleaned), want)
	}
	for _, p := range l.Producers() {
		// Compaction keeps a producer's last batch, but a power failure during a reset may leave a
		// log that ends before it.
		if seq >= 0 && p.LastSequence != seq && end >= h.cleaned {
			return fmt.Errorf("producer %d is at sequence %d, its last batch at %d", p.Producer.ID, p.LastSequence, seq)
		}
	}
	if h.partial || end < h.cleaned && end < model.Offset(len(h.records)) {
		return nil // partial reset: the records that superseded the compacted ones were deleted
	}
	want := map[string]string{}
	for _, w := range h.records[min(start, stable):stable] {
		if !w.aborted && !w.control {
			fold(want, w)
		}
	}
	if !maps.Equal(got, want) {
		return fmt.Errorf("from %d on a reader finds\n%v, want\n%v", start, got, want)
	}
	return nil
}

// found looks up a batch by its last offset, using the offset index.
func found(l *Log, b batch.Batch) error {
	c, err := l.Read(max(b.LastOffset(), l.StartOffset()), l.EndOffset(), 1, true)
	if err != nil {
		return err
	}
	defer c.Close()
	head := make([]byte, min(c.Len(), batch.HeaderSize))
	if _, err := c.ReadAt(head, 0); err != nil && err != io.EOF {
		return err
	}
	if !bytes.Equal(head, b[:len(head)]) || len(head) < batch.HeaderSize {
		return fmt.Errorf("what is read at offset %d is not the batch there", b.LastOffset())
	}
	return nil
}

func fold(state map[string]string, w written) {
	if w.value == "" {
		delete(state, w.key)
		return
	}
	state[w.key] = w.value
}
