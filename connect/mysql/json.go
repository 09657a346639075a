package mysql

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strconv"

	"github.com/go-mysql-org/go-mysql/mysql"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/text/java"
	"ottla.dev/ottla/internal/text/rawjson"
)

// This file converts JSON columns in row events to text. A query returns JSON as text, but the binary log has MySQL's
// internal format: a type byte followed by the value, in which objects and arrays locate their elements by offsets. The
// output follows Debezium's formatting. Corrupt offsets could make a few bytes expand enormously, so the nesting depth
// and the size of the output are limited.

// The types of values in MySQL's binary JSON.
const (
	jsonSmallObject = iota
	jsonLargeObject
	jsonSmallArray
	jsonLargeArray
	jsonLiteral
	jsonInt16
	jsonUint16
	jsonInt32
	jsonUint32
	jsonInt64
	jsonUint64
	jsonDouble
	jsonString
	jsonOpaque = 15
)

// maxJSONDepth is twice MySQL's limit.
const maxJSONDepth = 200

// maxJSONGrowth limits the ratio of output to input bytes. No valid value reaches it, not even a double with all its
// digits. Only corrupt entries that point to the same content do, and nesting such entries would multiply the output at
// each level.
const maxJSONGrowth = 128

var errInvalidJSON = errors.New("invalid binary JSON")

// document converts binary JSON to text without spaces.
func (f *field) document(data []byte) (any, error) {
	// Existing rows get an empty value when a NOT NULL column is added to their table.
	if len(data) == 0 {
		if f.schema.Optional {
			return nil, nil
		}
		return "{}", nil
	}
	w := jsonWriter{out: make([]byte, 0, len(data)), limit: maxJSONGrowth * len(data)}
	w.value(data[0], data[1:], 0)
	return decodeUTF8(w.out), w.err
}

type jsonWriter struct {
	out   []byte
	limit int // the maximum of len(out)
	err   error
}

func (w *jsonWriter) value(kind byte, data []byte, depth int) {
	b := buffer{data: data}
	switch kind {
	case jsonSmallObject, jsonLargeObject, jsonSmallArray, jsonLargeArray:
		w.container(kind, data, depth+1)
	case jsonLiteral:
		w.out = append(w.out, [...]string{"null", "true", "false"}[min(b.uint(1), 2)]...)
	case jsonInt16, jsonInt32, jsonInt64:
		// The type codes alternate between signed and unsigned, for 2, 4 and 8 bytes.
		w.out = strconv.AppendInt(w.out, b.int(2<<((kind-jsonInt16)/2)), 10)
	case jsonUint16, jsonUint32, jsonUint64:
		w.out = strconv.AppendUint(w.out, b.uint(2<<((kind-jsonUint16)/2)), 10)
	case jsonDouble:
		w.double(math.Float64frombits(b.uint(8)))
	case jsonString:
		w.string(jsonBytes(&b))
	case jsonOpaque:
		code := byte(b.uint(1))
		w.opaque(code, jsonBytes(&b))
	default:
		w.err = errInvalidJSON
	}
	if b.err != nil || len(w.out) > w.limit {
		w.err = errInvalidJSON
	}
}

// jsonBytes reads a variable-length size, and returns that many bytes.
func jsonBytes(b *buffer) []byte {
	length, n := binary.Uvarint(b.data)
	if n <= 0 {
		return b.bytes(-1) // sets b.err
	}
	b.bytes(n)
	return b.bytes(int(length))
}

