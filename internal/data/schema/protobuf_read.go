package schema

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"iter"
	"math"
	"strconv"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/text/rawjson"
)

// protoDialect has the same escapes as package protojson.
const protoDialect = rawjson.PostgreSQL

// isProtobufJSON reports whether a style follows Protobuf's own mapping to JSON, with the default values of fields.
// That omits a field that has presence and is not set, which is null in the other styles.
func (s style) isProtobufJSON() bool { return s == nativeStyle || s == standardStyle }

func (c *protoCodec) toJSON(m *protoMessage, data []byte, s style) ([]byte, error) {
	return convert(func(out []byte, w *workspace) ([]byte, error) {
		r := protoReader{workspace: w, codec: c, style: s, data: data}
		item, err := r.whole()
		if err != nil {
			return nil, err
		}
		return r.appendMessage(out, m, m.schema, item, 0)
	})
}

// appendMessage appends a message. Its schema s comes from the field, whose options may name a logical type.
func (r *protoReader) appendMessage(
	dst []byte, m *protoMessage, s *decode.Schema, item protoItem, depth int,
) ([]byte, error) {
	form := m.forms[r.style]
	if form == libraryForm {
		return r.appendByLibrary(dst, m, item, depth)
	}
	frame, err := r.open(m, item, keepsAll, nil, depth)
	if err != nil {
		return nil, err
	}
	switch form {
	case wrapperForm:
		wrapped, _ := r.first(frame, 0)
		dst, err = r.appendScalar(dst, m.fields[0], s, wrapped)
	case timestampForm:
		dst, err = r.appendTimestamp(dst, m, item, frame, depth)
	default:
		dst, err = r.appendObject(dst, m, s, frame, depth)
	}
	r.close(frame)
	return dst, err
}

func (r *protoReader) appendObject(
	dst []byte, m *protoMessage, s *decode.Schema, frame protoFrame, depth int,
) (_ []byte, err error) {
	if len(dst) > decode.MaxBytes {
		return nil, decode.CheckLimits(dst, 0)
	}
	start := len(dst)
	dst = append(dst, '{')
	for _, f := range m.fields {
		if dst, err = r.appendMember(dst, f, frame, depth); err != nil {
			return nil, err
		}
	}
	dst = closeWith(dst, '}')
	if r.style != typedStyle {
		return dst, nil
	}
	return s.FinishObject(dst, start)
}

// appendMember appends a field of an open message with its name and a comma, unless the style omits it.
func (r *protoReader) appendMember(dst []byte, f *protoField, frame protoFrame, depth int) (_ []byte, err error) {
	first := r.slots[frame.slots+f.index].first
	isSet := first != 0
	if !isSet && (f.isExtension || f.hasPresence && r.style.isProtobufJSON()) {
		return dst, nil
	}
	dst = append(dst, f.labels[r.style]...)
	switch {
	case !isSet && f.hasPresence:
		dst = append(dst, "null"...)
	case f.isPlain && !f.isList && r.style == typedStyle:
		dst = r.appendPlain(dst, f, &r.items[first])
	default:
		if dst, err = r.appendField(dst, f, r.items[first], isSet, depth+1); err != nil {
			return nil, inField(string(f.of.Name()), depth, err)
		}
	}
	return append(dst, ','), nil
}

// appendPlain is a shortcut of appendScalar for the usual fields in the typed style.
func (r *protoReader) appendPlain(dst []byte, f *protoField, item *protoItem) []byte {
	switch f.wire {
	case protowire.BytesType:
		return value.AppendQuoted(dst, rawjson.View(r.data[item.start:item.end]))
	case protowire.Fixed64Type:
		return appendTypedDouble(dst, math.Float64frombits(item.bits))
	default:
		return strconv.AppendInt(dst, f.integer(item.bits), 10)
	}
}

