package schema

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strconv"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/data/twos"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/text/rawjson"
)

const (
	// maxAvroDepth limits the nesting of JSON other than typed JSON.
	maxAvroDepth = 1000
	// maxEmptyItems limits an array of items without bytes, such as nulls, whose count the size of the data cannot limit.
	maxEmptyItems = 4096
	// maxIntSize is the longest encoding of an int.
	maxIntSize = 5
)

var (
	errAvroEnd = errors.New(
		"the Avro data ends within a value: it is truncated, or was written with a different schema")
	errAvroNumber = errors.New("invalid Avro data: a number is too large for its type")
)

// avroReader converts Avro's binary encoding to JSON in one pass. Its methods for primitive values do not return errors,
// but keep the first in err, and return zero from then on.
type avroReader struct {
	*workspace
	style style
	data  []byte
	at    int
	err   error
}

// toJSON converts all of data.
func (n *avroNode) toJSON(data []byte, s style) ([]byte, error) {
	return convert(func(out []byte, w *workspace) ([]byte, error) {
		r := avroReader{workspace: w, style: s, data: data}
		out, err := r.appendValue(out, n, 0)
		return out, cmp.Or(err, checkTrailing(len(data)-r.at))
	})
}

// checkTrailing returns an error if some bytes follow a value.
func checkTrailing(count int) error {
	if count == 0 {
		return nil
	}
	return fmt.Errorf("%d trailing bytes after the Avro value: it was written with a different schema", count)
}

func (r *avroReader) fail(err error) {
	if r.err == nil {
		r.err = err
	}
	r.at = len(r.data)
}

// long reads a long. Avro and Protobuf have the same varints.
func (r *avroReader) long() int64 {
	if r.at < len(r.data) && r.data[r.at] < 0x80 {
		r.at++
		return protowire.DecodeZigZag(uint64(r.data[r.at-1]))
	}
	bits, size := protowire.ConsumeVarint(r.data[r.at:])
	switch {
	case size > 0:
		r.at += size
	case len(r.data)-r.at < binary.MaxVarintLen64:
		r.fail(errAvroEnd)
	default:
		r.fail(errAvroNumber)
	}
	return protowire.DecodeZigZag(bits)
}

func (r *avroReader) int() int64 {
	start := r.at
	n := r.long()
	if n != int64(int32(n)) || r.at-start > maxIntSize {
		r.fail(errAvroNumber)
		return 0
	}
	return n
}

func (r *avroReader) double() float64 {
	if b := r.take(8); b != nil {
		return math.Float64frombits(binary.LittleEndian.Uint64(b))
	}
	return 0
}

// take returns the next bytes, or nil.
func (r *avroReader) take(size int64) []byte {
	switch {
	case size < 0:
		r.fail(fmt.Errorf("invalid Avro data: the length %d is negative", size))
	case size > int64(len(r.data)-r.at):
		r.fail(errAvroEnd)
	default:
		r.at += int(size)
		return r.data[r.at-int(size) : r.at]
	}
	return nil
}

// index reads the index of a branch or symbol. It returns -1 for one that the node does not have.
func (r *avroReader) index(n *avroNode) int {
	i := r.int()
	if i < 0 || i >= int64(len(n.names)) {
		r.fail(fmt.Errorf("invalid Avro data: the %s has no index %d", n.source.Type, i))
	}
	if r.err != nil {
		return -1
	}
	return int(i)
}

// block reads the start of a block of an array or map, after a number of items, and returns its count. The last block
// has none.
func (r *avroReader) block(n *avroNode, before int64) int64 {
	count := r.long()
	if count < 0 {
		count = -count
		r.long() // the size in bytes is not trusted, because the items must be checked anyway
	}
	switch ofEmpty := n.kind == avroArray && n.children[0].isEmpty; {
	case ofEmpty && count > maxEmptyItems-before:
		r.fail(fmt.Errorf("an Avro array of items without bytes exceeds the limit of %d items", maxEmptyItems))
	case count < 0, !ofEmpty && count > int64(len(r.data)-r.at):
		r.fail(fmt.Errorf("invalid Avro data: the %s has a block of %d items, but only %d bytes follow",
			n.source.Type, count, len(r.data)-r.at))
	}
	if r.err != nil {
		return 0
	}
	return count
}

