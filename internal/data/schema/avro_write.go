package schema

import (
	"encoding/binary"
	"math"
	"math/big"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/data/twos"
	"ottla.dev/ottla/internal/text/rawjson"
)

// avroWriter converts JSON to Avro's binary encoding; see scan_json.go.
type avroWriter struct {
	jsonScanner
	*workspace
	coerces bool // accepts what avroSchema.coerce converts
	// quotesNumbers is coerces of the whole value. It also holds within a bare value of a union.
	quotesNumbers bool
}

// fromJSON returns nil if the writer gives up.
func (n *avroNode) fromJSON(text []byte, coerces bool) []byte {
	return encode(func(out []byte, space *workspace) ([]byte, bool) {
		w := avroWriter{jsonScanner{text: rawjson.View(text)}, space, coerces, coerces}
		// A plain string key or value is given without quotes, even if it looks like other JSON.
		if coerces && (n.kind == avroString || n.kind == avroBytes) && w.peek() != '"' {
			return appendAvroString(out, w.text), n.kind == avroString && n.source.LogicalType == "" && utf8.Valid(text)
		}
		out = w.appendValue(out, n, 0)
		return out, w.finished()
	})
}

// encodeDefaults encodes the defaults of a record's fields, except arrays and objects that are not empty.
func (n *avroNode) encodeDefaults() {
	n.defaults = make([][]byte, len(n.children))
	for i, f := range n.source.Fields {
		text, err := rawjson.Marshal(f.Default)
		if b, isBytes := f.Default.([]byte); isBytes {
			text = appendAvroBytes(nil, string(b))
		}
		if f.HasDefault && err == nil && (len(text) == len("[]") || text[0] != '[' && text[0] != '{') {
			n.defaults[i] = n.children[i].fromJSON(text, false)
		}
	}
}

func appendAvroString(dst []byte, s string) []byte {
	return append(binary.AppendVarint(dst, int64(len(s))), s...)
}

func (w *avroWriter) appendValue(dst []byte, n *avroNode, depth int) []byte {
	switch n.kind {
	case avroNull:
		if !w.skip("null") {
			w.giveUp()
		}
		return dst
	case avroBoolean:
		return append(dst, w.boolean())
	case avroInt:
		return binary.AppendVarint(dst, w.integer(w.number(), 32))
	case avroLong:
		return binary.AppendVarint(dst, w.long(n))
	case avroFloat:
		return binary.LittleEndian.AppendUint32(dst, math.Float32bits(float32(w.float(w.number(), 32))))
	case avroDouble:
		return binary.LittleEndian.AppendUint64(dst, math.Float64bits(w.float(w.number(), 64)))
	case avroString:
		return appendAvroString(dst, w.coercedString())
	case avroBytes, avroFixed:
		return w.appendBytes(dst, n)
	case avroEnum:
		i, known := n.indexes[w.string()]
		if !known {
			w.giveUp()
		}
		return binary.AppendVarint(dst, int64(i))
	case avroUnion:
		return w.appendUnion(dst, n, depth)
	case avroRecord:
		return w.appendRecord(dst, n, depth)
	default:
		return w.appendItems(dst, n, depth)
	}
}

func (w *avroWriter) long(n *avroNode) int64 {
	const maxMicros = math.MaxInt64 / 1000 // the library rejects a time that is no time.Duration
	v := w.integer(w.number(), 64)
	if (v > maxMicros || v < -maxMicros) && n.source.LogicalType == "time-micros" {
		w.giveUp()
	}
	return v
}

func (w *avroWriter) coercedString() string {
	switch c := w.peek(); {
	case c == '"' || !w.coerces:
		return w.string()
	case c == 't' || c == 'f':
		return [...]string{"false", "true"}[w.boolean()]
	}
	return w.number()
}

func (w *avroWriter) appendBytes(dst []byte, n *avroNode) []byte {
	var b []byte
	switch {
	case n.isDecimal:
		b = w.decimal(n)
	case n.source.LogicalType == "big-decimal", n.source.LogicalType == "decimal":
		w.giveUp()
	default:
		b = w.bytes(w.string())
	}
	if n.kind == avroBytes {
		return appendAvroString(dst, rawjson.View(b))
	}
	if len(b) != n.source.Size {
		w.giveUp()
	}
	return append(dst, b...)
}

// bytes returns the bytes of a string with one character for each, in scratch.
func (w *avroWriter) bytes(text string) []byte {
	w.scratch = w.scratch[:0]
	for _, c := range text {
		if c > math.MaxUint8 {
			w.giveUp()
		}
		w.scratch = append(w.scratch, byte(c))
	}
	return w.scratch
}

// decimal returns the unscaled value of a decimal, in scratch.
func (w *avroWriter) decimal(n *avroNode) []byte {
	const maxDigits = 100
	var unscaled big.Int
	switch {
	case n.source.Precision > maxDigits || n.source.Size > maxDigits:
		w.giveUp()
	case w.peek() == '"' && !w.coerces:
		b := w.bytes(w.string())
		if w.quotesNumbers || len(b) > maxDigits || n.kind == avroFixed && len(b) != n.source.Size {
			w.giveUp()
			return nil
		}
		unscaled.Set(twos.Decode(b))
	default:
		number := w.quotedNumber()
		l, err := exact.Split(number)
		shift := n.source.Scale - l.Scale()
		// In quotes, a text with an exponent is the bytes of a decimal.
		if err != nil || shift < 0 || len(number) > maxDigits || strings.ContainsAny(number, "eE") {
			w.giveUp()
			return nil
		}
		if small, fits := l.SmallUnscaled(); fits && l.Precision()+shift <= min(exact.SmallDigits, n.source.Precision) {
			w.scratch = twos.AppendInt64(w.scratch[:0], small*exact.SmallPow10(shift), n.source.Size)
			return w.scratch
		}
		unscaled.Mul(l.Unscaled(), exact.Pow10(shift))
	}
	if w.gaveUp || unscaled.CmpAbs(exact.Pow10(n.source.Precision)) >= 0 {
		w.giveUp()
		return nil
	}
	w.scratch = twos.Append(w.scratch[:0], &unscaled, n.source.Size)
	return w.scratch
}

