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

// A History has the changes of a table that decide what a copy holds: for each key, the last one that is complete and
// not recent, and all after it.
type History struct {
	// Topics are those from which it has changes.
	Topics []string

	run         *Run
	placeholder change.Placeholder
	// steps has the changes by key and slot. A partition's last complete change that is not recent has a slot of its
	// own, so adding a change needs no lookup. The slots of all others follow those, in the order of time.
	steps *stepStore
	// departed has the delete events of changed keys, by their positions in the database's log. The event with the new
	// key lacks the large values of the row that they delete.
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
	isCopy       bool // each partition has its own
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

// Add adds a change. Those of a partition must come in the order of their offsets.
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
	s.clock = max(h.clocks[s.partition], s.time)
	h.clocks[s.partition] = s.clock
	o := h.origins[s.origin]
	if header := c.header(change.OldValuesHeader); header != nil {
		o.announce(header.Value, c.time)
	}
	switch c.Op {
	case change.None:
		return nil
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
		if c.Relational && !c.Recent { // the table may not have a recent change of the columns yet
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

// SetColumns makes the columns of a row the current ones of its table, whatever the topic has. It reports whether
// an earlier call has set others.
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
	return fmt.Sprint(
		c.source.Server, "/", c.source.File, "/", c.source.Offset, "/", c.source.Row, "/", c.source.TableHash,
	)
}

// depart keeps the row of a delete event, if it is the first half of a change of its key. That row is only known once
// all partitions have been read.
func (h *History) noteKeyChange(c *Change, deletion *step) error {
	if !c.envelope || c.header(change.NewKeyHeader) == nil {
		return nil
	}
	position := []byte(c.position())
	// After a restart the source repeats events, and the key may have another row by now.
	if _, repeated, err := h.oldKeys.Get(position); repeated || err != nil {
		return err
	}
	if err := h.oldKeys.Set(position, deletion.append(appendSized(nil, c.Key), &h.run.codec)); err != nil {
		return err
	}
	// rowBeforeKeyChange looks up the key's steps, of which another partition may have the first.
	h.steps.reserve(appendSized(nil, c.Key))
	if err := h.steps.sort(); err != nil {
		return err
	}
	// The delete is about to replace the partition's last complete change.
	return h.steps.scanSorted(appendBaseKey(nil, c.Key, deletion.partition), func(_, data []byte) error {
		base := h.decodeStep(data)
		return h.steps.set(appendTimedKey(nil, c.Key, &base), data)
	})
}
