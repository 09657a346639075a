package copier

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// These limits bound the memory of a search. When a search reaches either limit, the verifier runs it before it
// compares more offsets.
const (
	maxSearchedKeys    = 100_000
	maxSearchedRecords = 1_000_000
)

// A logReader reads the mirror's or the source's log from an offset, or from the log start offset if that is higher.
type logReader func(ctx context.Context, from model.Offset) (readResult, error)

// A search checks that compaction explains the records that one side of a verification lacks.
//
// Say the source has key k at offset 5, and the mirror does not. That is correct only if the record was aborted, or if
// a later committed record has the key k. The comparison adds all such records to a search, which then reads the log
// once from the first of them, and removes each record for which it finds that evidence. The remaining records are real
// differences.
//
// The evidence must come from the side that still has the record. If only the mirror had a later tombstone for k,
// consumers of the two clusters would end with different values.
type search struct {
	codecs *batch.Codecs
	// logs starts with the side that has the records. If that is the mirror, the source follows, for the offsets that
	// have not been copied yet. logs[current] is being read, at the offset next.
	logs    []logReader
	current int
	next    model.Offset
	// covered is where the earlier logs have ended. Below it, the current log is used only for the outcomes of
	// transactions.
	covered model.Offset

	// unexplained has the ascending offsets of the records without evidence so far, by key. added counts the calls of
	// add.
	unexplained map[digest][]model.Offset
	added       int
	// undecided has the transactional records with an unexplained key whose marker has not been read yet, by producer.
	undecided map[int64][]keyedOffset
}

type keyedOffset struct {
	key    digest
	offset model.Offset
}

func newSearch(codecs *batch.Codecs, logs ...logReader) *search {
	return &search{
		codecs:      codecs,
		logs:        logs,
		unexplained: map[digest][]model.Offset{},
		undecided:   map[int64][]keyedOffset{},
	}
}

// add adds a record that the other side lacks. The calls must be in the order of the offsets, and precede the first
// step.
func (s *search) add(key digest, offset model.Offset) {
	if s.added == 0 {
		s.next = offset
	}
	s.added++
	s.unexplained[key] = append(s.unexplained[key], offset)
}

func (s *search) isFull() bool {
	return len(s.unexplained) >= maxSearchedKeys || s.added >= maxSearchedRecords
}

func (s *search) isDone() bool { return len(s.unexplained) == 0 || s.current == len(s.logs) }

// step reads from the current log once, and moves on to the next log at its end.
func (s *search) step(ctx context.Context) error {
	got, err := s.logs[s.current](ctx, s.next)
	if err != nil {
		return err
	}
	kinds := map[model.Offset]fetch.Kind{} // by the offset after the batch
	for _, b := range got.kinds {
		kinds[model.Offset(b.Next)] = b.Kind
	}
	err = eachRecord(s.codecs, got.batches, func(b batch.Batch, r batch.Record) {
		// The first batch may begin before the requested offset.
		if r.Offset >= s.next {
			s.see(b, r, kinds[b.NextOffset()])
		}
	})
	if err != nil {
		return err
	}
	s.next = max(s.next, got.next)
	if s.next >= got.end {
		s.current++
		s.covered = s.next
		// Go back to the start of the open transactions. A restored source hides some markers, and then shows the
		// outcome only in a read_committed fetch of the records themselves.
		for _, open := range s.undecided {
			s.next = min(s.next, open[0].offset)
		}
	}
	return nil
}

// decide applies the outcome of a producer's transaction, seen at the offset at, to the producer's undecided records.
func (s *search) decide(producer int64, at model.Offset, isCommitted bool) {
	open := s.undecided[producer]
	if len(open) == 0 || at < open[0].offset { // after going back, an earlier transaction can be read again
		return
	}
	for _, r := range open {
		s.explain(r, isCommitted)
	}
	delete(s.undecided, producer)
}

// see examines a record of the log for evidence. kind is used only if it is fetch.Committed or fetch.Aborted.
func (s *search) see(b batch.Batch, r batch.Record, kind fetch.Kind) {
	producer := copiedProducer(b)
	if b.Control() {
		outcome, err := batch.ParseControlKey(r.Key)
		if err == nil && (outcome == batch.Commit || outcome == batch.Abort) {
			s.decide(producer, r.Offset, outcome == batch.Commit)
		}
		return
	}
	seen := keyedOffset{key: sha256.Sum256(r.Key), offset: r.Offset}
	if r.Key == nil || s.unexplained[seen.key] == nil {
		return
	}
	isDecided := kind == fetch.Committed || kind == fetch.Aborted
	// A read_committed fetch of the source has shown the outcome, which also applies to the producer's earlier
	// undecided records.
	if isDecided {
		s.decide(producer, r.Offset, kind == fetch.Committed)
	}
	switch {
	case r.Offset < s.covered: // a record here is evidence only if the first log has had it too
	case isDecided:
		s.explain(seen, kind == fetch.Committed)
	case b.Transactional():
		s.undecided[producer] = append(s.undecided[producer], seen)
	default:
		s.explain(seen, true)
	}
}

// explain applies a record's outcome. A committed record explains the absence of all earlier records with its key. An
// aborted record explains only its own absence.
func (s *search) explain(r keyedOffset, isCommitted bool) {
	offsets := s.unexplained[r.key]
	at, isListed := slices.BinarySearch(offsets, r.offset)
	switch {
	case isCommitted:
		// The record itself stays in the list if it is there, because only a later record can have replaced it.
		offsets = offsets[at:]
	case isListed:
		offsets = slices.Delete(offsets, at, at+1)
	}
	s.unexplained[r.key] = offsets
	if len(offsets) == 0 {
		delete(s.unexplained, r.key)
	}
}

// result returns the ascending offsets of the records that a finished search has not explained.
func (s *search) result(ctx context.Context) ([]model.Offset, error) {
	offsets := slices.Concat(slices.Collect(maps.Values(s.unexplained))...)
	slices.Sort(offsets)
	// During the search, this side may have compacted the records too, together with the evidence. So read them again,
	// and drop the offsets before the first record that is still there.
	for len(offsets) > 0 {
		got, err := s.logs[0](ctx, offsets[0])
		if err != nil {
			return nil, err
		}
		present := map[model.Offset]bool{}
		err = eachRecord(s.codecs, got.batches, func(_ batch.Batch, r batch.Record) { present[r.Offset] = true })
		if err != nil || got.next <= offsets[0] { // the log has become shorter, which is no compaction
			return offsets, err
		}
		for ; len(offsets) > 0 && offsets[0] < got.next; offsets = offsets[1:] {
			if present[offsets[0]] {
				return offsets, nil
			}
		}
	}
	return nil, nil
}

// lastOfEachKey is like result, but returns only the last offset of each key.
func (s *search) lastOfEachKey(ctx context.Context) (map[digest]model.Offset, error) {
	last := map[digest]model.Offset{}
	present, err := s.result(ctx)
	if err != nil || len(present) == 0 {
		return last, err
	}
	for key, offsets := range s.unexplained {
		// result has dropped the offsets before present[0], which this side has compacted meanwhile.
		if at := offsets[len(offsets)-1]; at >= present[0] {
			last[key] = at
		}
	}
	return last, nil
}

func eachRecord(codecs *batch.Codecs, batches []batch.Batch, visit func(batch.Batch, batch.Record)) error {
	for _, b := range batches {
		if b.Count() == 0 {
			continue
		}
		for r, err := range codecs.Records(b, 0) {
			if err != nil {
				return fmt.Errorf("batch at offset %d: %w", b.BaseOffset(), err)
			}
			visit(b, r)
		}
	}
	return nil
}
