// Package payload turns the bytes of keys, values and headers into what the console shows and searches.
//
// A Decoder detects or applies a format and returns a Payload. JSON is parsed into a Tree that keeps the
// order of fields and the digits of numbers, and a Filter matches records by text and by field. A Decoder
// belongs to one goroutine; all else is pure.
package payload

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/decode"
	"ottla.dev/ottla/internal/sql/value"
)

// Format is how bytes are read.
type Format string

// The formats.
const (
	Auto     Format = ""
	JSON     Format = "json"
	Text     Format = "text"
	Hex      Format = "hex"
	Registry Format = "registry" // Avro, Protobuf or JSON Schema, with the ID of a schema in a registry
	Protobuf Format = "protobuf" // without a schema: fields have numbers instead of names
	// Decoded is like Auto, but removes Connect's envelope and shows decimals, dates and times as SQL does.
	Decoded Format = "decoded"
	// IntegerKey is Decoded for a topic whose keys were written by one of Kafka's integer serializers.
	IntegerKey Format = "integer-key"
)

// maxUnknownSchemas limits the lookups for binary data that only looks as if it had a schema ID.
const maxUnknownSchemas = 16

// Payload is decoded bytes.
type Payload struct {
	Raw      []byte          // nil for null
	Format   Format          // what Text is; never Auto
	Text     string          // JSON, except for the formats Text and Hex
	Schema   decode.SchemaID // with Registry
	InHeader bool            // the schema ID is in a header, and not in Raw
	Err      error           // why the format that was asked for does not apply; Format is then Text or Hex
}

// Tree returns the parsed JSON, or nil for text and hex.
func (p Payload) Tree() *Tree {
	if p.Format == Text || p.Format == Hex {
		return nil
	}
	return parse(p.Text)
}

// Decoder decodes payloads.
type Decoder struct {
	Registry decode.Registry // nil without a registry
	Topic    string          // of the records, which gives their subjects

	records *decode.Decoder
	failed  []decode.Lookup
}

// Decode reads the key or value of a record in a format.
func (d *Decoder) Decode(r *kgo.Record, part decode.Part, format Format) Payload {
	if d.records == nil {
		d.records = decode.New(d.codec, d.Topic)
	}
	data := part.Of(r)
	p := Payload{Raw: data}
	frame, framed := decode.FrameOf(r, part)
	framed = framed && frame.ID != decode.SchemaID{}
	if data != nil && (format == Decoded || format == IntegerKey) {
		decoded, err := d.typed(r, part, format)
		if decoded.Typed() {
			return Payload{Raw: data, Format: Decoded, Text: string(decoded.AppendJSON(nil))}
		}
		p.Err = err
	}

	var text []byte
	switch {
	case data == nil, len(data) == 0 && !framed, format == Hex, p.Err != nil:
	case format == Text && utf8.Valid(data):
		return Payload{Raw: data, Format: Text, Text: string(data)}
	case format == Text:
		p.Err = errors.New("invalid UTF-8")
	case format == Protobuf:
		text, p.Err = protobufJSON(data)
		p.Format = Protobuf
	case format == Registry && !framed:
		p.Err = decode.ErrNoSchemaID
	case format == Registry, format == Auto && framed && d.Registry != nil:
		p.Format = Registry
		p.Schema = frame.ID
		p.InHeader = frame.InHeader
		text, p.Err = d.records.Native(r, part)
	case utf8.Valid(data) && json.Valid(data):
		text = data
		p.Format = JSON
	case format == JSON:
		p.Err = errors.New("invalid JSON")
	}

	// What could not be decoded is still shown, as text or hex.
	switch {
	case text != nil && p.Err == nil:
		p.Text = string(text)
	case format != Hex && IsText(data):
		p.Format = Text
		p.Text = string(data)
	default:
		p.Format = Hex
		p.Text = hex.EncodeToString(data)
	}
	return p
}

func (d *Decoder) typed(r *kgo.Record, part decode.Part, format Format) (decode.Payload, error) {
	if part == decode.KeyPart && format == IntegerKey {
		return d.records.Key(r, value.Bigint)
	}
	return d.records.Part(r, part)
}

// codec limits the failed lookups of one page. The decoder does not repeat one that has succeeded.
func (d *Decoder) codec(lookup decode.Lookup) (*decode.Codec, error) {
	failedBefore := slices.Contains(d.failed, lookup)
	switch {
	case d.Registry == nil:
		return nil, errors.New("this console has no schema registry")
	case len(d.failed) >= maxUnknownSchemas && !failedBefore:
		return nil, fmt.Errorf("schema %s was not looked up, because %d other IDs have failed",
			lookup.ID, maxUnknownSchemas)
	}
	codec, err := d.Registry(lookup)
	if err != nil && !failedBefore {
		d.failed = append(d.failed, lookup)
	}
	return codec, err
}

// IsText reports whether data is UTF-8 without control characters other than white space.
func IsText(data []byte) bool {
	return utf8.Valid(data) &&
		!strings.ContainsFunc(string(data), func(r rune) bool {
			return unicode.IsControl(r) && r != '\n' && r != '\r' && r != '\t'
		})
}

// Clip returns at most limit bytes of text, with an ellipsis if there is more. Characters that are
// invisible or would reorder the text around them are shown as escapes.
func Clip(text string, limit int) string {
	var b strings.Builder
	for i, r := range text {
		switch {
		case i >= limit:
			return b.String() + "…"
		case r != '\n' && r != '\t' && (unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)):
			fmt.Fprintf(&b, `\u%04x`, r)
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}
