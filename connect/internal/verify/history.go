package verify

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/sys/tempstore"
)

// A History collects the changes in a table's topics, to compute the rows that a copy of the table would hold. A stored
// change is called a step.
//
// Keeping the last record of each key is not enough. An update may have a placeholder for a large value that only an
// earlier record contains. And a "recent" change, made while the table was being read, may or may not be reflected in
// that read. So for each key, a History keeps the last change that is complete and not recent, and all changes after
// it. Versions replays them.
type History struct {
	// Topics are the topics from which changes were added.
	Topics []string

	run         *Run
	placeholder change.Placeholder
	// steps stores the changes by row key and slot. A complete change that is not recent overwrites the key's base slot
	// for its partition, so adding a change needs no lookup. Every other change gets its own timed slot. Timed slots
	// sort after the base slots, in the order of time.
	steps *stepStore
	// oldKeys has the delete events of key changes, by their position in the database's log. The event with the new key
	// may lack large values, which must then be taken from the old key's row.
	oldKeys    *tempstore.Map
	clocks     []int64 // by partition: the highest time so far
	keys       int64   // an upper bound
	partitions map[connect.TopicPartition]uint32
	origins    []*origin
	originsBy  map[originID]int

	key, value []byte
}

// The first byte of a slot.
const (
	baseSlot byte = iota
	timedSlot
)

// An origin is a captured table. Several can share a topic.
type origin struct {
	columns
	// truncations has the last truncation of each partition that is not recent.
	truncations      map[uint32]truncation
	recentTruncation bool
}

type originID struct {
	topic, server string
	table         int64
}

type truncation struct {
	offset, time int64
	isCopy       bool // the event was written to every partition
}

// NewHistory returns an empty history. placeholder is the value of unavailable.value.placeholder.
func (r *Run) NewHistory(placeholder string) *History {
	h := &History{
		run:        r,
		steps:      r.newStepStore(),
		oldKeys:    r.store.NewMap(),
		partitions: map[connect.TopicPartition]uint32{},
		originsBy:  map[originID]int{},
	}
	h.placeholder, _ = change.ParsePlaceholder(placeholder) // validation has checked it
	return h
}

// Add adds a change. The changes of each partition must be added in the order of their offsets.
func (h *History) Add(c *Change) error {
	s := step{
		op:         c.Op,
		partition:  h.partitionOf(c.Record.Origin.TopicPartition),
		offset:     c.Record.Origin.Offset,
		time:       c.time,
		origin:     h.originOf(c),
		recent:     c.Recent,
		relational: c.Relational,
		id:         c.ID,
	}
	// Timestamps can go backwards, but the slots of one partition must sort in offset order.
	s.clock = max(h.clocks[s.partition], s.time)
	h.clocks[s.partition] = s.clock
	o := h.origins[s.origin]
	if header := c.header(change.OldValuesHeader); header != nil {
		o.announce(header.Value, c.time)
	}
	switch c.Op {
	case change.None:
		return nil
	// A truncation is only recorded here, and applied to each key during the replay.
	case change.Truncate:
		o.recentTruncation = o.recentTruncation || c.Recent
		if !c.Recent {
			h.run.topic(c.Record.Origin.Topic).origins.Add(c.Record.Origin.Partition, s.offset)
			o.truncations[s.partition] = truncation{s.offset, s.time, c.header(change.PartitionsHeader) != nil}
		}
		return nil
	case change.Delete:
		if err := h.noteKeyChange(c, &s); err != nil {
			return err
		}
	case change.Upsert:
		if c.Relational && !c.Recent { // the table may have been read before a recent change of its columns
			o.observe(c.Row, c.time)
		}
		s.row = h.withoutPlaceholders(c)
		if c.envelope && c.header(change.OldKeyHeader) != nil {
			s.movedAt = c.position()
		}
	case change.Patch:
	}
	return h.put(c.Key, &s)
}

