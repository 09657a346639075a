package schema

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
)

// The fields of a Protobuf message come in any order, and any of them may come again: the last value of a scalar wins,
// the parts of a message are merged, and a field of a oneof replaces the others. So a reader first finds where the values
// of each field are, which this file does, and then converts them.

// maxProtoDepth limits the nesting of JSON other than typed JSON.
const maxProtoDepth = protowire.DefaultRecursionLimit

var errProtoWire = errors.New("invalid Protobuf data: it is truncated, or was written with a different schema")

// A protoItem is one occurrence of a field. The zero item is the default value of any field. With more than four fields,
// the compiler would not keep it in registers.
type protoItem struct {
	bits       uint64 // of a number
	start, end int32  // of a string, a message or a packed run in the data
	next       int32  // the index of the field's next item, or 0
}

// A protoSlot has the indexes of the first and last item of a field. The slots of a message's fields are followed by
// one for each oneof, in which first is the index of its current field plus one.
type protoSlot struct{ first, last int32 }

// A protoFrame is an open message. Its slots and items start at these indexes of the workspace.
type protoFrame struct {
	slots, items int
	keeps        keeping
	pick         *decode.Pick
}

// keeping says which fields of a message get items. The other fields are only validated.
type keeping uint8

const (
	keepsNone   keeping = iota // and the frame has no slots
	keepsPicked                // and the checked fields
	keepsAll
)

// protoReader converts Protobuf's binary encoding to JSON.
type protoReader struct {
	*workspace
	codec *protoCodec
	style style
	data  []byte
}

// whole returns the item of the outermost message.
func (r *protoReader) whole() (protoItem, error) {
	if len(r.data) > math.MaxInt32 {
		return protoItem{}, errors.New("the Protobuf message is larger than the format's limit of 2 GiB")
	}
	return protoItem{end: int32(len(r.data))}, nil
}

// open finds the fields of the message that an item and its successors make up. The caller must convert or skip every
// message and run that is kept, because only that validates them.
func (r *protoReader) open(m *protoMessage, item protoItem, keeps keeping, p *decode.Pick, depth int) (
	protoFrame, error,
) {
	frame := protoFrame{slots: len(r.slots), items: len(r.items), keeps: keeps, pick: p}
	r.slots = append(r.slots, make([]protoSlot, len(m.fields)+m.oneofs)...)
	if err := r.index(m, item, &frame, depth); err != nil {
		return frame, err
	}
	for _, f := range m.required {
		if r.slots[frame.slots+f.index].first == 0 {
			return frame, fmt.Errorf("the required field %s is not set", f.of.FullName())
		}
	}
	return frame, nil
}

func (r *protoReader) close(frame protoFrame) {
	r.slots = r.slots[:frame.slots]
	r.items = r.items[:frame.items]
}

// first returns the first item of a field, and whether it has one.
func (r *protoReader) first(frame protoFrame, field int) (protoItem, bool) {
	i := r.slots[frame.slots+field].first
	return r.items[i], i != 0
}

// skip validates the wire format of a message.
func (r *protoReader) skip(m *protoMessage, item protoItem, depth int) error {
	return r.index(m, item, &protoFrame{}, depth)
}

func (r *protoReader) index(m *protoMessage, parts protoItem, frame *protoFrame, depth int) error {
	if depth >= value.MaxDepth {
		if err := r.style.checkLimits(nil, depth, maxProtoDepth); err != nil {
			return err
		}
	}
	for {
		if err := r.indexPart(m, int(parts.start), int(parts.end), frame, depth); err != nil || parts.next == 0 {
			return err
		}
		parts = r.items[parts.next]
	}
}