// container writes an object or an array. Its layout is the element count, the size in bytes, an offset and a length
// for each key of an object, a type and an offset for each value, and then the keys and values themselves.
func (w *jsonWriter) container(kind byte, data []byte, depth int) {
	// Counts and offsets have 2 bytes in the small formats, and 4 in the large formats.
	width := 2 + 2*int(kind&1)
	object := kind <= jsonLargeObject
	brackets := "[]"
	entries := buffer{data: data}
	count := int(entries.uint(width))
	_ = entries.uint(width)
	var keys buffer
	if object {
		keys.data = entries.bytes(count * (width + 2))
		brackets = "{}"
	}
	// content returns the data from an offset on. The offset must point past the entries, so that a container cannot
	// contain itself.
	header := len(data) - len(entries.data) + count*(1+width)
	content := func(at uint64) *buffer {
		if at < uint64(header) || at > uint64(len(data)) {
			w.err = errInvalidJSON
			return &buffer{}
		}
		return &buffer{data: data[at:]}
	}
	if entries.err != nil || header > len(data) || depth > maxJSONDepth {
		w.err = errInvalidJSON
	}
	w.out = append(w.out, brackets[0])
	for i := 0; i < count && w.err == nil; i++ {
		if i > 0 {
			w.out = append(w.out, ',')
		}
		if object {
			w.string(content(keys.uint(width)).bytes(int(keys.uint(2))))
			w.out = append(w.out, ':')
		}
		kind := byte(entries.uint(1))
		// A literal or an integer that fits is stored in the entry, in place of the offset.
		if kind >= jsonLiteral && kind <= jsonUint16 || width == 4 && (kind == jsonInt32 || kind == jsonUint32) {
			w.value(kind, entries.bytes(width), depth)
		} else {
			w.value(kind, content(entries.uint(width)).data, depth)
		}
	}
	w.out = append(w.out, brackets[1])
}

// double writes a number as Java does, but like Debezium with all its digits in place of an exponent.
func (w *jsonWriter) double(x float64) {
	start := len(w.out)
	if w.out = java.AppendFloat(w.out, x, 64); !bytes.ContainsRune(w.out[start:], 'E') {
		return
	}
	d := exact.FromFloat(x)
	w.out = java.AppendDecimal(w.out[:start], d.Unscaled(), d.Scale())
}

func (w *jsonWriter) string(text []byte) {
	w.out = rawjson.AppendString(w.out, rawjson.View(text), rawjson.JacksonText)
}

// opaque writes a value of an SQL type that JSON lacks. A decimal becomes a number, a date or time a string, and any
// other type base64.
func (w *jsonWriter) opaque(code byte, data []byte) {
	b := buffer{data: data}
	switch code {
	case mysql.MYSQL_TYPE_NEWDECIMAL:
		precision := int(b.uint(1))
		scale := int(b.uint(1))
		if scale > precision || len(b.data) < decimalBytes(precision-scale)+decimalBytes(scale) {
			w.err = errInvalidJSON
			return
		}
		d, _ := connect.ParseDecimal(decimalText(b.data, precision, scale)) // it consists of digits
		w.out = java.AppendDecimal(w.out, d.Unscaled, d.Scale)
	case mysql.MYSQL_TYPE_DATE, mysql.MYSQL_TYPE_DATETIME, mysql.MYSQL_TYPE_TIMESTAMP, mysql.MYSQL_TYPE_TIME:
		w.out = append(w.out, '"')
		packed := b.int(8)
		if packed < 0 {
			w.out = append(w.out, '-')
			packed = -packed
		}
		// The lowest 24 bits are microseconds, and the rest has the bit fields of a DATETIME.
		c := unpackCivil(packed>>24, packed&(1<<24-1))
		if code == mysql.MYSQL_TYPE_TIME {
			w.out = fmt.Appendf(w.out, "%02d:%02d:%02d", packed>>36&1023, c.minute, c.second)
		} else {
			w.out = fmt.Appendf(w.out, "%04d-%02d-%02d", c.year, c.month, c.day)
			if code != mysql.MYSQL_TYPE_DATE {
				w.out = fmt.Appendf(w.out, " %02d:%02d:%02d", c.hour, c.minute, c.second)
			}
		}
		if c.micros != 0 {
			w.out = bytes.TrimRight(fmt.Appendf(w.out, ".%06d", c.micros), "0")
		}
		w.out = append(w.out, '"')
	default:
		w.out = append(base64.StdEncoding.AppendEncode(append(w.out, '"'), data), '"')
	}
}