func (r *protoReader) appendField(dst []byte, f *protoField, first protoItem, isSet bool, depth int) ([]byte, error) {
	if !f.isList && !f.isMap {
		return r.appendElement(dst, f, f.schema, first, depth)
	}
	switch err := r.style.checkLimits(dst, depth, maxProtoDepth); {
	case err != nil:
		return nil, err
	case f.isMap && isSet:
		return r.appendMap(dst, f, first, depth)
	case f.isMap:
		return append(dst, "{}"...), nil
	case isSet:
		return r.appendList(dst, f, first, depth)
	}
	return append(dst, "[]"...), nil
}

func (r *protoReader) appendElement(
	dst []byte, f *protoField, s *decode.Schema, item protoItem, depth int,
) ([]byte, error) {
	if f.message != nil {
		return r.appendMessage(dst, f.message, s, item, depth)
	}
	return r.appendScalar(dst, f, s, item)
}

// each iterates over an item and its successors. It detaches each from the next, so that messages are not merged.
func (r *protoReader) each(first protoItem) iter.Seq[protoItem] {
	return func(yield func(protoItem) bool) {
		for item := first; ; {
			next := item.next
			item.next = 0
			if !yield(item) || next == 0 {
				return
			}
			item = r.items[next]
		}
	}
}

func (r *protoReader) appendList(dst []byte, f *protoField, first protoItem, depth int) (_ []byte, err error) {
	dst = append(dst, '[')
	for item := range r.each(first) {
		if f.packable && item.end > 0 { // a single number has no place in the data
			dst, err = r.appendRun(dst, f, item)
		} else {
			dst, err = r.appendElement(dst, f, f.schema, item, depth+1)
			dst = append(dst, ',')
		}
		if err != nil {
			return nil, err
		}
	}
	return closeWith(dst, ']'), nil
}

func (r *protoReader) appendRun(dst []byte, f *protoField, run protoItem) (_ []byte, err error) {
	data := r.data[:run.end]
	for at := int(run.start); at < len(data) && err == nil; {
		var item protoItem
		if item.bits, at = numberAt(data, at, f.wire); at < 0 {
			return nil, errProtoWire
		}
		dst, err = r.appendScalar(dst, f, f.schema, item)
		dst = append(dst, ',')
	}
	return dst, err
}

// appendMap writes the entries in the order of their keys. Of entries with the same key, the last counts.
func (r *protoReader) appendMap(dst []byte, f *protoField, first protoItem, depth int) (_ []byte, err error) {
	keys := f.message.fields[0]
	values := f.message.fields[1]
	outer := protoFrame{slots: len(r.slots), items: len(r.items)}
	base := len(r.parts)
	for item := range r.each(first) {
		frame, err := r.open(f.message, item, keepsAll, nil, depth)
		if err != nil {
			return nil, err
		}
		key, _ := r.first(frame, 0)
		entry := r.keyPart(keys, key)
		entry.start = frame.slots // the frame stays open
		r.parts = append(r.parts, entry)
	}
	entries := r.parts[base:]
	sortParts(entries)

	dst = append(dst, '{')
	for i, entry := range entries {
		item, _ := r.first(protoFrame{slots: entry.start}, 1)
		if !isReplaced(entries, i) {
			if dst, err = r.appendText(dst, keys, entry.key); err == nil {
				dst, err = r.appendElement(append(dst, ':'), values, f.schema, item, depth+1)
			}
			dst = append(dst, ',')
		} else if values.message != nil {
			err = r.skip(values.message, item, depth+1)
		}
		if err != nil {
			return nil, inField(entry.key, depth, err)
		}
	}
	r.parts = r.parts[:base]
	r.close(outer)
	return closeWith(dst, '}'), nil
}

// keyPart returns the key of a map's entry. Protobuf's JSON sorts numbers by their value, and typed JSON by their text.
func (r *protoReader) keyPart(f *protoField, item protoItem) (p part) {
	n := f.integer(item.bits)
	switch {
	case f.kind == protoreflect.StringKind:
		p.key = r.text(item)
	case f.kind == protoreflect.BoolKind:
		p.key = strconv.FormatBool(item.bits != 0)
	case f.isUnsigned64():
		p = part{rank: n ^ math.MinInt64, key: strconv.FormatUint(item.bits, 10)}
	default:
		p = part{rank: n, key: strconv.FormatInt(n, 10)}
	}
	if !r.style.isProtobufJSON() {
		p.rank = 0
	}
	return p
}

