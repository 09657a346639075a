package engine

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/engine/store"
)

// CorrectedSort ranks the records of each window like Sort, and lets late records correct the result. If the top 3 of
// an hour have been emitted and a late record belongs in second place, the affected rows are retracted and replaced.
// The input may have retractions, and the Offset must be 0.
//
// Top could do all of that, but it stores each record separately and emits every intermediate result, and most windows
// never get a late record. So open windows go through Sort, and their records are also packed into the blocks of a
// journal, which is cheap. Only when a late record arrives is the journal of its window loaded into Top, which keeps
// that window's result up to date from then on.
func CorrectedSort[T any](
	env *Env, spec Ordering[T], closes func(T) int64, retractions bool, c Correction, out Sink[T],
) Sink[T] {
	s := &correctedSort[T]{
		codec:       spec.Codec,
		closes:      closes,
		retractions: retractions,
		late:        env.takeLateHandler(),
		blocks:      map[int64][]byte{},
		watermark:   Start,
	}
	if retractions && spec.Ranking == RowNumber {
		// With retractions, Top breaks ties by the records' bytes. Sort must do the same, or Top would retract ranks
		// that Sort has not emitted.
		order := spec.Order
		spec.Order = func(dst []byte, v T) []byte { return s.codec.Append(order(dst, v), v) }
	}
	final := spec
	// Without retractions, a record outside the result can never enter it, so the journal needs only the result. Sort
	// calls Number for exactly these records.
	if !retractions {
		final.Number = func(v T, rank int64) T {
			s.addToJournal(v)
			if spec.Number == nil {
				return v
			}
			return spec.Number(v, rank)
		}
	}
	s.open = newSorter(env, final, closes, out)

	s.journal = newSchedule(env)
	s.deferred = newSchedule(env)
	s.loaded = newSchedule(env)
	// Top knows nothing of windows. With the closing time in front of its partitions, it keeps the windows apart, and
	// its records can expire by time.
	updating := spec
	updating.Partition = func(dst []byte, v T) []byte { return spec.Partition(store.AppendTime(dst, closes(v)), v) }
	s.top = &top[T]{Ordering: updating, out: newEmitter(env, out), records: s.loaded.Store, retractions: retractions}
	s.retention = newRetention(env, c)
	env.persist(&s.sequence, &s.top.sequence)
	env.OnFlush(s.writeJournal)
	return s
}

type correctedSort[T any] struct {
	*retention
	codec       Codec[T]
	closes      func(T) int64
	retractions bool
	late        lateHandler
	open        *sorter[T]
	top         *top[T]

	journal  Schedule         // closing time, sequence → records, each after its length
	deferred Schedule         // closing time, record, sequence → nothing; the retractions in open windows
	loaded   Schedule         // the records of top
	blocks   map[int64][]byte // the journal's unwritten records, by closing time
	buffered int              // the bytes in blocks
	failure  error            // the error of a write in addToJournal, which cannot return it

	watermark   int64
	sequence    int64
	corrections []Change[T]
	buf         []byte
}

func (s *correctedSort[T]) Push(batch []Change[T]) error {
	open := batch[:0]
	for _, c := range batch {
		var err error
		switch closes := s.closes(c.Value); {
		case closes <= s.horizon:
			// The window closed so long ago that its state is no longer kept.
			err = s.late(c.Value, s.watermark)
		case closes <= s.watermark:
			s.count()
			s.corrections = append(s.corrections, c)
		case c.Retract: // Sort accepts no retractions; applyDeferred handles them before the window closes
			s.deferred.Expect(closes)
			err = s.deferred.Put(s.nextKey(s.codec.Append(store.AppendTime(nil, closes), c.Value)), "")
		default:
			open = append(open, c)
			if s.retractions {
				s.addToJournal(c.Value)
			}
		}
		if err != nil {
			return err
		}
	}
	return errors.Join(s.failure, s.open.Push(open), s.correct())
}

// nextKey returns a prefix followed by a new sequence number.
func (s *correctedSort[T]) nextKey(prefix []byte) string {
	s.sequence++
	return string(binary.BigEndian.AppendUint64(prefix, uint64(s.sequence)))
}

// addToJournal adds a record to the journal.
func (s *correctedSort[T]) addToJournal(v T) {
	closes := s.closes(v)
	s.buf = s.codec.Append(s.buf[:0], v)
	block := binary.AppendUvarint(s.blocks[closes], uint64(len(s.buf)))
	s.blocks[closes] = append(block, s.buf...)
	s.buffered += len(s.buf) + 1
	if s.buffered >= blockBytes {
		s.failure = s.writeJournal()
	}
}

func (s *correctedSort[T]) writeJournal() error {
	for _, closes := range slices.Sorted(maps.Keys(s.blocks)) {
		s.journal.Expect(closes)
		if err := s.journal.Put(s.nextKey(store.AppendTime(nil, closes)), string(s.blocks[closes])); err != nil {
			return err
		}
	}
	clear(s.blocks)
	s.buffered = 0
	return s.failure
}

