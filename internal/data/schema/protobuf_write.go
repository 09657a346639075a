package schema

import (
	"encoding/base64"
	"encoding/binary"
	"math"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/text/rawjson"
)

// protoWriter converts Protobuf's JSON to its binary encoding; see scan_json.go. Like the library's deterministic mode,
// it writes fields in the order of their numbers, then the oneofs, and the entries of a map in the order of their keys.
type protoWriter struct {
	jsonScanner
	*workspace
	codec *protoCodec
}

// fromJSON returns a prefix and the encoded message.
func (c *protoCodec) fromJSON(prefix []byte, m *protoMessage, text []byte) ([]byte, error) {
	if data := c.write(prefix, m, text); data != nil {
		return data, nil
	}
	return c.appendByLibrary(append([]byte{}, prefix...), m, text)
}

// write returns nil if the writer gives up.
func (c *protoCodec) write(prefix []byte, m *protoMessage, text []byte) []byte {
	return encode(func(out []byte, space *workspace) ([]byte, bool) {
		w := protoWriter{jsonScanner{text: rawjson.View(text)}, space, c}
		out = w.appendMessage(append(out, prefix...), m, 0)
		return out, w.finished()
	})
}

func (c *protoCodec) appendByLibrary(dst []byte, m *protoMessage, text []byte) ([]byte, error) {
	message := dynamicpb.NewMessage(m.of)
	if err := (protojson.UnmarshalOptions{Resolver: c.types}).Unmarshal(text, message); err != nil {
		return nil, err
	}
	return proto.MarshalOptions{Deterministic: true}.MarshalAppend(dst, message)
}

func (w *protoWriter) appendMessage(dst []byte, m *protoMessage, depth int) []byte {
	switch m.forms[nativeStyle] {
	case wrapperForm:
		return w.appendSingular(dst, m.fields[0], depth)
	case timestampForm:
		return w.appendTimestamp(dst, m)
	case objectForm:
		return w.appendObject(dst, m, depth)
	default:
	}
	w.peek()
	if end := rawjson.SkipValue(w.text, w.at, false); end >= 0 {
		if data, err := w.codec.appendByLibrary(dst, m, []byte(w.text[w.at:end])); err == nil {
			w.at = end
			return data
		}
	}
	w.giveUp()
	return dst
}

func (w *protoWriter) appendObject(dst []byte, m *protoMessage, depth int) []byte {
	first := len(w.parts)
	next := 0
	required := 0
	for more := w.enter('{', '}', depth); more; more = w.more('}') {
		f := w.member(m, next)
		if f == nil {
			w.giveUp()
			break
		}
		// A member that is null or has the default value still gets a part, which reveals a duplicate.
		field := part{rank: int64(f.of.Number()), start: len(dst)}
		if f.takesNull || !w.skip("null") {
			dst = w.appendField(dst, f, depth+1)
			if f.isRequired {
				required++
			}
			if f.oneof >= 0 { // the empty part keeps the number, and this one has the same rank for all of the oneof
				w.parts = append(w.parts, part{rank: field.rank, start: field.start, end: field.start})
				field.rank = int64(protowire.MaxValidNumber) + 1 + int64(f.oneof)
			}
		}
		field.end = len(dst)
		w.parts = append(w.parts, field)
		next = f.index + 1
	}
	dst, dropped := w.arrange(dst, first)
	if dropped > 0 || required < len(m.required) {
		w.giveUp()
	}
	return dst
}

// member reads the name of a member and returns its field, or nil. It first tries the field with the index next.
func (w *protoWriter) member(m *protoMessage, next int) *protoField {
	if next < len(m.fields) {
		if f := m.fields[next]; f.ownsNames && (w.skip(f.labels[nativeStyle]) || w.skip(f.labels[standardStyle])) {
			return f
		}
	}
	return m.byName[w.name()]
}

func (w *protoWriter) appendField(dst []byte, f *protoField, depth int) []byte {
	switch {
	case f.isMap:
		return w.appendMap(dst, f, depth)
	case !f.isList:
		return w.appendSingular(dst, f, depth)
	case !w.enter('[', ']', depth):
		return dst
	case !f.isPacked:
		for more := true; more; more = w.more(']') {
			dst = w.appendValue(append(dst, f.tag...), f, depth+1)
		}
		return dst
	}
	dst = append(append(dst, f.tag...), 0)
	start := len(dst)
	for more := true; more; more = w.more(']') {
		dst = w.appendValue(dst, f, depth+1)
	}
	return setLength(dst, start)
}

// setLength sets the length of dst[start:] in the byte that has been reserved before it.
func setLength(dst []byte, start int) []byte { return setVarint(dst, start-1, uint64(len(dst)-start)) }

// appendSingular omits a field without presence if it has the default value, whose encoding is only zero bytes.
func (w *protoWriter) appendSingular(dst []byte, f *protoField, depth int) []byte {
	start := len(dst)
	dst = w.appendValue(append(dst, f.tag...), f, depth)
	if f.hasPresence {
		return dst
	}
	for _, b := range dst[start+len(f.tag):] {
		if b != 0 {
			return dst
		}
	}
	return dst[:start]
}