// SetColumns takes a row that was read from the table, and makes its columns the current columns, regardless of the
// topic's records. It reports whether an earlier call set different columns.
func (h *History) SetColumns(c *Change) (changed bool) {
	o := h.origins[h.originOf(c)]
	if header := c.header(change.OldValuesHeader); header != nil {
		o.announce(header.Value, math.MaxInt64)
	}
	previous := o.current
	if c.Relational {
		o.observe(c.Row, math.MaxInt64)
	}
	return previous != nil && previous != o.current
}

func (h *History) put(key []byte, s *step) error {
	h.keys++
	h.key = appendBaseKey(h.key[:0], key, s.partition)
	if s.recent || s.row.hasUnknown() {
		h.key = appendTimedKey(h.key[:0], key, s)
	}
	h.value = s.append(h.value[:0], &h.run.codec)
	return h.steps.set(h.key, h.value)
}

func appendBaseKey(dst, key []byte, partition uint32) []byte {
	return binary.BigEndian.AppendUint32(append(appendSized(dst, key), baseSlot), partition)
}

func appendTimedKey(dst, key []byte, s *step) []byte {
	dst = binary.BigEndian.AppendUint64(append(appendSized(dst, key), timedSlot), uint64(s.clock))
	dst = binary.BigEndian.AppendUint32(dst, s.partition)
	return binary.BigEndian.AppendUint64(dst, uint64(s.offset))
}

func (h *History) partitionOf(tp connect.TopicPartition) uint32 {
	number, known := h.partitions[tp]
	if !known {
		number = uint32(len(h.partitions))
		h.partitions[tp] = number
		h.clocks = append(h.clocks, 0)
		if !slices.Contains(h.Topics, tp.Topic) {
			h.Topics = append(h.Topics, tp.Topic)
		}
	}
	return number
}

func (h *History) originOf(c *Change) int {
	id := originID{c.Record.Origin.Topic, c.source.Server, c.source.TableHash}
	number, known := h.originsBy[id]
	if !known {
		number = len(h.origins)
		h.originsBy[id] = number
		h.origins = append(h.origins, &origin{truncations: map[uint32]truncation{}})
	}
	return number
}

func (h *History) withoutPlaceholders(c *Change) Row {
	row := c.Row
	for i, f := range c.Row {
		if c.mayOmit && change.IsUnchanged(cdc.Values{}, &h.placeholder, f.Value) {
			row = slices.Clone(row) // the caller may add the change to other histories
			row[i] = Field{Name: f.Name, Schema: f.Schema, Unknown: true}
		}
	}
	return row
}

func (r Row) hasUnknown() bool {
	return slices.ContainsFunc(r, func(f Field) bool { return f.Unknown })
}

// position identifies a change in the database's log. The two events of a changed key share it.
func (c *Change) position() string {
	return fmt.Sprint(c.source.Server, "/", c.source.File, "/", c.source.Offset, "/", c.source.Row,
		"/", c.source.TableHash)
}

// noteKeyChange preserves the old key's row if a delete event is the first half of a key change. The row itself can be
// computed only after all partitions have been read.
func (h *History) noteKeyChange(c *Change, deletion *step) error {
	if !c.envelope || c.header(change.NewKeyHeader) == nil {
		return nil
	}
	position := []byte(c.position())
	// A source repeats events after a restart. Keep the first occurrence, because the old key may have been reused
	// since.
	if _, repeated, err := h.oldKeys.Get(position); repeated || err != nil {
		return err
	}
	if err := h.oldKeys.Set(position, deletion.append(appendSized(nil, c.Key), &h.run.codec)); err != nil {
		return err
	}
	// rowBeforeKeyChange finds only sorted steps, and the key's first step may still come from another partition.
	h.steps.reserve(appendSized(nil, c.Key))
	if err := h.steps.sort(); err != nil {
		return err
	}
	// The delete is about to overwrite the base slot, so copy that slot's change to a timed slot.
	return h.steps.scanSorted(appendBaseKey(nil, c.Key, deletion.partition), func(_, data []byte) error {
		base := h.decodeStep(data)
		return h.steps.set(appendTimedKey(nil, c.Key, &base), data)
	})
}