func (r *protoReader) indexPart(m *protoMessage, at, end int, frame *protoFrame, depth int) (err error) {
	data := r.data[:end]
	for at < end && err == nil {
		var tag uint64
		if tag, at = varintAt(data, at); at < 0 || tag>>3-1 >= uint64(protowire.MaxValidNumber) {
			return errProtoWire
		}
		var item protoItem
		wire := protowire.Type(tag & 7)
		switch wire {
		case protowire.VarintType:
			item.bits, at = varintAt(data, at)
		case protowire.BytesType:
			size, start := varintAt(data, at)
			if start < 0 || size > uint64(end-start) {
				return errProtoWire
			}
			at = start + int(size)
			item = protoItem{start: int32(start), end: int32(at)}
		case protowire.StartGroupType:
			item, at = groupAt(data, at, protowire.Number(tag>>3))
		default:
			item.bits, at = numberAt(data, at, wire)
		}
		if at < 0 {
			return errProtoWire
		}

		// A value with another wire type than that of its field is an unknown field, and not an error.
		f := m.field(tag >> 3)
		if f == nil || wire != f.wire && (wire != protowire.BytesType || !f.packable) {
			continue
		}
		if f.needsUTF8 && !utf8.Valid(data[item.start:item.end]) {
			return f.invalidUTF8()
		}
		if f.oneof >= 0 && frame.keeps != keepsNone {
			err = r.switchOneof(m, f, frame, depth)
		}
		switch {
		case err != nil:
		case frame.keeps == keepsAll && (!f.isExtension || r.style.isProtobufJSON()),
			frame.keeps == keepsPicked && (f.checked || frame.pick.Field(f.index) != nil):
			r.keep(f, item, &r.slots[frame.slots+f.index])
		case f.message != nil:
			err = r.skip(f.message, item, f.depthIn(depth))
		case wire != f.wire:
			err = r.skipRun(f, item)
		}
	}
	return err
}

// depthIn returns the depth in JSON of the field's messages, given that of the message that has the field.
func (f *protoField) depthIn(depth int) int {
	if f.isList {
		return depth + 2
	}
	return depth + 1
}

func (f *protoField) invalidUTF8() error {
	return fmt.Errorf("the field %s contains invalid UTF-8", f.of.FullName())
}

func (r *protoReader) keep(f *protoField, item protoItem, slot *protoSlot) {
	i := int32(len(r.items))
	r.items = append(r.items, item)
	if slot.first == 0 || f.message == nil && !f.isList {
		slot.first = i
	} else {
		r.items[slot.last].next = i
	}
	slot.last = i
}

// switchOneof makes a field the current one of its oneof, and drops the previous one.
func (r *protoReader) switchOneof(m *protoMessage, f *protoField, frame *protoFrame, depth int) error {
	current := &r.slots[frame.slots+len(m.fields)+f.oneof].first
	previous := int(*current) - 1
	*current = int32(f.index) + 1
	if previous < 0 || previous == f.index {
		return nil
	}
	dropped, _ := r.first(*frame, previous)
	r.slots[frame.slots+previous] = protoSlot{}
	if message := m.fields[previous].message; message != nil {
		return r.skip(message, dropped, depth+1)
	}
	return nil
}

func (r *protoReader) skipRun(f *protoField, run protoItem) error {
	data := r.data[:run.end]
	for at := int(run.start); at < len(data); {
		if _, at = numberAt(data, at, f.wire); at < 0 {
			return errProtoWire
		}
	}
	return nil
}

// varintAt returns the varint at an index, and the index after it, which is negative if the data is invalid.
func varintAt(data []byte, at int) (bits uint64, end int) {
	// This loop is small enough to be inlined, unlike protowire.ConsumeVarint.
	for shift := uint(0); at < len(data); shift += 7 {
		b := data[at]
		at++
		if shift == 63 && b > 1 {
			break
		}
		bits |= uint64(b&0x7f) << (shift & 63)
		if b < 0x80 {
			return bits, at
		}
	}
	return 0, -1
}

// numberAt is varintAt for a number of any wire type.
func numberAt(data []byte, at int, wire protowire.Type) (bits uint64, end int) {
	switch {
	case wire == protowire.VarintType:
		return varintAt(data, at)
	case wire == protowire.Fixed64Type && at+8 <= len(data):
		return binary.LittleEndian.Uint64(data[at:]), at + 8
	case wire == protowire.Fixed32Type && at+4 <= len(data):
		return uint64(binary.LittleEndian.Uint32(data[at:])), at + 4
	}
	return 0, -1
}

func groupAt(data []byte, at int, number protowire.Number) (_ protoItem, end int) {
	fields, size := protowire.ConsumeGroup(number, data[at:])
	if size < 0 {
		return protoItem{}, -1
	}
	return protoItem{start: int32(at), end: int32(at + len(fields))}, at + size
}