func (r *protoReader) text(item protoItem) string { return rawjson.View(r.data[item.start:item.end]) }

func (f *protoField) isUnsigned64() bool {
	return f.kind == protoreflect.Uint64Kind || f.kind == protoreflect.Fixed64Kind
}

// is32 reports whether an integer or enum has 32 bits.
func (f *protoField) is32() bool {
	switch f.kind {
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Uint32Kind, protoreflect.EnumKind:
		return true
	default:
		return f.wire == protowire.Fixed32Type
	}
}

// integer returns the value of an integer or enum. An unsigned one of 64 bits may wrap around.
func (f *protoField) integer(bits uint64) int64 {
	switch f.kind {
	case protoreflect.Int32Kind, protoreflect.Sfixed32Kind, protoreflect.EnumKind:
		return int64(int32(bits))
	case protoreflect.Uint32Kind:
		return int64(uint32(bits))
	case protoreflect.Sint32Kind:
		return protowire.DecodeZigZag(bits & math.MaxUint32)
	case protoreflect.Sint64Kind:
		return protowire.DecodeZigZag(bits)
	default:
		return int64(bits)
	}
}

// stored returns a scalar for the typed style, and whether a logical type applies to it. An unsigned integer of 64 bits
// may wrap around.
func (r *protoReader) stored(f *protoField, item protoItem) (_ value.Value, converts bool) {
	switch f.kind {
	case protoreflect.StringKind:
		if f.needsUTF8 {
			return value.String(r.text(item)), true
		}
		return value.String(validText(r.text(item))), true
	case protoreflect.BytesKind:
		return value.Binary(r.text(item)), true
	case protoreflect.BoolKind:
		return value.Bool(item.bits != 0), false
	case protoreflect.FloatKind:
		return decode.Float(float64(math.Float32frombits(uint32(item.bits))), 32), true
	case protoreflect.DoubleKind:
		return decode.Float(math.Float64frombits(item.bits), 64), true
	case protoreflect.EnumKind:
		if symbol, known := f.symbols[int32(item.bits)]; known {
			return value.String(symbol), true
		}
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind, protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
	default:
		return value.Int(f.integer(item.bits)), true
	}
	return value.Int(f.integer(item.bits)), false
}

func (r *protoReader) appendScalar(dst []byte, f *protoField, s *decode.Schema, item protoItem) ([]byte, error) {
	if r.style != typedStyle {
		return r.appendUntyped(dst, f, item)
	}
	if f.isPlain && s == f.schema { // the field of a wrapper or of a map's entry gets its schema from outside
		return r.appendPlain(dst, f, &item), nil
	}
	switch v, converts := r.stored(f, item); {
	case converts:
		return s.Append(dst, v)
	case f.isUnsigned64():
		return strconv.AppendUint(dst, item.bits, 10), nil
	default:
		return value.AppendJSON(dst, v), nil
	}
}

// appendUntyped appends a scalar in a style other than the typed style.
func (r *protoReader) appendUntyped(dst []byte, f *protoField, item protoItem) ([]byte, error) {
	switch f.kind {
	case protoreflect.StringKind:
		return r.appendText(dst, f, r.text(item))
	case protoreflect.BytesKind:
		return append(base64.StdEncoding.AppendEncode(append(dst, '"'), r.data[item.start:item.end]), '"'), nil
	case protoreflect.BoolKind:
		return strconv.AppendBool(dst, item.bits != 0), nil
	case protoreflect.FloatKind:
		return r.style.appendFloat(dst, float64(math.Float32frombits(uint32(item.bits))), true), nil
	case protoreflect.DoubleKind:
		return r.style.appendFloat(dst, math.Float64frombits(item.bits), false), nil
	case protoreflect.EnumKind:
		if f.isNull && r.style.isProtobufJSON() {
			return append(dst, "null"...), nil
		}
		if symbol, known := f.symbols[int32(item.bits)]; known {
			return value.AppendQuoted(dst, symbol), nil
		}
	default:
	}
	quote := ""
	if !f.is32() && r.style.isProtobufJSON() {
		quote = `"`
	}
	dst = append(dst, quote...)
	if f.isUnsigned64() {
		return append(strconv.AppendUint(dst, item.bits, 10), quote...), nil
	}
	return append(strconv.AppendInt(dst, f.integer(item.bits), 10), quote...), nil
}

