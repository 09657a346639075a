package decode

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/value"
)

// Format is how a key or value was serialized.
type Format uint8

// The formats.
const (
	Null       Format = iota // there are no bytes
	Plain                    // the bytes have no known mark; they may be JSON
	Text                     // the bytes are a key that was declared as text
	Envelope                 // JSON in Connect's schema envelope
	Avro                     // with a schema ID
	Protobuf                 // with a schema ID
	JSONSchema               // with a schema ID
	Binary                   // a number of Kafka's serializers, or the 16 bytes of a UUID
)

// Payload is a decoded key or value. It may be a view of the record's bytes.
type Payload struct {
	Format Format
	// Schema is nil if the record has none.
	Schema *Schema
	// Text is typed JSON if Typed reports true. Otherwise it is the record's bytes, which have not been
	// validated.
	Text string
	// ID identifies the schema of Avro, Protobuf and JSONSchema.
	ID SchemaID
	// Wrapped has the members of an Envelope as they were written.
	Wrapped Wrapped
}

// Wrapped is the JSON of the two members of Connect's envelope.
type Wrapped struct{ Schema, Payload string }

// Typed reports whether Text is the result of decoding, and not the record's bytes.
func (p *Payload) Typed() bool { return p.Format >= Envelope }

// IsNull reports whether there are no bytes, or bytes that stand for null.
func (p *Payload) IsNull() bool {
	return p.Format == Null || p.Format != Text && trimSpace(p.Text) == "null"
}

// MayEmbedNull is a quick test of whether the record of a payload has a string with the document null.
func (p *Payload) MayEmbedNull(r *kgo.Record) bool {
	text := view(r.Value)
	if p.Format == Avro || p.Format == Protobuf {
		return strings.Contains(text, "null")
	}
	// In JSON, a string ends or has a space after the word.
	return strings.Contains(text, `null"`) || strings.Contains(text, "null ") || strings.Contains(text, `null\`)
}

// Value returns the payload as one value. Plain bytes that are not JSON are text.
func (p *Payload) Value() value.Value {
	switch {
	case p.Format == Null:
		return value.Value{}
	case p.Typed():
		return parseTyped(p.Text)
	case p.Format == Plain:
		if v, ok := value.ParseJSON(strings.TrimPrefix(p.Text, byteOrderMark)); ok {
			return v
		}
	}
	return value.Bytes(p.Text)
}

// Fields returns an iterator over the members of an object, which validates the text on the way.
func (p *Payload) Fields() value.Items { return value.Fields(p.Text, p.Typed()) }

// AppendJSON appends a typed payload as standard JSON, in the form in which SQL prints its values.
func (p *Payload) AppendJSON(dst []byte) []byte {
	if strings.HasPrefix(p.Text, "{") && p.Format != Binary {
		return value.AppendJSON(dst, parseTyped(p.Text))
	}
	it := value.Value{Kind: value.Array, S: "[" + p.Text + "]"}.Items() // an item keeps all digits of a number
	if !it.Next() {
		return value.AppendJSON(dst, value.Bytes(p.Text))
	}
	return it.AppendJSON(dst)
}

// parseTyped converts typed JSON that this package or a Codec has written, and that is therefore valid.
func parseTyped(text string) value.Value {
	switch text[0] {
	case '{':
		return value.Value{Kind: value.Object, S: text}
	case '[':
		return value.Value{Kind: value.Array, S: text}
	}
	v, _ := value.ParseTyped(text)
	return v
}

const byteOrderMark = "\ufeff"

func isSpace(c byte) bool { return c == ' ' || c == '\n' || c == '\t' || c == '\r' }

// skipSpace removes the white space of JSON from the start of text.
func skipSpace(text string) string {
	for text != "" && isSpace(text[0]) {
		text = text[1:]
	}
	return text
}

// trimSpace removes the white space of JSON from both ends of text.
func trimSpace(text string) string {
	for text != "" && isSpace(text[len(text)-1]) {
		text = text[:len(text)-1]
	}
	return skipSpace(text)
}
