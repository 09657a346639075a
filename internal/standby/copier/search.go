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

// A search is full with this many keys or records.
const (
	maxSearchedKeys    = 100_000
	maxSearchedRecords = 1_000_000
)

// A logReader reads one side from an offset on, or from its start if that is higher.
type logReader func(ctx context.Context, from model.Offset) (readResult, error)

// A search looks for the reasons why compaction has removed records from one side: each must be aborted, or have a
// later committed record with its key. The other side, which still has them, must show that. If only the side that
// lacks a record has its tombstone, the two differ.
type search struct {
	codecs *batch.Codecs
	// logs has the side with the records, and then any that continues it. current is the one that is read, from next on.
	logs    []logReader
	current int
	next    model.Offset
	// covered is where the earlier logs have ended. Below it, the current one only shows the outcomes of transactions.
	covered model.Offset

	// unexplained has the offsets of the records by key, in order. added counts all that it has had.
	unexplained map[digest][]model.Offset
	added       int
	// undecided has the records with those keys that wait for a marker, by producer.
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

// add adds a record. The calls must be in the order of the offsets, and precede the first step.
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

// step reads once.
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
		for _, open := range s.undecided { // the next log may show their outcome only with the records
			s.next = min(s.next, open[0].offset)
		}
	}
	return nil
}

// decide applies the outcome of the transaction that a producer has at an offset to the records that wait for it.
func (s *search) decide(producer int64, at model.Offset, isCommitted bool) {
	open := s.undecided[producer]
	if len(open) == 0 || at < open[0].offset { // an earlier transaction can be read for a second time
		return
	}
	for _, r := range open {
		s.explain(r, isCommitted)
	}
	delete(s.undecided, producer)
}

// see applies a record. kind counts only if it shows the outcome of a transaction.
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
	if isDecided {
		s.decide(producer, r.Offset, kind == fetch.Committed)
	}
	switch {
	case r.Offset < s.covered: // it is no evidence unless the side with the records has had it too
	case isDecided:
		s.explain(seen, kind == fetch.Committed)
	case b.Transactional():
		s.undecided[producer] = append(s.undecided[producer], seen)
	default:
		s.explain(seen, true)
	}
}

// explain applies a record's outcome. A committed one explains the earlier ones with its key, and an aborted one itself.
func (s *search) explain(r keyedOffset, isCommitted bool) {
	offsets := s.unexplained[r.key]
	at, isListed := slices.BinarySearch(offsets, r.offset)
	switch {
	case isCommitted:
		offsets = offsets[at:]
	case isListed:
		offsets = slices.Delete(offsets, at, at+1)
	}
	s.unexplained[r.key] = offsets
	if len(offsets) == 0 {
		delete(s.unexplained, r.key)
	}
}

// result returns the offsets of the records that a finished search has not explained, in order. Meanwhile their side
// may have compacted them too, together with the evidence, so it leaves out those before the first that is still there.
func (s *search) result(ctx context.Context) ([]model.Offset, error) {
	offsets := slices.Concat(slices.Collect(maps.Values(s.unexplained))...)
	slices.Sort(offsets)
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

// lastOfEachKey is result, but returns only the last offset of each key.
func (s *search) lastOfEachKey(ctx context.Context) (map[digest]model.Offset, error) {
	last := map[digest]model.Offset{}
	present, err := s.result(ctx)
	if err != nil || len(present) == 0 {
		return last, err
	}
	for key, offsets := range s.unexplained {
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
