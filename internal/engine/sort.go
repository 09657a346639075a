package engine

import (
	"container/heap"
	"encoding/binary"

	"ottla.dev/ottla/internal/engine/store"
)

// Sort implements ORDER BY and rankings whose result becomes final, such as the ten largest orders of each hour. It
// leaves the sorting to its store: each record is stored under its closing time, partition and sort key, and a scan
// emits the records in order when the watermark closes them.
//
// With a limit of ten, storing a million records would be wasteful. So a heap in memory tracks the ten best keys of
// each partition, and a record that is worse than all of them is dropped on arrival.

// Ranking selects how records that tie are numbered.
type Ranking int

// The rankings of SQL.
const (
	RowNumber Ranking = iota // 1, 2, 3
	Rank                     // 1, 1, 3
	DenseRank                // 1, 1, 2
)

// Ordering describes how records are sorted and numbered within their partitions.
type Ordering[T any] struct {
	Partition, Order func(dst []byte, v T) []byte
	Codec            Codec[T]
	Ranking          Ranking
	// The records with a rank in (Offset, Limit] are emitted. End means that there is no limit.
	Offset, Limit int64
	// Number returns the record with its rank. It is nil if the rank is not needed.
	Number func(v T, rank int64) T
}

// decode returns a stored record, with its rank if that is needed.
func (o *Ordering[T]) decode(data string, rank int64) (T, error) {
	v, err := o.Codec.Decode(data)
	if err == nil && o.Number != nil {
		v = o.Number(v, rank)
	}
	return v, err
}

// ranker numbers the records of a partition, which it is given in order.
type ranker struct {
	order       string // the sort key of the previous record
	count, rank int64
}

func (r *ranker) next(ranking Ranking, order string) int64 {
	r.count++
	switch tie := r.count > 1 && order == r.order; {
	case ranking == RowNumber, ranking == Rank && !tie:
		r.rank = r.count
	case !tie:
		r.rank++
	}
	r.order = order
	return r.rank
}

// Sort returns an operator that emits a partition in order when the watermark reaches closes, which
// must be the same for all its records. Records that tie keep their order of arrival. The input must
// have no retractions.
func Sort[T any](env *Env, spec Ordering[T], closes func(T) int64, out Sink[T]) Sink[T] {
	if env.Bounded {
		return newBoundedSort(env, spec, out)
	}
	return newSorter(env, spec, closes, out)
}

func newSorter[T any](env *Env, spec Ordering[T], closes func(T) int64, out Sink[T]) *sorter[T] {
	s := &sorter[T]{
		Ordering:  spec,
		closes:    closes,
		out:       newEmitter(env, out),
		records:   newSchedule(env),
		watermark: Start,
		late:      env.takeLateHandler(),
	}
	env.persist(&s.sequence)
	// The heap would drop too much with DenseRank: the Limit best records may all tie for rank 1, and a worse record
	// then still has rank 2.
	if spec.Limit != End && spec.Ranking != DenseRank {
		s.best = map[string]*keyHeap{}
		s.share = env.Budget.NewShare()
	}
	return s
}

type sorter[T any] struct {
	Ordering[T]
	closes  func(T) int64
	late    lateHandler
	out     emitter[T]
	records Schedule // closing time, partition, sort key, sequence → offset of the sort key, record
	// best has the lowest Limit keys of each partition. It is only an optimization, and may be dropped at any time:
	// more records are then stored, and Advance still applies the limit. It is nil if there is no limit, and with
	// DenseRank.
	best      map[string]*keyHeap
	share     *store.Share
	watermark int64
	sequence  int64
	buf       []byte
}

func (s *sorter[T]) Push(batch []Change[T]) error {
	for _, c := range batch {
		closes := s.closes(c.Value)
		if closes <= s.watermark {
			if err := s.late(c.Value, s.watermark); err != nil {
				return err
			}
			continue
		}
		s.buf = s.Partition(store.AppendTime(s.buf[:0], closes), c.Value)
		split := len(s.buf) // where the partition ends and the order starts
		s.sequence++
		s.buf = binary.BigEndian.AppendUint64(s.Order(s.buf, c.Value), uint64(s.sequence))
		key, err := s.admit(s.buf, split)
		if key != "" && err == nil {
			s.records.Expect(closes)
			s.buf = s.Codec.Append(binary.AppendUvarint(s.buf[:0], uint64(split)), c.Value)
			err = s.records.Put(key, string(s.buf))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// admit returns the key under which to store a record, or "" if its rank is beyond the limit. It deletes the stored
// record that the new record displaces. buf is the record's key, whose first split bytes identify the partition.
func (s *sorter[T]) admit(buf []byte, split int) (string, error) {
	if s.best == nil {
		return string(buf), nil
	}
	if s.share.Full() {
		s.dropHeaps()
	}
	h := s.best[string(buf[:split])]
	if h == nil {
		h = new(keyHeap)
		s.best[string(buf[:split])] = h
		s.share.Grow(store.CacheEntryOverhead + split)
	}
	if int64(len(*h)) < max(s.Limit, 1) {
		key := string(buf)
		heap.Push(h, key)
		s.share.Grow(len(key) + heapKeyOverhead)
		return key, nil
	}

	// The heap is full, so compare the record with the worst record in it.
	worst := (*h)[0]
	order := buf[:len(buf)-sequenceSize]
	if worstOrder := worst[:len(worst)-sequenceSize]; string(order) >= worstOrder {
		// A tie shares the rank of the worst record, so it is stored, though the heap has no room for it.
		if s.Ranking == Rank && string(order) == worstOrder {
			return string(buf), nil
		}
		return "", nil
	}

	key := string(buf)
	(*h)[0] = key
	heap.Fix(h, 0)
	s.share.Grow(len(key) - len(worst))
	// The displaced record stays stored if it ties with the record that is now the worst. Advance checks all ranks
	// again, so storing too much is harmless.
	if next := (*h)[0]; s.Ranking == Rank && next[:len(next)-sequenceSize] == worst[:len(worst)-sequenceSize] {
		return key, nil
	}
	return key, s.records.Delete(worst)
}

func (s *sorter[T]) dropHeaps() {
	s.best = map[string]*keyHeap{}
	s.share.Release()
}

func (s *sorter[T]) Advance(watermark int64) error {
	s.watermark = watermark
	// Some partitions are about to close, and their heaps must not stay behind.
	if s.best != nil && watermark >= s.records.Next {
		s.dropHeaps()
	}
	var partition string
	var r ranker
	err := s.records.Drain(watermark, func(key, data string) error {
		split, data := store.Uvarint(data)
		if key[:split] != partition {
			partition = key[:split]
			r = ranker{}
		}
		rank := r.next(s.Ranking, key[split:len(key)-sequenceSize])
		if rank <= s.Offset || rank > s.Limit {
			return nil
		}
		v, err := s.decode(data, rank)
		if err != nil {
			return err
		}
		return s.out.add(v, false, len(data))
	})
	if err != nil {
		return err
	}
	return s.out.advance(watermark)
}

// heapKeyOverhead estimates the bytes of a key's place in a keyHeap.
const heapKeyOverhead = 32

// keyHeap is a max-heap: its first key is the highest, and so belongs to the record with the worst rank.
type keyHeap []string

func (h keyHeap) Len() int           { return len(h) }
func (h keyHeap) Less(i, j int) bool { return h[i] > h[j] }
func (h keyHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *keyHeap) Push(key any)      { *h = append(*h, key.(string)) }

func (h *keyHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
