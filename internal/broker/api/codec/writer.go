package codec

import (
	"encoding/binary"

	"ottla.dev/ottla/internal/kafka/model"
)

// Writer appends Kafka's primitive types to a buffer. The responses to Produce, Fetch and ShareFetch are written with
// it instead of kmsg, straight into the connection's buffer and without intermediate structs.
//
// The methods hide the difference between the protocol's two encodings. In the classic encoding, a length is an integer
// of fixed size, and -1 means null. In the flexible encoding (KIP-482), it is a varint of the length plus one, and 0
// means null.
type Writer struct {
	Buf      []byte
	Flexible bool // compact lengths and tagged fields
}

func (w *Writer) Int16(v int16) { w.Buf = binary.BigEndian.AppendUint16(w.Buf, uint16(v)) }
func (w *Writer) Int32(v int32) { w.Buf = binary.BigEndian.AppendUint32(w.Buf, uint32(v)) }
func (w *Writer) Int64(v int64) { w.Buf = binary.BigEndian.AppendUint64(w.Buf, uint64(v)) }

func (w *Writer) Uvarint(v uint64) { w.Buf = binary.AppendUvarint(w.Buf, v) }
func (w *Writer) UUID(id model.UUID) {
	w.Buf = append(w.Buf, id[:]...)
}

func (w *Writer) String(s string) {
	if w.Flexible {
		w.Uvarint(uint64(len(s)) + 1)
	} else {
		w.Int16(int16(len(s)))
	}
	w.Buf = append(w.Buf, s...)
}

// NullString writes a nullable string.
func (w *Writer) NullString(s *string) {
	switch {
	case s != nil:
		w.String(*s)
	case w.Flexible:
		w.Uvarint(0)
	default:
		w.Int16(-1)
	}
}

// Array writes the length of an array. The caller then writes its n elements.
func (w *Writer) Array(n int) {
	if w.Flexible {
		w.Uvarint(uint64(n) + 1)
	} else {
		w.Int32(int32(n))
	}
}

func (w *Writer) NullArray() {
	if w.Flexible {
		w.Uvarint(0)
	} else {
		w.Int32(-1)
	}
}

// NoTags writes an empty set of tagged fields in flexible versions, and nothing otherwise.
func (w *Writer) NoTags() {
	if w.Flexible {
		w.Buf = append(w.Buf, 0)
	}
}

// Tag writes a set of tagged fields that contains only tag 0.
func (w *Writer) Tag(body []byte) {
	w.Uvarint(1) // the number of fields
	w.Uvarint(0) // the tag
	w.Uvarint(uint64(len(body)))
	w.Buf = append(w.Buf, body...)
}

// Grow extends the buffer by n bytes, so that records can be read directly into it. The bytes are not cleared and may
// hold an earlier response, so the caller must overwrite all of them.
func (w *Writer) Grow(n int) {
	if cap(w.Buf)-len(w.Buf) < n {
		b := make([]byte, len(w.Buf), len(w.Buf)+n)
		copy(b, w.Buf)
		w.Buf = b
	}
	w.Buf = w.Buf[:len(w.Buf)+n]
}
