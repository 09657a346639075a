package sql

import (
	"encoding/hex"
	"math"
	"slices"
	"strings"
	"unicode/utf8"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/text/rawjson"
)

// This file writes the rows of an INSERT or a materialized view as records. The value is plain JSON, such as
// {"id":1,"day":"2026-11-01"}, so that any consumer can read it. But JSON does not show that day is a date, and a query
// of that topic would get text. So a header names the kind, or run-time type, of each such field, and the decoder
// applies it again.

// The headers of the records that queries write.
const (
	// KindsHeader is a JSON object with the kind of each field that JSON cannot express.
	KindsHeader = "ottla.kinds"
	// viewHeader marks the records of a view whose rows change. It has no value.
	viewHeader = "ottla.view"
)

// isRecordColumn reports whether a column of an append-only result becomes a part of the record other
// than its value.
func isRecordColumn(name string) bool { return name == "_key" || name == "_timestamp" }

// isWritablePseudo reports whether a column of an INSERT sets a part of the record, and is no field.
func isWritablePseudo(name string) bool { return isRecordColumn(name) || name == TextColumn }

// Encoded is a row as a record. Its bytes are valid until the next call of Encode.
type Encoded struct {
	Key, Value []byte // Value is nil for a tombstone
	Kinds      []byte // the value of KindsHeader, if it is not empty
	Timestamp  int64  // negative if the row has none
}

// An Encoder converts the rows of a result to records with JSON values.
type Encoder struct {
	columns    []Column
	names      []string        // quoted, with a colon
	key, stamp int             // the indexes of _key and _timestamp, or -1
	taken      map[string]bool // the names of the columns other than *
	keyBuf     []byte          // never nil, so that an empty key does not become a null key
	nested     bool            // KindsHeader also covers the fields of *, and the values in objects
	whole      int             // the index of the column that can be the whole value, or -1; see keepValues
	copiesKeys bool            // _key is written with appendBytes
	last       Encoded
}

// NewEncoder returns an encoder for rows that are appended to a topic.
func NewEncoder(columns []Column) *Encoder {
	e := newEncoder(columns)
	e.nested = true
	e.key = slices.IndexFunc(columns, func(c Column) bool { return c.Name == "_key" })
	e.stamp = slices.IndexFunc(columns, func(c Column) bool { return c.Name == "_timestamp" })
	return e
}

// keepValues makes an INSERT copy the values that have no fields. A column _value is then the record's value, and so is
// a * that is no object. NULL in either gives a tombstone.
func (e *Encoder) keepValues() {
	e.whole = slices.IndexFunc(e.columns, func(c Column) bool { return c.Star || c.Name == TextColumn })
}

// isWholeValue reports whether a value of the column e.whole takes the place of all fields.
func (e *Encoder) isWholeValue(v value.Value) bool {
	return !e.columns[e.whole].Star || v.Kind != value.Object
}

// appendBytes appends a value as the bytes of a record. It undoes value.Bytes, so that a copy of binary data is equal.
func appendBytes(dst []byte, v value.Value) []byte {
	if v.Kind == value.Bytea {
		return append(dst, v.S...)
	}
	if digits, isHex := strings.CutPrefix(v.S, `\x`); isHex && v.Kind == value.Text {
		if data, err := hex.DecodeString(digits); err == nil && !utf8.Valid(data) {
			return append(dst, data...)
		}
	}
	return value.AppendText(dst, v)
}

// newEncoder returns an encoder that treats _key and _timestamp like other columns.
func newEncoder(columns []Column) *Encoder {
	e := &Encoder{columns: columns, key: -1, stamp: -1, whole: -1, taken: map[string]bool{}, keyBuf: []byte{}}
	for _, c := range columns {
		e.names = append(e.names, string(value.AppendQuoted(nil, c.Name))+":")
		if !c.Star {
			e.taken[c.Name] = true
		}
	}
	return e
}