// correct applies the collected changes to closed windows.
func (s *correctedSort[T]) correct() error {
	if len(s.corrections) == 0 {
		return nil
	}
	// load reads the journal's store, so the buffered blocks must be there.
	if err := s.writeJournal(); err != nil {
		return err
	}
	for _, c := range s.corrections {
		if err := s.load(s.closes(c.Value)); err != nil {
			return err
		}
	}
	err := s.top.Push(s.corrections)
	clear(s.corrections)
	s.corrections = s.corrections[:0]
	return err
}

// load moves the journal's records of a window into top. A second call for the window finds nothing to move.
func (s *correctedSort[T]) load(closes int64) error {
	s.loaded.Expect(closes)
	window := store.TimeKey("", closes)
	return s.journal.Scan(window, store.PrefixEnd(window), func(key, block string) (_ bool, err error) {
		for block != "" {
			var data string
			if data, block, err = cutSized(block); err != nil {
				return false, err
			}
			if err := s.top.restore(data); err != nil {
				return false, err
			}
		}
		return true, s.journal.Delete(key)
	})
}

// restore stores an encoded record in the format of top.apply, but emits nothing, because Sort has already emitted the
// window's result.
func (t *top[T]) restore(record string) error {
	v, err := t.Codec.Decode(record)
	if err != nil {
		return err
	}
	// Make the next Push read the result from the store again.
	t.loaded = false
	t.buf = t.Order(t.Partition(t.buf[:0], v), v)
	split := len(t.buf)
	t.sequence++
	if t.retractions {
		t.buf = append(t.buf, record...)
	} else {
		t.buf = binary.BigEndian.AppendUint64(t.buf, uint64(t.sequence))
	}
	key := string(t.buf)
	data, _, err := t.records.Get(key)
	if err != nil {
		return err
	}
	count, _ := store.Uvarint(data)
	t.buf = binary.AppendUvarint(binary.AppendUvarint(t.buf[:0], count+1), uint64(split))
	return t.records.Put(key, string(t.buf)+record)
}

func (s *correctedSort[T]) Advance(watermark int64) error {
	s.watermark = watermark
	// Retractions must be applied before Sort emits their windows.
	for watermark >= s.deferred.Next && s.deferred.Next != End {
		if err := s.applyDeferred(); err != nil {
			return err
		}
	}
	if err := s.open.Advance(watermark); err != nil {
		return err
	}
	return errors.Join(s.failure, s.advance(watermark), s.expire(&s.journal, nil), s.expire(&s.loaded, nil))
}

// applyDeferred finds the first window with pending retractions. If that window is about to close, its state in Sort is
// rebuilt from the journal, without the retracted records. Deleting these records would not be enough: Sort has
// discarded the records beyond its limit, which may now move up.
func (s *correctedSort[T]) applyDeferred() error {
	closes := End
	err := s.deferred.Scan(store.TimeKey("", s.deferred.Next), "", func(key, _ string) (bool, error) {
		closes = store.ReadTime(key)
		return false, nil
	})
	s.deferred.Next = closes
	if err != nil || closes == End || closes > s.watermark {
		return err
	}

	window := store.TimeKey("", closes)
	if s.open.best != nil {
		s.open.dropHeaps()
	}
	if err := errors.Join(s.writeJournal(), deletePrefix(s.open.records, window)); err != nil {
		return err
	}
	err = s.journal.Scan(window, store.PrefixEnd(window), func(key, block string) (bool, error) {
		kept, err := s.replay(window, block)
		if err != nil {
			return false, err
		}
		// Drop the retracted records from the journal too, since a late record may yet load it into top.
		return true, s.journal.Put(key, string(kept))
	})
	return errors.Join(err, deletePrefix(s.deferred, window))
}

// replay passes the records of a journal block to Sort, except for retracted records. It returns a block of the records
// that it has passed.
func (s *correctedSort[T]) replay(window, block string) (kept []byte, err error) {
	for block != "" {
		var data string
		if data, block, err = cutSized(block); err != nil {
			return nil, err
		}
		retracted := false
		// Each retraction cancels one copy of the record.
		err = s.deferred.Scan(window+data, store.PrefixEnd(window+data), func(key, _ string) (bool, error) {
			retracted = true
			return false, s.deferred.Delete(key)
		})
		if err != nil {
			return nil, err
		}
		if retracted {
			continue
		}
		v, err := s.codec.Decode(data)
		if err != nil {
			return nil, err
		}
		if err := s.open.Push([]Change[T]{{Value: v}}); err != nil {
			return nil, err
		}
		kept = appendSized(kept, data)
	}
	return kept, nil
}

func deletePrefix(s store.Store, prefix string) error {
	return s.Scan(prefix, store.PrefixEnd(prefix), func(key, _ string) (bool, error) { return true, s.Delete(key) })
}
