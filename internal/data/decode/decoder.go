package decode

import (
	"fmt"
	"strings"
	"unsafe"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/value"
)

const (
	// MaxBytes limits the typed JSON of one key or value, which can be far longer than its bytes.
	MaxBytes = 256 << 20

	// maxSchemas limits each cache of a Decoder.
	maxSchemas = 1000

	// maxGuesses limits the failed lookups for binary data that only looks as if it had a schema ID.
	maxGuesses = 16
	// maxLikelyID is above the IDs that registries assign, and below most of those in random bytes.
	maxLikelyID = 1 << 24
)

// Decoder decodes the records of one topic. It caches their schemas.
type Decoder struct {
	// CastsText is set by a reader that knows the types of the fields. In a record without a schema it then gets the
	// text of an exact value even if the stand-in is equivalent.
	CastsText bool

	registry  Registry
	subjects  [2]string // by Part
	codecs    map[Lookup]*Codec
	guesses   [2]map[SchemaID]error // by Part: the doubtful IDs that the registry does not have
	envelopes [2]envelopeReader     // by Part
}

// New returns a decoder for the records of a topic. The registry may be nil.
func New(registry Registry, topic string) *Decoder {
	return NewForSubjects(registry, topic+"-key", topic+"-value")
}

// NewForSubjects is like New, for subjects that are not named after a topic.
func NewForSubjects(registry Registry, key, value string) *Decoder {
	return &Decoder{registry: registry, subjects: [...]string{KeyPart: key, ValuePart: value}}
}

// view returns bytes that are never modified as a string, without a copy.
func view(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) } //nolint:gosec // see above

// Value decodes the value of a record. The record's bytes must not change while the result is in use.
func (d *Decoder) Value(r *kgo.Record) (Payload, error) {
	if IsPlainJSON(r) {
		return Payload{Format: Plain, Text: view(r.Value)}, nil
	}
	return d.decode(r, ValuePart)
}

// IsPlainJSON reports whether the first bytes of a value show that it needs no decoding: they start a member that an
// envelope does not have. That is the hot path of SQL. A value for which it is false may be plain too.
func IsPlainJSON(r *kgo.Record) bool {
	const length = len(`{"sc`)
	if len(r.Value) < length || len(r.Headers) > 0 {
		return false
	}
	start := string(r.Value[:length])
	return start[:2] == `{"` && start != `{"sc` && start != `{"pa`
}

func (d *Decoder) decode(r *kgo.Record, part Part) (Payload, error) {
	header := exactHeader(r)
	if header == nil {
		return d.decodeBytes(r, part)
	}
	p, err := d.decodeBytes(r, part)
	if err == nil && p.Format != Null {
		err = d.useExactValues(&p, header, part)
	}
	return p, err
}

func (d *Decoder) decodeBytes(r *kgo.Record, part Part) (Payload, error) {
	data := part.Of(r)
	if data == nil {
		return Payload{}, nil
	}
	frame, framed := FrameOf(r, part)
	if !framed {
		return d.envelopes[part].read(view(data))
	}
	codec, err := d.codec(part, frame, false)
	switch {
	case err == nil:
		return decodeFrame(codec, frame)
	case frame.InHeader && !IsTemporary(err) && isJSONObject(view(data)):
		// The data of a JSON Schema serializer is complete without its schema.
		return Payload{Format: Plain, Text: view(data)}, nil
	}
	return Payload{}, err
}

func isJSONObject(text string) bool {
	v, ok := value.ParseJSON(strings.TrimPrefix(text, byteOrderMark))
	return ok && v.Kind == value.Object
}

func decodeFrame(codec *Codec, frame Frame) (Payload, error) {
	text, schema, err := codec.Decode(frame.Data)
	if err != nil {
		return Payload{}, fmt.Errorf("schema %s: %w", frame.ID, err)
	}
	return Payload{Format: codec.Format, Schema: schema, Text: view(text), ID: frame.ID}, nil
}

// Native converts a key or value that must have a schema ID; see Codec.Native.
func (d *Decoder) Native(r *kgo.Record, part Part) ([]byte, error) {
	frame, framed := FrameOf(r, part)
	if !framed {
		return nil, ErrNoSchemaID
	}
	codec, err := d.codec(part, frame, false)
	if err != nil {
		return nil, err
	}
	return codec.Native(frame.Data)
}

// LegacyValue decodes a value for a stored plan of version 1, which knows only schema IDs in the prefix; see
// Codec.Legacy.
func (d *Decoder) LegacyValue(r *kgo.Record) (Payload, error) {
	frame, framed := cutPrefix(r.Value)
	switch {
	case r.Value == nil:
		return Payload{}, nil
	case !framed || frame.ID.IsGUID() || d.registry == nil:
		return Payload{Format: Plain, Text: view(r.Value)}, nil
	}
	codec, err := d.codec(ValuePart, frame, false)
	if err != nil {
		return Payload{}, err
	}
	text, err := codec.Legacy(frame.Data)
	if err != nil {
		return Payload{}, err
	}
	return Payload{Format: codec.Format, Text: view(text), ID: frame.ID}, nil
}

// Unconverted returns the value of a record, whose payload has a schema, without Debezium's logical types. In it, the
// document null is a string, whereas the payload has NULL.
func (d *Decoder) Unconverted(r *kgo.Record, p *Payload) value.Value {
	text := p.Wrapped.Payload
	if frame, framed := FrameOf(r, ValuePart); framed {
		codec, err := d.codec(ValuePart, frame, false)
		if err != nil {
			return value.Value{}
		}
		data, _ := codec.Legacy(frame.Data) // Decode has accepted the same data
		text = view(data)
	}
	v, _ := value.ParseTyped(text)
	return v
}

// Part decodes the key or the value of a record, without a declared kind.
func (d *Decoder) Part(r *kgo.Record, part Part) (Payload, error) {
	if part == KeyPart {
		return d.Key(r, value.Null)
	}
	return d.Value(r)
}

func (d *Decoder) codec(part Part, frame Frame, verify bool) (*Codec, error) {
	if d.registry == nil {
		return nil, ErrNoRegistry
	}
	lookup := Lookup{Subject: d.subjects[part], ID: frame.ID, Verify: verify}
	if codec := d.codecs[lookup]; codec != nil {
		return codec, nil
	}
	doubtful := verify || !frame.InHeader && (frame.ID.IsGUID() || frame.ID.Number >= maxLikelyID)
	if doubtful {
		if err := d.checkGuess(part, frame.ID); err != nil {
			return nil, err
		}
	}

	codec, err := d.registry(lookup)
	if err != nil {
		if doubtful && !IsTemporary(err) {
			d.noteGuess(part, frame.ID, err)
		}
		return nil, err
	}
	if d.codecs == nil || len(d.codecs) >= maxSchemas {
		d.codecs = map[Lookup]*Codec{}
	}
	d.codecs[lookup] = codec
	return codec, nil
}

// checkGuess returns an error if a doubtful ID is not worth a lookup. Without it, a topic with binary keys would
// cause a request for each record.
func (d *Decoder) checkGuess(part Part, id SchemaID) error {
	if err := d.guesses[part][id]; err != nil {
		return err
	}
	if len(d.guesses[part]) >= maxGuesses {
		return fmt.Errorf("schema %s was not looked up, because %d other IDs have failed", id, maxGuesses)
	}
	return nil
}

func (d *Decoder) noteGuess(part Part, id SchemaID, err error) {
	if d.guesses[part] == nil {
		d.guesses[part] = map[SchemaID]error{}
	}
	d.guesses[part][id] = err
}
