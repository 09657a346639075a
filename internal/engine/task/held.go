package task

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	"ottla.dev/ottla/internal/engine/topology"
)

// This file has the buffer in which the reader of an ordered topic sorts records. One writer can be days ahead of
// another in a backlog, so the buffer must not be limited by memory.
//
// Each writer's records arrive in order, in stretches of hundreds. The buffer therefore encodes consecutive records into
// a run for as long as their keys ascend, and merges the runs. When memory is short, the runs that are needed last go to
// a local store, each as one entry. That store needs no changelog: the records are still in the repartition topic,
// because the task's committed offset stays at the first of them.

// A sortKey is the place of a record in the sorted sequence of a partition.
type sortKey struct{ order, offset int64 }

func keyOf(r *topology.Record) sortKey { return sortKey{r.Time, r.Offset} }

func (k sortKey) less(other sortKey) bool {
	return k.order < other.order || k.order == other.order && k.offset < other.offset
}

// A run is a sequence of records with ascending keys and offsets.
type run struct {
	first, last sortKey
	// data has the records from first on, as topology.AppendRecord writes them. It is nil while the run is in the store.
	// It is a copy, since the originals would keep their whole Fetch responses in memory.
	data []byte
}

const (
	// maxRunBytes is the size at which a run ends. The merge needs one run of each writer in memory.
	maxRunBytes = 16 << 10
	// runOverhead estimates the bytes of a run apart from its data.
	runOverhead = 80
)

// held is the sorted buffer of one input.
type held struct {
	store  *Store
	prefix byte         // of this input's keys in the store
	limit  func() int64 // the bytes that the runs in memory may take

	runs    []*run // a binary heap by first, of which runs[0] is in memory
	bytes   int64  // of the runs in memory
	spilled bool   // the store has been cleared for this task

	filling run // the records that add has got since the last run ended

	top     topology.Record // the decoded first record, if topSize is not 0
	topSize int
}

func (h *held) empty() bool { return len(h.runs) == 0 }

// add copies a record into the buffer. The record counts only after the next call of seal.
func (h *held) add(r *topology.Record) error {
	f := &h.filling
	if len(f.data) > 0 && (keyOf(r).less(f.last) || int64(len(f.data)) >= min(maxRunBytes, h.limit()/8)) {
		if err := h.seal(); err != nil {
			return err
		}
	}
	if len(f.data) == 0 {
		f.first = keyOf(r)
	}
	f.last = keyOf(r)
	f.data = topology.AppendRecord(f.data, r)
	return nil
}

// seal ends the run that is being filled.
func (h *held) seal() error {
	if len(h.filling.data) == 0 {
		return nil
	}
	r := &run{h.filling.first, h.filling.last, slices.Clone(h.filling.data)}
	h.filling.data = h.filling.data[:0]
	h.bytes += int64(len(r.data)) + runOverhead
	h.topSize = 0
	h.runs = append(h.runs, r)
	for i := len(h.runs) - 1; i > 0 && h.before(i, (i-1)/2); i = (i - 1) / 2 {
		h.swap(i, (i-1)/2)
	}
	if h.bytes > h.limit() {
		return h.spill()
	}
	return nil
}

// The heap does without package heap, whose calls through an interface would double the cost of each record.

func (h *held) before(i, j int) bool { return h.runs[i].first.less(h.runs[j].first) }
func (h *held) swap(i, j int)        { h.runs[i], h.runs[j] = h.runs[j], h.runs[i] }

// sink restores the heap after the key of runs[0] has grown.
func (h *held) sink() {
	for i, child := 0, 1; child < len(h.runs); i, child = child, 2*child+1 {
		if child+1 < len(h.runs) && h.before(child+1, child) {
			child++
		}
		if !h.before(child, i) {
			return
		}
		h.swap(i, child)
	}
}

// spill moves the last runs to the store, until a quarter of the memory is free.
func (h *held) spill() error {
	// The store keeps its entries when a transaction is aborted, so it may have runs from before the task was opened.
	if !h.spilled {
		h.spilled = true
		if err := h.store.Expire([]byte{h.prefix}, []byte{h.prefix + 1}); err != nil {
			return err
		}
	}
	var inMemory []*run
	for _, r := range h.runs[1:] {
		if r.data != nil {
			inMemory = append(inMemory, r)
		}
	}
	slices.SortFunc(inMemory, func(a, b *run) int { return cmp.Compare(b.first.order, a.first.order) })
	for _, r := range inMemory {
		if h.bytes <= h.limit()*3/4 {
			break
		}
		if err := h.store.Put(h.storeKey(r), r.data, 0); err != nil {
			return err
		}
		h.bytes -= int64(len(r.data)) + runOverhead
		r.data = nil
	}
	return nil
}

func (h *held) storeKey(r *run) []byte {
	key := binary.BigEndian.AppendUint64([]byte{h.prefix}, uint64(r.first.order))
	return binary.BigEndian.AppendUint64(key, uint64(r.first.offset))
}

// load moves a run from the store back into memory.
func (h *held) load(r *run) error {
	data, _, found, err := h.store.Get(h.storeKey(r))
	if err != nil {
		return err
	}
	if !found {
		return errors.New("the local store has lost records that were waiting for their turn")
	}
	r.data = slices.Clone(data)
	h.bytes += int64(len(r.data)) + runOverhead
	return h.store.Delete(h.storeKey(r), 0)
}

// first returns the record with the lowest key. The buffer must not be empty.
func (h *held) first() *topology.Record {
	if h.topSize == 0 {
		var rest []byte
		h.top, rest, _ = topology.ReadRecord(h.runs[0].data) // add has encoded the data
		h.topSize = len(h.runs[0].data) - len(rest)
	}
	return &h.top
}

// removeFirst drops the record that first has returned. The record's bytes stay valid.
func (h *held) removeFirst() error {
	r := h.runs[0]
	r.data = r.data[h.topSize:]
	h.bytes -= int64(h.topSize)
	h.topSize = 0
	if len(r.data) > 0 {
		r.first.order, r.first.offset = topology.PeekRecord(r.data)
	} else {
		last := len(h.runs) - 1
		h.bytes -= runOverhead
		h.swap(0, last)
		h.runs = slices.Delete(h.runs, last, last+1)
	}
	h.sink()
	if !h.empty() && h.runs[0].data == nil {
		return h.load(h.runs[0])
	}
	return nil
}

// lowestOffset returns the lowest offset of the records in the buffer, or End if there are none.
func (h *held) lowestOffset() int64 {
	lowest := topology.End
	for _, r := range h.runs {
		lowest = min(lowest, r.first.offset)
	}
	return lowest
}

// highestOrder returns an order that no record before an offset exceeds, or Start if there is no such record. Of a run
// that reaches beyond the offset and is in the store, it counts all records.
func (h *held) highestOrder(before int64) int64 {
	highest := topology.Start
	for _, r := range h.runs {
		if r.first.offset < before && (r.last.offset < before || r.data == nil) {
			highest = max(highest, r.last.order)
			continue
		}
		for data := r.data; len(data) > 0; {
			order, offset := topology.PeekRecord(data)
			if offset >= before {
				break
			}
			highest = max(highest, order)
			_, data, _ = topology.ReadRecord(data)
		}
	}
	return highest
}
