package decode

import (
	"encoding/binary"
	"fmt"
	"math"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/value"
)

// The sizes of what Kafka's serializers write. All are big-endian.
const (
	shortSize = 2
	intSize   = 4 // also a float
	longSize  = 8 // also a double
)

// Key decodes the key of a record. If the key is a single column, declared is its kind, and otherwise Null. The
// record's bytes must not change while the result is in use.
func (d *Decoder) Key(r *kgo.Record, declared value.Kind) (Payload, error) {
	if r.Key == nil {
		return Payload{}, nil
	}
	frame, framed := FrameOf(r, KeyPart)
	number, isBinary := binaryKey(r.Key, declared)
	switch {
	case frame.InHeader:
	case framed && (isBinary || declared == value.Null && len(r.Key) == longSize):
		// A small long starts with a zero byte too. It has a schema ID only if the registry agrees.
		p, err := d.verifiedKey(frame)
		if err == nil || IsTemporary(err) {
			return p, err
		}
		if !isBinary {
			return Payload{Format: Plain, Text: view(r.Key)}, nil
		}
		return binaryPayload(number), nil
	case isBinary:
		return binaryPayload(number), nil
	}

	p, err := d.decode(r, KeyPart)
	if p.Format == Plain && isSpelledOut(declared) && !isStringOrObject(p.Text) {
		p.Format = Text
	}
	return p, err
}

// isSpelledOut reports whether a key of this kind would change if its text were read as a JSON number or literal.
func isSpelledOut(kind value.Kind) bool {
	return kind == value.Text || kind == value.Numeric || kind == value.UUID
}

func isStringOrObject(text string) bool {
	v, ok := value.ParseJSON(text)
	return ok && (v.Kind == value.Text || v.Kind == value.Object)
}

func (d *Decoder) verifiedKey(frame Frame) (Payload, error) {
	if frame.ID.Number == 0 { // no registry assigns it, and it is the start of every long below 2^24
		return Payload{}, ErrNoSchemaID
	}
	codec, err := d.codec(KeyPart, frame, true)
	if err != nil {
		return Payload{}, err
	}
	return decodeFrame(codec, frame)
}

// binaryKey reads a key that has the size of a binary form of the declared kind. Bytes that are also a number as
// text, or JSON, are left to be read as that.
func binaryKey(key []byte, declared value.Kind) (v value.Value, ok bool) {
	switch declared {
	case value.Bigint:
		v, ok = integer(key)
	case value.Double:
		v, ok = float(key)
	case value.UUID:
		if ok = len(key) == guidSize; ok {
			v = value.UUIDFromBytes([guidSize]byte(key))
		}
	default:
	}
	return v, ok && !isJSON(view(key)) && !isDigits(view(key))
}

// isDigits recognizes integers that JSON does not allow, such as 0042.
func isDigits(text string) bool {
	if !isNumberStart(text[0]) {
		return false
	}
	_, err := strconv.ParseInt(text, 10, 64)
	return err == nil
}

func binaryPayload(v value.Value) Payload {
	return Payload{Format: Binary, Text: view(value.AppendTyped(nil, v))}
}

func integer(data []byte) (value.Value, bool) {
	switch len(data) {
	case shortSize:
		return value.Int(int64(int16(binary.BigEndian.Uint16(data)))), true
	case intSize:
		return value.Int(int64(int32(binary.BigEndian.Uint32(data)))), true
	case longSize:
		return value.Int(int64(binary.BigEndian.Uint64(data))), true
	}
	return value.Value{}, false
}

func float(data []byte) (value.Value, bool) {
	switch len(data) {
	case intSize:
		return Float(float64(math.Float32frombits(binary.BigEndian.Uint32(data))), 32), true
	case longSize:
		return Float(math.Float64frombits(binary.BigEndian.Uint64(data)), 64), true
	}
	return value.Value{}, false
}

// Integer decodes what Kafka's ShortSerializer, IntegerSerializer or LongSerializer wrote.
func Integer(data []byte) (Payload, error) {
	if v, ok := integer(data); ok {
		return binaryPayload(v), nil
	}
	return Payload{}, fmt.Errorf("got %d bytes, but a binary integer has 2, 4 or 8", len(data))
}

// FloatingPoint decodes what Kafka's FloatSerializer or DoubleSerializer wrote.
func FloatingPoint(data []byte) (Payload, error) {
	if v, ok := float(data); ok {
		return binaryPayload(v), nil
	}
	return Payload{}, fmt.Errorf("got %d bytes, but a binary floating-point number has 4 or 8", len(data))
}

// BinaryNumber reads an integer or a floating-point number, whichever the kind says, as Kafka's serializers write it.
func BinaryNumber(data []byte, kind value.Kind) (v value.Value, ok bool) {
	if kind == value.Double {
		return float(data)
	}
	v, ok = integer(data)
	return v, ok && kind == value.Bigint
}