// scalar reads a value that is no union, record, array or map. Its text is a view of the data, and may be invalid
// UTF-8. A float may be NaN or infinite.
func (r *avroReader) scalar(n *avroNode) value.Value {
	switch n.kind {
	case avroBoolean:
		b := r.take(1)
		return value.Bool(b != nil && b[0] == 1)
	case avroInt:
		return value.Int(r.int())
	case avroLong:
		return value.Int(r.long())
	case avroFloat:
		if b := r.take(4); b != nil {
			return value.Real(math.Float32frombits(binary.LittleEndian.Uint32(b)))
		}
	case avroDouble:
		return value.Float(r.double())
	case avroString:
		return value.String(rawjson.View(r.take(r.long())))
	case avroBytes:
		return value.Binary(rawjson.View(r.take(r.long())))
	case avroFixed:
		return value.Binary(rawjson.View(r.take(int64(n.source.Size))))
	case avroEnum:
		if i := r.index(n); i >= 0 {
			return value.String(n.names[i])
		}
	default:
	}
	return value.Value{}
}

// stored is scalar for the typed style, in which text is valid and numbers are finite.
func (r *avroReader) stored(n *avroNode) value.Value {
	v := r.scalar(n)
	switch n.kind {
	case avroString:
		v.S = validText(v.S)
	case avroFloat:
		return decode.Float(v.Float(), 32)
	case avroDouble:
		return decode.Float(v.Float(), 64)
	default:
	}
	return v
}

func (r *avroReader) appendValue(dst []byte, n *avroNode, depth int) (_ []byte, err error) {
	switch {
	case n.kind == avroUnion:
		return r.appendUnion(dst, n, depth)
	case n.kind > avroUnion:
		return r.appendNested(dst, n, depth)
	case r.style != typedStyle:
		dst = r.appendUntyped(dst, n, r.scalar(n))
	// The usual scalars take no detour through a value.Value.
	case n.isPlain && n.kind == avroLong:
		dst = strconv.AppendInt(dst, r.long(), 10)
	case n.isPlain && n.kind == avroInt:
		dst = strconv.AppendInt(dst, r.int(), 10)
	case n.isPlain && n.kind == avroString:
		dst = value.AppendQuoted(dst, validText(rawjson.View(r.take(r.long()))))
	case n.isPlain && n.kind == avroDouble:
		dst = appendTypedDouble(dst, r.double())
	default:
		dst, err = n.schema.Append(dst, r.stored(n))
	}
	if r.err != nil {
		return nil, r.err
	}
	return dst, err
}

// appendUnion writes a value bare, or as {"type": value} where the style names the branch.
func (r *avroReader) appendUnion(dst []byte, n *avroNode, depth int) ([]byte, error) {
	i := r.index(n)
	if i < 0 {
		return nil, r.err
	}
	branch := n.children[i]
	isNamed := r.style == standardStyle || r.style == nativeStyle && n.ambiguous[i]
	if !isNamed || branch.kind == avroNull {
		return r.appendValue(dst, branch, depth)
	}
	dst, err := r.appendValue(append(append(dst, '{'), n.labels[i]...), branch, depth)
	return append(dst, '}'), err
}

func (r *avroReader) appendNested(dst []byte, n *avroNode, depth int) (_ []byte, err error) {
	if err := r.style.checkLimits(dst, depth, maxAvroDepth); err != nil {
		return nil, err
	}
	start := len(dst)
	switch n.kind {
	case avroArray:
		return r.appendArray(dst, n, depth)
	case avroMap:
		dst, err = r.appendMap(dst, n, depth)
	default:
		dst, err = r.appendRecord(dst, n, depth)
	}
	if err != nil || r.style != typedStyle {
		return dst, err
	}
	return n.schema.FinishObject(dst, start)
}

