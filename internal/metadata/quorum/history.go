package quorum

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
)

// Voters A and B commit a topic while C is down. B then returns from an older snapshot of its disk, and elects a leader
// with C. That leader commits other records at the same offsets, possibly in an epoch that A has used too, so the
// metadata has two histories. Offsets and epochs cannot tell them apart, but the LeaderChange batches can, because each
// has its leader's ID and a timestamp. This file identifies a history by the checksums of these batches. conflict.go
// and replica.go decide what a node does when it meets another history.

// An epochStart identifies the LeaderChange batch with which an epoch starts in the metadata log.
type epochStart struct {
	epoch  model.Epoch
	offset model.Offset
	sum    uint32 // the batch's checksum
}

// A lineage lists the starts of a log's newest epochs, oldest first and without a gap. It is never modified. Snapshots
// store it, so it outlives the trimming of the log.
type lineage []epochStart

// maxLineage limits the length of a lineage. A node that has missed more elections is compared by Raft's rules alone.
const maxLineage = 128

// with returns the lineage after the LeaderChange batch b.
func (l lineage) with(b batch.Batch) lineage {
	return append(slices.Clip(l.newest(maxLineage-1)), epochStart{b.LeaderEpoch(), b.BaseOffset(), b.CRC()})
}

// newest returns the last n epochs at most.
func (l lineage) newest(n int) lineage { return l[max(0, len(l)-n):] }

// before returns the epoch that has the record before the offset end, if the lineage reaches back that far.
func (l lineage) before(end model.Offset) (epochStart, bool) {
	for _, start := range slices.Backward(l) {
		if start.offset < end {
			return start, true
		}
	}
	return epochStart{}, false
}

// appendLineage encodes a lineage: its length (2 bytes), and each epoch (4) with its offset (8) and checksum (4).
func appendLineage(b []byte, l lineage) []byte {
	be := binary.BigEndian
	b = be.AppendUint16(b, uint16(len(l)))
	for _, start := range l {
		b = be.AppendUint32(b, uint32(start.epoch))
		b = be.AppendUint64(b, uint64(start.offset))
		b = be.AppendUint32(b, start.sum)
	}
	return b
}

func (f *fields) lineage() (l lineage) {
	for n := f.u16(); n > 0 && !f.bad; n-- {
		l = append(l, epochStart{model.Epoch(f.u32()), model.Offset(f.u64()), f.u32()})
	}
	return l
}

// headerTagsAt is the position of the tagged fields in a snapshot's header, after the version and the timestamp.
const headerTagsAt = 2 + 8

// withLineage adds a lineage to an encoded snapshot header that has no tagged fields.
func withLineage(header []byte, l lineage) []byte {
	if len(l) == 0 {
		return header
	}
	return appendTagged(append(header[:headerTagsAt], 1), ottlatag.Lineage, appendLineage(nil, l))
}

// headerLineage returns the lineage in a snapshot's header, or nil if it has none.
func headerLineage(header []byte) lineage {
	f := &fields{b: header}
	f.take(headerTagsAt + 1)
	f = &fields{b: tagged(f.b, ottlatag.Lineage)}
	l := f.lineage()
	if !f.bad {
		return l
	}
	return nil
}

// appendTagged encodes a field as its tag and its length, both varints, and its value. That is the form of Kafka's
// tagged fields, and of a protobuf field with bytes.
func appendTagged(b []byte, tag uint64, value []byte) []byte {
	b = binary.AppendUvarint(b, tag)
	b = binary.AppendUvarint(b, uint64(len(value)))
	return append(b, value...)
}

// tagged returns the value of the field at the start of b, or nil if that field has another tag or is malformed.
func tagged(b []byte, tag uint64) []byte {
	got, n := binary.Uvarint(b)
	if n <= 0 || got != tag {
		return nil
	}
	size, m := binary.Uvarint(b[n:])
	if m <= 0 || size > uint64(len(b)-n-m) {
		return nil
	}
	return b[n+m:][:size]
}

// A History identifies the committed metadata of a node. The zero value agrees with every other History.
type History struct {
	end    model.Offset // the offset after the last committed record
	epochs lineage
	// producerFloor is a producer ID below which a history that this node has given up may have allocated IDs, or 0.
	producerFloor int64
}

// conflicts reports whether the two histories are known to differ at an offset that both have.
func (h History) conflicts(other History) bool {
	// An epoch has one leader, so logs that have their last common offset in the same epoch are equal up to there.
	end := min(h.end, other.end)
	own, ownKnown := h.epochs.before(end)
	theirs, theirsKnown := other.epochs.before(end)
	return ownKnown && theirsKnown && own != theirs
}

// epoch returns the epoch of the last committed record, or 0 if it is unknown.
func (h History) epoch() model.Epoch {
	start, _ := h.epochs.before(h.end)
	return start.epoch
}

// String formats the end of the history.
func (h History) String() string {
	switch {
	case h.end == 0:
		return "an unknown offset"
	case h.epoch() == 0:
		return fmt.Sprint("offset ", h.end)
	}
	return fmt.Sprintf("offset %d in epoch %d", h.end, h.epoch())
}

// appendTo encodes the history: the end offset (8 bytes), the lowest next producer ID (8), and the lineage.
func (h History) appendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(h.end))
	b = binary.BigEndian.AppendUint64(b, uint64(h.producerFloor))
	return appendLineage(b, h.epochs)
}

// AddTo adds the history to the tagged fields of a Fetch request or response.
func (h History) AddTo(tags *kmsg.Tags) { tags.Set(ottlatag.MetadataHistory, h.appendTo(nil)) }

// HistoryIn returns the history that AddTo has added, and whether there is one.
func HistoryIn(tags *kmsg.Tags) (h History, found bool) {
	f := &fields{}
	tags.Each(func(tag uint32, value []byte) {
		if tag == ottlatag.MetadataHistory {
			f.b = value
		}
	})
	h = f.history()
	if f.bad {
		return History{}, false
	}
	return h, true
}

func (f *fields) history() History {
	return History{end: model.Offset(f.u64()), producerFloor: int64(f.u64()), epochs: f.lineage()}
}

// ErrTwoHistories matches the error with which a node stops when its committed metadata differs from the leader's.
var ErrTwoHistories = errors.New("the metadata has two histories")

// ErrLossAccepted matches an ErrTwoHistories of a broker whose metadata the operator has already given up, with
// `ottla storage recover --accept-loss` on a controller. The broker may call Rejoin without asking.
var ErrLossAccepted = errors.New("the controllers were recovered without some of this broker's metadata")

// A conflictError reports that this node's committed metadata differs from another node's.
type conflictError struct {
	own, other History
	peer       string // the node that has the other history
}

func (e *conflictError) Error() string {
	return fmt.Sprintf("%v: this node's committed metadata, up to %v, conflicts with that of %s, up to %v. "+
		"A controller has probably returned from an older copy of its disk. Nothing was deleted. "+
		"To give up this node's history, run `ottla storage recover --rejoin` here. "+
		"To keep it, see `ottla storage recover --help`", ErrTwoHistories, e.own, e.peer, e.other)
}

func (e *conflictError) Unwrap() error { return ErrTwoHistories }
