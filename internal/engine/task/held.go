package task

import (
	"container/heap"
	"encoding/binary"
	"errors"
	"slices"

	"ottla.dev/ottla/internal/engine/topology"
)

// This file has the buffer in which the reader of an ordered topic sorts records. One writer can be days ahead of
// another in a backlog, so the buffer must not be limited by memory. It keeps the records that come first in a heap,
// and the rest in a local store. That store needs no changelog: the records are still in the repartition topic, because
// the task's committed offset stays at the first of them.

// A sortKey is the place of a record in the sorted sequence of a partition.
type sortKey struct{ order, offset int64 }

func keyOf(r *topology.Record) sortKey { return sortKey{r.Time, r.Offset} }

func (k sortKey) less(other sortKey) bool {
	return k.order < other.order || k.order == other.order && k.offset < other.offset
}

// A heldRecord has a copy of a record. The original would keep its whole Fetch response in memory.
type heldRecord struct {
	sortKey
	data []byte
}

// heldOverhead estimates the bytes that a heldRecord takes apart from its data.
const heldOverhead = 64

func (r heldRecord) size() int64 { return int64(len(r.data)) + heldOverhead }

// heldHeap is a heap.Interface without Push and Pop, whose argument and result would each be allocated.
type heldHeap []heldRecord

func (h *heldHeap) Len() int           { return len(*h) }
func (h *heldHeap) Less(i, j int) bool { return (*h)[i].less((*h)[j].sortKey) }
func (h *heldHeap) Swap(i, j int)      { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }
func (*heldHeap) Push(any)             { panic("not used") }
func (*heldHeap) Pop() any             { panic("not used") }

// A spillRun summarizes up to spillRunRecords records that were written to the store one after the other. The runs
// tell which offsets the store may have, without a scan.
type spillRun struct {
	lowestOffset int64
	highest      sortKey
	records      int
}

const spillRunRecords = 4096

// held is the sorted buffer of one input. The heap is empty only if the store is empty too.
type held struct {
	store  *Store
	prefix byte         // of this input's keys in the store
	limit  func() int64 // the bytes that the heap may take

	heap  heldHeap
	bytes int64
	runs  []spillRun // empty if the store has no records
	// boundary divides the records while the store has some: the heap has the lower keys, and the store the others.
	boundary sortKey

	top     topology.Record // the decoded first record, if decoded is set
	decoded bool
	buf     []byte
}

func (h *held) empty() bool { return len(h.heap) == 0 }

// add copies a record into the buffer.
func (h *held) add(r *topology.Record) error {
	h.buf = topology.AppendRecord(h.buf[:0], r)
	if len(h.runs) > 0 && !keyOf(r).less(h.boundary) {
		return h.spill(heldRecord{keyOf(r), h.buf})
	}
	record := heldRecord{keyOf(r), slices.Clone(h.buf)}
	h.heap = append(h.heap, record)
	heap.Fix(&h.heap, len(h.heap)-1)
	h.bytes += record.size()
	h.decoded = false
	if h.bytes > h.limit() && len(h.heap) > 1 {
		return h.spillHalf()
	}
	return nil
}

// spillHalf moves the later half of the heap to the store.
func (h *held) spillHalf() error {
	// The store keeps its entries when a transaction is aborted, so it may have records from before the task was opened.
	if len(h.runs) == 0 {
		if err := h.store.Expire([]byte{h.prefix}, []byte{h.prefix + 1}); err != nil {
			return err
		}
	}
	slices.SortFunc(h.heap, func(a, b heldRecord) int { // a sorted slice is a heap
		if a.less(b.sortKey) {
			return -1
		}
		return 1
	})
	half := len(h.heap) / 2
	h.boundary = h.heap[half].sortKey
	for _, r := range h.heap[half:] {
		h.bytes -= r.size()
		if err := h.spill(r); err != nil {
			return err
		}
	}
	h.heap = slices.Delete(h.heap, half, len(h.heap))
	return nil
}

func (h *held) spill(r heldRecord) error {
	if n := len(h.runs); n == 0 || h.runs[n-1].records == spillRunRecords {
		h.runs = append(h.runs, spillRun{lowestOffset: r.offset, highest: r.sortKey})
	}
	run := &h.runs[len(h.runs)-1]
	run.records++
	run.lowestOffset = min(run.lowestOffset, r.offset)
	if run.highest.less(r.sortKey) {
		run.highest = r.sortKey
	}
	return h.store.Put(h.storeKey(r.sortKey), r.data, 0)
}

// storeKey sorts like its argument, because orders and offsets are not negative.
func (h *held) storeKey(k sortKey) []byte {
	key := append(make([]byte, 0, 1+8+8), h.prefix)
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(key, uint64(k.order)), uint64(k.offset))
}

// load fills half of the empty heap from the store.
func (h *held) load() error {
	from := h.storeKey(h.boundary)
	limit := h.limit() / 2
	err := h.store.Scan(from, []byte{h.prefix + 1}, func(key, value []byte, _ int64) (bool, error) {
		k := sortKey{int64(binary.BigEndian.Uint64(key[1:])), int64(binary.BigEndian.Uint64(key[1+8:]))}
		record := heldRecord{k, slices.Clone(value)}
		h.heap = append(h.heap, record)
		h.bytes += record.size()
		return h.bytes < limit, nil
	})
	if err != nil {
		return err
	}
	if h.empty() {
		return errors.New("the local store has lost records that were waiting for their turn")
	}
	last := h.heap[len(h.heap)-1]
	h.boundary = sortKey{last.order, last.offset + 1}
	h.runs = slices.DeleteFunc(h.runs, func(run spillRun) bool { return run.highest.less(h.boundary) })
	return h.store.Expire(from, h.storeKey(h.boundary))
}

// first returns the record with the lowest key. The buffer must not be empty.
func (h *held) first() *topology.Record {
	if !h.decoded {
		h.top, _, _ = topology.ReadRecord(h.heap[0].data) // add has encoded the data
		h.decoded = true
	}
	return &h.top
}

// removeFirst drops the record that first returns. The record's bytes stay valid.
func (h *held) removeFirst() error {
	last := len(h.heap) - 1
	h.bytes -= h.heap[0].size()
	h.heap[0] = h.heap[last]
	h.heap[last] = heldRecord{}
	h.heap = h.heap[:last]
	h.decoded = false
	switch {
	case last > 0:
		heap.Fix(&h.heap, 0)
	case len(h.runs) > 0:
		return h.load()
	}
	return nil
}

// lowestOffset returns an offset that no record in the buffer is below, or End if the buffer is empty.
func (h *held) lowestOffset() int64 {
	lowest := topology.End
	for i := range h.heap {
		lowest = min(lowest, h.heap[i].offset)
	}
	for _, run := range h.runs {
		lowest = min(lowest, run.lowestOffset)
	}
	return lowest
}

// highestOrder returns an order that no record before an offset exceeds, or Start if there is no such record.
func (h *held) highestOrder(before int64) int64 {
	highest := topology.Start
	for i := range h.heap {
		if h.heap[i].offset < before {
			highest = max(highest, h.heap[i].order)
		}
	}
	for _, run := range h.runs {
		if run.lowestOffset < before {
			highest = max(highest, run.highest.order)
		}
	}
	return highest
}
