package engine

import (
	"bytes"
	"encoding/binary"

	"ottla.dev/ottla/internal/engine/store"
)

// boundedSort is Sort for a bounded input. It adds the records to a Sorter, and ranks them as it reads them at End.
//
// With a limit of ten, each partition first keeps its ten best records in a heap, and a record that is worse than all
// of them is dropped before it is encoded. The heaps go to the Sorter at End, or earlier if they get too large. The
// Sorter may thus have more records than the limit, which is applied again when they are read.
type boundedSort[T any] struct {
	Ordering[T]
	out        emitter[T]
	records    *store.Sorter // partition, sort key, sequence (only with heaps) → offset of the sort key, record
	partitions *store.Table  // nil without heaps
	heaps      []recordHeap  // by the numbers of partitions
	sequence   uint64
	ended      bool
	buf        []byte
}

func newBoundedSort[T any](env *Env, spec Ordering[T], out Sink[T]) Sink[T] {
	s := &boundedSort[T]{Ordering: spec, out: newEmitter(env, out), records: env.Scratch.NewSorter(false)}
	// With DenseRank, the Limit best records may all tie for rank 1, and a worse record then still has rank 2.
	if spec.Limit != End && spec.Ranking != DenseRank {
		s.partitions = env.Scratch.NewTable()
	}
	return s
}

func (s *boundedSort[T]) Push(batch []Change[T]) (err error) {
	for _, c := range batch {
		s.buf = s.Partition(s.buf[:0], c.Value)
		split := len(s.buf)
		s.buf = s.Order(s.buf, c.Value)
		if s.partitions == nil {
			err = s.store(s.encode(c.Value, split))
		} else {
			err = s.offer(c.Value, split)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// encode completes the record whose partition and sort key are in s.buf. The result is valid until s.buf changes.
func (s *boundedSort[T]) encode(v T, split int) keyedRecord {
	// A heap loses the order of arrival, which decides ties.
	if s.partitions != nil {
		s.sequence++
		s.buf = binary.BigEndian.AppendUint64(s.buf, s.sequence)
	}
	keyEnd := len(s.buf)
	s.buf = s.Codec.Append(binary.AppendUvarint(s.buf, uint64(split)), v)
	return keyedRecord{s.buf, keyEnd}
}

func (s *boundedSort[T]) store(r keyedRecord) error {
	_, err := s.records.Add(r.key(), r.data[r.keyEnd:])
	return err
}

// offer adds the record whose partition and sort key are in s.buf to its heap, unless its rank is beyond the limit.
func (s *boundedSort[T]) offer(v T, split int) error {
	const (
		heapBytes   = 24
		recordBytes = 48
	)
	number, _ := s.partitions.Find(s.buf[:split])
	if number < 0 {
		number = s.partitions.Add(s.buf[:split], nil)
		s.heaps = append(s.heaps, nil)
		s.partitions.Grow(heapBytes)
	}
	h := s.heaps[number]
	if limit := max(s.Limit, 1); int64(len(h)) < limit {
		r := s.encode(v, split)
		r.data = bytes.Clone(r.data)
		h = append(h, r)
		s.heaps[number] = h
		s.partitions.Grow(recordBytes + cap(r.data))
		// The records need no order until one must be displaced.
		for i := len(h) / 2; int64(len(h)) == limit && i >= 0; i-- {
			h.sink(i)
		}
	} else if err := s.displace(h, v, split); err != nil {
		return err
	}
	if s.partitions.Full() {
		return s.storeHeaps()
	}
	return nil
}

// displace puts a record in the place of the worst record of a full heap, if it is better. With Rank, a record that
// ties with the worst shares its rank, and is stored although the heap has no room for it.
func (s *boundedSort[T]) displace(h recordHeap, v T, split int) error {
	switch order := bytes.Compare(s.buf, h[0].order()); {
	case order == 0 && s.Ranking == Rank:
		return s.store(s.encode(v, split))
	case order >= 0:
		return nil
	}
	worst := h[0]
	h[0] = s.encode(v, split)
	s.partitions.Grow(cap(h[0].data) - cap(worst.data))
	s.buf = worst.data // the heap has taken the buffer
	h.sink(0)
	if s.Ranking == Rank && bytes.Equal(worst.order(), h[0].order()) {
		return s.store(worst)
	}
	return nil
}

func (s *boundedSort[T]) storeHeaps() error {
	for _, h := range s.heaps {
		for _, r := range h {
			if err := s.store(r); err != nil {
				return err
			}
		}
	}
	s.heaps = nil
	s.partitions.Reset()
	return nil
}

func (s *boundedSort[T]) Advance(watermark int64) error {
	if watermark == End && !s.ended {
		s.ended = true
		err := s.emitAll()
		s.records.Clear()
		if err != nil {
			return err
		}
	}
	return s.out.advance(watermark)
}

func (s *boundedSort[T]) emitAll() (err error) {
	suffix := 0
	if s.partitions != nil {
		suffix = sequenceSize
		if err := s.storeHeaps(); err != nil {
			return err
		}
	}
	decode := recycling(s.Codec)
	var partition string
	var r ranker
	c := s.records.Read()
	for err == nil && c.Next() {
		split, data := store.Uvarint(c.Value)
		if c.Key[:split] != partition {
			partition = c.Key[:split]
			r = ranker{}
		}
		rank := r.next(s.Ranking, c.Key[split:len(c.Key)-suffix])
		if rank <= s.Offset || rank > s.Limit {
			continue
		}
		v := s.out.spare()
		if *v, err = decode(*v, data); err != nil {
			return err
		}
		if s.Number != nil {
			*v = s.Number(*v, rank)
		}
		err = s.out.add(*v, false, len(data))
	}
	if err != nil {
		return err
	}
	return c.Err
}

// keyedRecord is a key of boundedSort.records, followed by its value.
type keyedRecord struct {
	data   []byte
	keyEnd int
}

func (r keyedRecord) key() []byte   { return r.data[:r.keyEnd] }
func (r keyedRecord) order() []byte { return r.data[:r.keyEnd-sequenceSize] }

// recordHeap is a max-heap: its first record has the highest key, and so the worst rank.
type recordHeap []keyedRecord

// sink moves a record down to its place.
func (h recordHeap) sink(i int) {
	for child := 2*i + 1; child < len(h); child = 2*i + 1 {
		if child+1 < len(h) && bytes.Compare(h[child+1].key(), h[child].key()) > 0 {
			child++
		}
		if bytes.Compare(h[i].key(), h[child].key()) > 0 {
			return
		}
		h[i], h[child] = h[child], h[i]
		i = child
	}
}