func (w *avroWriter) appendUnion(dst []byte, n *avroNode, depth int) []byte {
	first := w.peek()
	if first == '{' {
		start := w.at
		name := ""
		if w.enter('{', '}', depth) {
			name = w.name()
		}
		if i, isNamed := n.indexes[name]; isNamed {
			dst = w.appendValue(binary.AppendVarint(dst, int64(i)), n.children[i], depth+1)
			w.expect('}')
			return dst
		}
		if w.gaveUp || name != "" && n.mayNameBranch(name) {
			w.giveUp()
			return dst
		}
		w.at = start
	}

	// The value is bare. If the union has several branches besides null, the first that may fit is tried, and
	// nothing in it is coerced.
	i := n.onlyBranch
	coerces := w.coerces
	if i < 0 || first == 'n' {
		i = slices.IndexFunc(n.children, w.mayFit)
		w.coerces = false
	}
	if i < 0 {
		w.giveUp()
		return dst
	}
	dst = w.appendValue(binary.AppendVarint(dst, int64(i)), n.children[i], depth)
	w.coerces = coerces
	return dst
}

// mayFit reports whether the library might choose a branch for the bare value that comes next.
func (w *avroWriter) mayFit(n *avroNode) bool {
	ahead := w.jsonScanner
	switch ahead.peek() {
	case 'n':
		return n.kind == avroNull
	case 't', 'f':
		return n.kind == avroBoolean
	case '[':
		return n.kind == avroArray
	case '{':
		return n.kind == avroRecord || n.kind == avroMap
	case '"':
		if n.kind == avroFloat || n.kind == avroDouble { // it may be "NaN" or an infinity, in several spellings
			text := strings.ToLower(ahead.string())
			return strings.Contains(text, "nan") || strings.Contains(text, "inf")
		}
		return avroString <= n.kind && n.kind <= avroEnum
	}
	if n.kind == avroInt || n.kind == avroLong {
		_, fraction, _ := strings.Cut(ahead.number(), ".")
		return strings.Trim(fraction, "0") == "" || strings.ContainsAny(fraction, "eE")
	}
	return n.kind == avroFloat || n.kind == avroDouble || strings.HasSuffix(n.source.LogicalType, "decimal")
}

// appendRecord writes the fields in the order of the members, then the defaults, and sorts them only if necessary.
func (w *avroWriter) appendRecord(dst []byte, n *avroNode, depth int) []byte {
	first := len(w.parts)
	next := 0
	for more := w.enter('{', '}', depth); more; more = w.more('}') {
		i := next
		if next == len(n.labels) || !w.skip(n.labels[next]) {
			var known bool
			if i, known = n.indexes[w.name()]; !known {
				w.giveUp()
				break
			}
		}
		start := len(dst)
		dst = w.appendValue(dst, n.children[i], depth+1)
		w.parts = append(w.parts, part{rank: int64(i), start: start, end: len(dst)})
		next = i + 1
	}
	if len(w.parts)-first < len(n.children) && !w.gaveUp {
		dst = w.appendDefaults(dst, n, first)
	}
	dst, dropped := w.arrange(dst, first)
	if dropped > 0 {
		w.giveUp()
	}
	return dst
}

// appendDefaults adds the fields that the parts from an index on lack.
func (w *avroWriter) appendDefaults(dst []byte, n *avroNode, first int) []byte {
	w.scratch = append(w.scratch[:0], make([]byte, len(n.children))...)
	given := w.scratch
	for _, p := range w.parts[first:] {
		given[p.rank] = 1
	}
	for i := range n.children {
		if given[i] != 0 {
			continue
		}
		if i >= len(n.defaults) || n.defaults[i] == nil { // a recursive record may not have its defaults yet
			w.giveUp()
			break
		}
		w.parts = append(w.parts, part{rank: int64(i), start: len(dst), end: len(dst) + len(n.defaults[i])})
		dst = append(dst, n.defaults[i]...)
	}
	return dst
}

// appendItems writes an array or map as one block. A map has its keys in order, and the last of duplicates.
func (w *avroWriter) appendItems(dst []byte, n *avroNode, depth int) []byte {
	opening := byte('[')
	closing := byte(']')
	if n.kind == avroMap {
		opening = '{'
		closing = '}'
	}
	if !w.enter(opening, closing, depth) {
		return append(dst, 0)
	}
	countAt := len(dst)
	dst = append(dst, 0)
	first := len(w.parts)
	count := 0
	for more := true; more; more = w.more(closing) {
		count++
		if n.kind == avroArray {
			dst = w.appendValue(dst, n.children[0], depth+1)
			continue
		}
		entry := part{key: w.name(), start: len(dst)}
		dst = w.appendValue(appendAvroString(dst, entry.key), n.children[0], depth+1)
		entry.end = len(dst)
		w.parts = append(w.parts, entry)
	}
	if n.kind == avroArray && n.children[0].isEmpty && count > maxEmptyItems {
		w.giveUp()
	}
	dst, dropped := w.arrange(dst, first)
	return append(setVarint(dst, countAt, protowire.EncodeZigZag(int64(count-dropped))), 0)
}
