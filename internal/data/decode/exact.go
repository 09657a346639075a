package decode

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/value"
)

// A change event has 730 hours for the interval of one month, and the text "1 mon" in its change.ExactHeader. This file
// puts such values into the decoded JSON, so that no reader of a Payload sees the stand-in. A value that its SQL type
// cannot hold, such as NaN, is text, as an infinite date is.

// exactHeader returns the record's change.ExactHeader, or nil.
func exactHeader(r *kgo.Record) []byte {
	for i := range r.Headers {
		if r.Headers[i].Key == change.ExactHeader {
			return r.Headers[i].Value
		}
	}
	return nil
}

// HasExactValues reports whether decoding may replace stand-ins in the record's key or value.
func HasExactValues(r *kgo.Record) bool { return exactHeader(r) != nil }

// useExactValues replaces the stand-ins in a decoded key or value.
func (d *Decoder) useExactValues(p *Payload, header []byte, part Part) error {
	all, err := change.ParseExacts(header)
	if err != nil {
		return err
	}
	side := change.InValue
	if part == KeyPart {
		side = change.InKey
	}
	if all = all.Below(side); len(all) == 0 {
		return nil
	}
	w := exactWriter{typed: p.Typed(), forms: d.CastsText}
	if text, isValid := w.append(nil, p.Text, p.Schema, all); isValid {
		p.Text = view(text)
	}
	return nil
}

type exactWriter struct {
	typed bool // the JSON is typed
	forms bool // see Decoder.CastsText
}

// append appends JSON with the exact values, whose paths start at it. The schema may be nil.
func (w exactWriter) append(dst []byte, json string, schema *Schema, all change.Exacts) (_ []byte, isValid bool) {
	switch {
	case len(all) == 0:
		return append(dst, json...), true
	case len(all[0].Path) == 0 && json != "":
		return w.appendExact(dst, json, schema, all[0]), true
	case skipSpace(json) == "" || skipSpace(json)[0] != '{':
		return append(dst, json...), true
	}
	dst = append(dst, '{')
	members := value.Fields(json, w.typed)
	for n := 0; members.Next(); n++ {
		name := members.Name()
		dst, isValid = w.append(AppendMemberName(dst, n, name), members.Raw(), schema.Field(name), all.Below(name))
		if !isValid {
			return nil, false
		}
	}
	return append(dst, '}'), members.Valid()
}

func (w exactWriter) appendExact(dst []byte, standIn string, schema *Schema, e change.Exact) []byte {
	if e.Null {
		return append(dst, "null"...)
	}
	text := value.String(e.Text)
	if schema == nil || !w.typed {
		// Text would give a field another type than it has in the other records. A stand-in that is text is a time in
		// UTC, from which a cast would drop the offset.
		if e.Equivalent && (!w.forms || standIn[0] == '"') {
			return append(dst, standIn...)
		}
		return value.AppendJSON(dst, text)
	}
	exact, isHeld := castExact(text, schema)
	switch {
	case isHeld:
		return value.AppendTyped(dst, exact)
	case e.Equivalent:
		return append(dst, standIn...)
	}
	return value.AppendTyped(dst, text)
}

// castExact converts the text of an exact value to the type of its field, and reports whether that keeps all of it.
func castExact(text value.Value, schema *Schema) (_ value.Value, isHeld bool) {
	element := schema
	if schema.Kind == value.Array && schema.Elem != nil {
		element = schema.Elem
	}
	switch {
	// SQL's times have no offsets, and a cast would not parse the documents in an array.
	case element.Name == debeziumTime+"ZonedTime", element.Kind == value.Null:
		return text, false
	case schema.Kind == value.Array: // the cast rejects bounds, as in [0:1]={7,8}
		array, err := value.CastTo(text, schema.Type)
		return array, err == nil
	case schema.Kind == value.Bigint: // a BIGINT UNSIGNED
		return value.Cast(text, value.Numeric)
	case schema.Kind == value.TimeOfDay:
		if clock, ok := value.Cast(text, value.TimeOfDay); ok {
			return clock, true
		}
		return value.Cast(text, value.Interval) // as in clockIn
	case schema.Kind == value.Numeric:
		number, ok := value.Cast(text, value.Numeric)
		return number.WithPadding(true), ok
	}
	return value.Cast(text, schema.Kind)
}