// Encode converts the first values of a row, one for each column. A named column hides a field of *.
func (e *Encoder) Encode(row value.Row) *Encoded {
	// Reuse the buffers of the previous record.
	r := Encoded{Value: e.last.Value[:0], Kinds: e.last.Kinds[:0], Timestamp: -1}
	for i, c := range e.columns {
		switch v := row[i]; {
		case i == e.key && !v.IsNull() && e.copiesKeys:
			e.keyBuf = appendBytes(e.keyBuf[:0], v)
			r.Key = e.keyBuf
		case i == e.key && !v.IsNull():
			e.keyBuf = value.AppendText(e.keyBuf[:0], v)
			r.Key = e.keyBuf
		case i == e.stamp && !v.IsNull():
			if t, ok := value.Cast(v, value.Timestamp); ok {
				r.Timestamp = t.N
			}
		case i == e.key, i == e.stamp: // a NULL _key or _timestamp is not a field either
		case isSpelled(c.Type) && !c.Star:
			// A json column keeps its exact text; see spelling.go.
			e.addSpelled(&r, i, v)
		case !c.Star:
			r.Value = appendField(append(nextMember(r.Value), e.names[i]...), v)
			if e.nested && (v.Kind == value.Object || v.Kind == value.Array) {
				r.Kinds = value.AppendMemberKinds(r.Kinds, 0, c.Name, v)
			} else {
				r.Kinds = appendKind(r.Kinds, e.names[i], v)
			}
		case v.Kind == value.Object:
			// The column is *. If its record was no object, it is NULL and adds no fields.
			e.addFields(&r, v)
		}
	}
	// nextMember writes the opening brace, so a record without fields still lacks it.
	if len(r.Value) == 0 {
		r.Value = append(r.Value, '{')
	}
	r.Value = append(r.Value, '}')
	if len(r.Kinds) > 0 {
		r.Kinds = append(r.Kinds, '}')
	}
	if e.whole >= 0 && e.isWholeValue(row[e.whole]) {
		r.Kinds = nil
		r.Value = appendBytes(r.Value[:0], row[e.whole])
		if row[e.whole].IsNull() {
			r.Value = nil
		}
	}
	e.last = r
	return &e.last
}

// addFields adds the fields of * to a record.
func (e *Encoder) addFields(r *Encoded, fields value.Value) {
	for it := fields.Items(); it.Next(); {
		name := it.Name()
		if e.taken[name] {
			continue
		}
		r.Value = appendItem(append(value.AppendQuoted(nextMember(r.Value), name), ':'), it)
		if e.nested && it.MayLoseKinds() {
			r.Kinds = value.AppendMemberKinds(r.Kinds, 0, name, it.Value())
		}
	}
}

// taggedNegativeZero occurs in the internal text of an array or object that contains a negative zero of the type real.
const taggedNegativeZero = `"-0"`

// appendField appends the JSON of a field. A negative zero gets a fraction, because -0 is read as the integer 0.
func appendField(dst []byte, v value.Value) []byte {
	if v.Kind == value.Double && v.S == "" && v.Float() == 0 && math.Signbit(v.Float()) {
		return append(dst, "-0.0"...)
	}
	isContainer := v.Kind == value.Array || v.Kind == value.Object
	if !isContainer || !strings.Contains(v.S, taggedNegativeZero) {
		return value.AppendRecordJSON(dst, v)
	}

	// Only a container that may have a negative zero is written item by item.
	it := v.Items()
	dst = append(dst, it.Opening())
	for n := 0; it.Next(); n++ {
		if n > 0 {
			dst = append(dst, ',')
		}
		if v.Kind == value.Object {
			dst = append(value.AppendQuoted(dst, it.Name()), ':')
		}
		dst = appendItem(dst, it)
	}
	return append(dst, it.Closing())
}

// appendItem is appendField for the current item of an array or object.
func appendItem(dst []byte, it value.Items) []byte {
	if it.MayLoseKinds() && strings.Contains(it.Raw(), taggedNegativeZero) {
		return appendField(dst, it.Value())
	}
	return it.AppendJSON(dst)
}

// nextMember appends what precedes a member of a JSON object: the opening brace, or a comma.
func nextMember(object []byte) []byte {
	if len(object) == 0 {
		return append(object, '{')
	}
	return append(object, ',')
}

// appendKind adds a field to the value of KindsHeader, if its JSON would be read as another kind.
func appendKind(kinds []byte, quotedName string, v value.Value) []byte {
	if !value.LosesKind(v) {
		return kinds
	}
	kinds = append(nextMember(kinds), quotedName...)
	return append(value.AppendKindName(append(kinds, '"'), v), '"')
}

// restoreNestedKinds applies the value of KindsHeader to a whole record, and sets the fields of the row from it.
func (d *decoder) restoreNestedKinds(kinds string, record value.Value, row value.Row) value.Value {
	record = value.RestoreKind(record, kinds)
	d.extract(record.S, true, row)
	return record
}

// restoreKinds applies the value of KindsHeader to the fields of a row.
func (d *decoder) restoreKinds(kinds string, row value.Row) {
	for it := value.Fields(kinds, false); it.Next(); {
		name := it.Name()
		d.folded = rawjson.AppendFolded(d.folded[:0], name)
		for _, i := range d.byFolded[string(d.folded)] {
			f := &d.fields[i]
			if member := d.selector.Found(f.top); member.Exists() && member.Name(d.text) == name {
				row[f.index] = value.RestoreKind(row[f.index], it.Value().S)
			}
		}
	}
}