func (w *protoWriter) appendMap(dst []byte, f *protoField, depth int) []byte {
	keys := f.message.fields[0]
	values := f.message.fields[1]
	first := len(w.parts)
	for more := w.enter('{', '}', depth); more; more = w.more('}') {
		entry := part{start: len(dst)}
		dst = append(append(dst, f.tag...), 0)
		start := len(dst)
		dst = append(dst, keys.tag...)
		switch name := w.name(); {
		case keys.kind == protoreflect.StringKind:
			entry.key = name
			dst = protowire.AppendString(dst, name)
		case keys.kind == protoreflect.BoolKind && (name == "true" || name == "false"):
			entry.key = name
			dst = protowire.AppendVarint(dst, protowire.EncodeBool(name == "true"))
		case keys.kind == protoreflect.BoolKind, name == "":
			w.giveUp()
		default:
			entry.rank = w.integerOf(keys, name)
			dst = keys.appendInteger(dst, entry.rank)
			if keys.isUnsigned64() {
				entry.rank ^= math.MinInt64
			}
		}
		dst = setLength(w.appendValue(append(dst, values.tag...), values, depth+1), start)
		entry.end = len(dst)
		w.parts = append(w.parts, entry)
	}
	dst, dropped := w.arrange(dst, first)
	if dropped > 0 {
		w.giveUp()
	}
	return dst
}

// appendValue appends what follows the tag of a value.
func (w *protoWriter) appendValue(dst []byte, f *protoField, depth int) []byte {
	switch f.kind {
	case protoreflect.StringKind:
		return protowire.AppendString(dst, w.string())
	case protoreflect.BytesKind:
		return w.appendBytes(dst)
	case protoreflect.BoolKind:
		return append(dst, w.boolean())
	case protoreflect.FloatKind:
		return binary.LittleEndian.AppendUint32(dst, math.Float32bits(float32(w.float(w.quotedNumber(), 32))))
	case protoreflect.DoubleKind:
		return binary.LittleEndian.AppendUint64(dst, math.Float64bits(w.float(w.quotedNumber(), 64)))
	case protoreflect.MessageKind:
		dst = append(dst, 0)
		return setLength(w.appendMessage(dst, f.message, depth), len(dst))
	case protoreflect.GroupKind:
		return protowire.AppendTag(w.appendMessage(dst, f.message, depth), f.of.Number(), protowire.EndGroupType)
	case protoreflect.EnumKind:
		if w.peek() != '"' {
			break
		}
		number, known := f.numbers[w.string()]
		if !known {
			w.giveUp()
		}
		return f.appendInteger(dst, int64(number))
	default:
	}
	return f.appendInteger(dst, w.integerOf(f, w.quotedNumber()))
}

// integerOf converts the text of a field's integer. An unsigned one of 64 bits may wrap around.
func (w *protoWriter) integerOf(f *protoField, number string) int64 {
	bits := 64
	if f.is32() {
		bits = 32
	}
	if !f.isUnsigned64() && f.kind != protoreflect.Uint32Kind && f.kind != protoreflect.Fixed32Kind {
		return w.integer(number, bits)
	}
	n, err := strconv.ParseUint(number, 10, bits)
	if err != nil {
		w.giveUp()
	}
	return int64(n)
}

func (f *protoField) appendInteger(dst []byte, n int64) []byte {
	switch {
	case f.wire == protowire.Fixed32Type:
		return binary.LittleEndian.AppendUint32(dst, uint32(n))
	case f.wire == protowire.Fixed64Type:
		return binary.LittleEndian.AppendUint64(dst, uint64(n))
	case f.kind == protoreflect.Sint32Kind, f.kind == protoreflect.Sint64Kind:
		return binary.AppendVarint(dst, n)
	}
	return binary.AppendUvarint(dst, uint64(n))
}

// appendBytes accepts both alphabets of base64, with or without padding.
func (w *protoWriter) appendBytes(dst []byte) []byte {
	text := w.string()
	encodings := [2][2]*base64.Encoding{
		{base64.StdEncoding, base64.RawStdEncoding}, {base64.URLEncoding, base64.RawURLEncoding},
	}
	alphabet := encodings[protowire.EncodeBool(strings.ContainsAny(text, "-_"))]
	start := len(dst) + 1
	dst, err := alphabet[min(len(text)%4, 1)].AppendDecode(append(dst, 0), []byte(text))
	if err != nil {
		w.giveUp()
	}
	return setLength(dst, start)
}

func (w *protoWriter) appendTimestamp(dst []byte, m *protoMessage) []byte {
	text := w.string()
	t, err := time.Parse(time.RFC3339Nano, text)
	// Package time ignores the digits beyond nanoseconds, which Protobuf rejects.
	_, fraction, _ := strings.Cut(text, ".")
	if err != nil || !decode.InRange(t.Unix()) || rawjson.SkipDigits(fraction, 0) > len("999999999") {
		w.giveUp()
	}
	for i, n := range [...]int64{t.Unix(), int64(t.Nanosecond())} {
		if f := m.fields[i]; n != 0 || f.hasPresence {
			dst = f.appendInteger(append(dst, f.tag...), n)
		}
	}
	return dst
}