// appendText appends a string of a field, or the key of a map.
func (r *protoReader) appendText(dst []byte, f *protoField, text string) ([]byte, error) {
	switch {
	case r.style == typedStyle:
		return value.AppendQuoted(dst, validText(text)), nil
	case r.style == legacyStyle:
		return rawjson.AppendString(dst, text, rawjson.Go), nil
	case !f.needsUTF8 && !utf8.ValidString(text):
		return nil, f.invalidUTF8()
	}
	return rawjson.AppendString(dst, text, protoDialect), nil
}

// timestampIn returns the fields of an open Timestamp, and whether they are in the range that Protobuf specifies.
func (r *protoReader) timestampIn(frame protoFrame) (seconds, nanos int64, inRange bool) {
	whole, _ := r.first(frame, 0)
	fraction, _ := r.first(frame, 1)
	seconds = int64(whole.bits)
	nanos = int64(int32(fraction.bits))
	return seconds, nanos, decode.InRange(seconds) && 0 <= nanos && nanos < int64(time.Second)
}

func (r *protoReader) appendTimestamp(
	dst []byte, m *protoMessage, item protoItem, frame protoFrame, depth int,
) ([]byte, error) {
	seconds, nanos, inRange := r.timestampIn(frame)
	t := time.Unix(seconds, nanos).UTC()
	switch {
	case r.style == legacyStyle:
		return appendLegacyTime(dst, seconds*1000+nanos/1e6), nil
	case r.style == typedStyle && inRange:
		return value.AppendTyped(dst, value.TimeMicros(t.UnixMicro())), nil
	case r.style == typedStyle: // the logical type decides between text and an error
		return r.appendObject(dst, m, m.schema, frame, depth)
	case !inRange:
		return r.appendByLibrary(dst, m, item, depth)
	}
	// The fraction has 0, 3, 6 or 9 digits.
	dst = t.AppendFormat(append(dst, '"'), time.RFC3339Nano)
	dst = dst[:len(dst)-len("Z")]
	for nanos != 0 && (len(dst)-bytes.LastIndexByte(dst, '.'))%3 != 1 {
		dst = append(dst, '0')
	}
	return append(dst, `Z"`...), nil
}

// appendByLibrary appends a message such as Struct or Any, for which Protobuf defines a JSON form of its own.
func (r *protoReader) appendByLibrary(dst []byte, m *protoMessage, item protoItem, depth int) ([]byte, error) {
	r.scratch = r.scratch[:0]
	for part := range r.each(item) {
		r.scratch = append(r.scratch, r.text(part)...)
	}
	options := proto.UnmarshalOptions{Resolver: r.codec.types}
	if r.style == typedStyle {
		options.RecursionLimit = value.MaxDepth
	}
	message := dynamicpb.NewMessage(m.of)
	if err := options.Unmarshal(r.scratch, message); err != nil {
		return nil, err
	}
	text, err := protojson.MarshalOptions{
		UseProtoNames: r.style != standardStyle, EmitDefaultValues: true, Resolver: r.codec.types,
	}.Marshal(message)
	if err != nil {
		return nil, err
	}
	out := bytes.NewBuffer(dst)
	if err := json.Compact(out, text); err != nil { // protojson inserts random whitespace
		return nil, err
	}
	return out.Bytes(), r.style.checkLimits(out.Bytes(), depth+rawjson.Nesting(rawjson.View(text))-1, maxProtoDepth)
}
