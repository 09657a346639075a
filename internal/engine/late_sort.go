package engine

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/engine/store"
)

// CorrectedSort is Sort for results that late records correct, and for an input that may have retractions.
// The Offset must be 0.
//
// Open windows go through Sort. Their records are also packed into a journal, which is cheap. Only when a late
// record arrives is the journal of its window loaded into Top, which then keeps the result up to date.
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
		// Top breaks ties by the records' bytes, and must find the ranks that Sort has emitted.
		order := spec.Order
		spec.Order = func(dst []byte, v T) []byte { return s.codec.Append(order(dst, v), v) }
	}
	final := spec
	if !retractions { // a record outside the result can never enter it, so the journal needs only the result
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
	deferred Schedule         // closing time, record, sequence: it was retracted while its window was open
	loaded   Schedule         // the records of top
	blocks   map[int64][]byte // what has not been written to the journal, by closing time
	buffered int              // the bytes in blocks
	failure  error            // of a write to the journal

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
			err = s.late(c.Value, s.watermark)
		case closes <= s.watermark:
			s.count()
			s.corrections = append(s.corrections, c)
		case c.Retract: // Sort cannot take it, so it waits until the window closes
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

// load moves what the journal has of a window into top.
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

// restore stores an encoded record that the emitted results already reflect.
func (t *top[T]) restore(record string) error {
	v, err := t.Codec.Decode(record)
	if err != nil {
		return err
	}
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

// applyDeferred finds the first window with retractions. If it is about to close, it feeds Sort again from the
// journal, without the retracted records.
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
		return true, s.journal.Put(key, string(kept))
	})
	return errors.Join(err, deletePrefix(s.deferred, window))
}

// replay passes the records of a block to Sort unless they have been retracted, and returns a block of them.
func (s *correctedSort[T]) replay(window, block string) (kept []byte, err error) {
	for block != "" {
		var data string
		if data, block, err = cutSized(block); err != nil {
			return nil, err
		}
		retracted := false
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