func (r *avroReader) appendRecord(dst []byte, n *avroNode, depth int) (_ []byte, err error) {
	dst = append(dst, '{')
	for i, field := range n.children {
		if dst, err = r.appendValue(append(dst, n.labels[i]...), field, depth+1); err != nil {
			return nil, inField(n.names[i], depth, err)
		}
		dst = append(dst, ',')
	}
	return closeWith(dst, '}'), nil
}

func (r *avroReader) appendArray(dst []byte, n *avroNode, depth int) (_ []byte, err error) {
	dst = append(dst, '[')
	var total int64
	for count := r.block(n, 0); count > 0; count = r.block(n, total) {
		total += count
		for range count {
			if len(dst) > decode.MaxBytes {
				return nil, decode.CheckLimits(dst, 0)
			}
			if dst, err = r.appendValue(dst, n.children[0], depth+1); err != nil {
				return nil, err
			}
			dst = append(dst, ',')
		}
	}
	return closeWith(dst, ']'), r.err
}

// appendMap writes the entries in the order of their keys. Of entries with the same key, the last counts.
func (r *avroReader) appendMap(dst []byte, n *avroNode, depth int) (_ []byte, err error) {
	dst = append(dst, '{')
	first := len(r.parts)
	for count := r.block(n, 0); count > 0; count = r.block(n, 0) {
		for range count {
			entry := part{key: rawjson.View(r.take(r.long())), start: len(dst)}
			if r.style == typedStyle {
				dst = value.AppendQuoted(dst, validText(entry.key))
			} else {
				dst = rawjson.AppendString(dst, entry.key, rawjson.Go)
			}
			if dst, err = r.appendValue(append(dst, ':'), n.children[0], depth+1); err != nil {
				return nil, inField(entry.key, depth, err)
			}
			dst = append(dst, ',')
			entry.end = len(dst)
			r.parts = append(r.parts, entry)
		}
	}
	dst, _ = r.arrange(dst, first)
	return closeWith(dst, '}'), r.err
}

// appendUntyped appends a scalar in a style other than the typed style.
func (r *avroReader) appendUntyped(dst []byte, n *avroNode, v value.Value) []byte {
	isLegacy := r.style == legacyStyle
	switch {
	case v.Kind == value.Text:
		return rawjson.AppendString(dst, v.S, rawjson.Go)
	case v.Kind == value.Bigint && isLegacy:
		return appendLegacyInteger(dst, n, v.N)
	case v.Kind == value.Bigint:
		return strconv.AppendInt(dst, v.N, 10)
	case v.Kind == value.Double:
		return r.style.appendFloat(dst, v.Float(), v.IsReal())
	case v.Kind != value.Bytea:
		return value.AppendJSON(dst, v)
	case n.isDecimal && isLegacy:
		return appendDecimal(dst, v.S, n.source.Scale)
	case n.isDecimal && r.style == nativeStyle:
		return append(appendDecimal(append(dst, '"'), v.S, n.source.Scale), '"')
	}
	r.scratch = appendCharacters(r.scratch[:0], v.S)
	return rawjson.AppendString(dst, rawjson.View(r.scratch), rawjson.Go)
}

// appendCharacters appends one character for each byte, which is how Avro's JSON has bytes.
func appendCharacters(dst []byte, bytes string) []byte {
	for i := range len(bytes) {
		dst = utf8.AppendRune(dst, rune(bytes[i]))
	}
	return dst
}

// appendDecimal appends an Avro decimal, whose unscaled value is in big-endian two's complement.
func appendDecimal(dst []byte, unscaled string, scale int) []byte {
	if n, fits := twos.DecodeInt64([]byte(unscaled)); fits {
		var digits [len("-9223372036854775808")]byte
		return exact.AppendScaled(dst, strconv.AppendInt(digits[:0], n, 10), scale)
	}
	return append(dst, exact.New(twos.Decode([]byte(unscaled)), scale).String()...)
}
