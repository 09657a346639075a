package sql

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file decodes the key of a record, and the members of Kafka Connect's JSON envelope. With schemas enabled,
// JsonConverter writes a key as {"schema":…,"payload":{"id":1}}. The scan unwraps that, so _key is the text {"id":1},
// and _key.id is 1. A query may also address the record as it was written, so _key.payload.id works too, and likewise
// payload.id for the value.

// typedKeyColumn is the hidden column from which _key.id takes its member. Unlike the text of _key, it keeps the types
// of the members. A query cannot name it.
const typedKeyColumn = "_typed_key"

// keyValue returns the value of _key or typedKeyColumn. Any bytes are a valid Kafka key, so _key has the raw bytes of a
// key that cannot be decoded. Such a record counts as bad only if the query reads a member of the key.
func (d *decoder) keyValue(column string, r *kgo.Record) value.Value {
	key, err := d.payloads.Key(r, value.Null)
	// Without a registry, _key.id of an Avro key would always be NULL. That fails the query, unless the user has
	// allowed unreliable input.
	if err != nil && column == typedKeyColumn && !d.allowStale {
		err = requireSchema(r, decode.KeyPart, err)
	}
	// The registry is unavailable, which says nothing about this key, so the query ends.
	if decode.IsTemporary(err) {
		d.failure = err
	} else if err != nil && column == typedKeyColumn {
		d.note(undecodableKey, r, err)
		return value.Value{}
	}
	if !key.Typed() {
		return bytesValue(r.Key)
	}
	v := key.Value()
	switch {
	case column == typedKeyColumn && key.Format == decode.Envelope:
		return withEnvelope(v, key.Wrapped)
	case column == typedKeyColumn, v.IsNull():
		return v
	}
	return value.String(asString(value.AppendText(nil, v)))
}

// withEnvelope adds the members schema and payload to a key, so that `_key.payload.id` works too. The key's own members
// come last, and therefore win.
func withEnvelope(key value.Value, envelope decode.Wrapped) value.Value {
	if key.Kind == value.Array {
		return key
	}
	text := `{"schema":` + envelope.Schema + `,"payload":` + envelope.Payload
	if key.Kind == value.Object && key.Len() > 0 {
		return value.Value{Kind: value.Object, S: text + "," + key.S[1:]}
	}
	return value.Value{Kind: value.Object, S: text + "}"}
}

// isTypedKeyOf reports whether c is the typedKeyColumn of the scan whose _key is key.
func (c *column) isTypedKeyOf(key *column) bool {
	return c.pseudo == typedKeyColumn && key != nil && key.pseudo == "_key" && key.scan == c.scan
}

// extractEnvelope sets the fields `schema` and `payload` to the members of an envelope, as they were written. A
// field of the payload with such a name wins if it has the whole path. It reports whether a field was set.
func (d *decoder) extractEnvelope(envelope decode.Wrapped, row value.Row) (found bool) {
	for i := range d.fields {
		f := &d.fields[i]
		var raw string
		switch {
		case d.selector.Found(f.top).Exists() && (len(f.rest) == 0 || !row[f.index].IsNull()):
			continue
		case f.isNamed("payload"):
			raw = envelope.Payload
		case f.isNamed("schema"):
			raw = envelope.Schema
		default:
			continue
		}
		v, _ := value.ParseJSON(raw)
		v, has := memberAt(v, f.rest)
		row[f.index] = v
		f.seen = f.seen || has
		found = true
	}
	return found
}

func (f *fieldSlot) isNamed(name string) bool {
	return f.name == name || !f.exact && strings.EqualFold(f.name, name)
}

// memberAt follows a path of names from v.
func memberAt(v value.Value, path []syntax.Name) (_ value.Value, found bool) {
	found = true
	for _, name := range path {
		v, found = v.Member(name.Text, name.Quoted)
	}
	return v, found
}
