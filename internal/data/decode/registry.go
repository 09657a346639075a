package decode

import (
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/kafka/batch"
)

// Registry returns the codec of a registered schema. It must be safe for concurrent use.
//
// An error for which IsTemporary reports true means that the registry is unavailable.
type Registry func(Lookup) (*Codec, error)

// Lookup is a request for a schema.
type Lookup struct {
	// Subject is usually TOPIC-key or TOPIC-value. It selects the context, because each has its own IDs.
	Subject string
	ID      SchemaID
	// Verify demands that the schema is one that a serializer could have used for this subject.
	Verify bool
	// Latest requests the latest schema of the subject, instead of that with the ID.
	Latest bool
	// Write is like Latest, but bypasses caches, and requests Codec.Encode.
	Write bool
	// Optional means that the caller can do without the registry, so a failure is neither retried nor fatal.
	Optional bool
}

// Codec reads the data that follows a schema ID. Its functions are safe for concurrent use.
type Codec struct {
	Format Format
	// Schema describes the data; for Protobuf, the first message of the file.
	Schema *Schema
	// Decode returns typed JSON. The schema can differ between calls, because a Protobuf file has several
	// messages.
	Decode func(data []byte) ([]byte, *Schema, error)
	// NewSelector returns a function that reads only what a selection needs. It is nil if the format has none.
	NewSelector func(*Selection) Selector
	// Native returns the JSON form of the format itself, which `ottla produce` converts back to the same data.
	Native func(data []byte) ([]byte, error)
	// Standard returns the JSON that the format's specification defines. Unlike Native, it names the branch of every
	// Avro union, leaves Avro's decimals as bytes, and has Protobuf's field names in lowerCamelCase.
	Standard func(data []byte) ([]byte, error)
	// Legacy returns the typed JSON of stored plans of version 1, in which a decimal is a double and a date is a
	// timestamp.
	Legacy func(data []byte) ([]byte, error)
	// Encode returns a value in the wire format, with the schema ID. It is nil without Lookup.Write.
	Encode func(value.Value) ([]byte, error)
}

// IsTemporary reports whether an error lies with the registry, and not with the record.
func IsTemporary(err error) bool {
	var e interface{ Temporary() bool }
	return errors.As(err, &e) && e.Temporary()
}

// Unavailable marks a failure of the registry, so that IsTemporary reports it.
func Unavailable(err error) error { return unavailableError{err} }

type unavailableError struct{ error }

func (e unavailableError) Unwrap() error { return e.error }
func (unavailableError) Temporary() bool { return true }

var (
	// ErrNoSchemaID is returned for data that must be in the format of a schema registry, and is not.
	ErrNoSchemaID = errors.New(
		"no schema ID: the data does not start with the five-byte prefix of a schema registry serializer")
	// ErrNoRegistry is returned for data with a schema ID if the Decoder has no Registry.
	ErrNoRegistry = errors.New("the data has a schema ID, but no schema registry is configured")
)

// SchemaID identifies a registered schema by its number or by its GUID.
type SchemaID = batch.SchemaID

// guidSize is the number of bytes in a binary UUID, which can be:
//
//   - a record's key
//   - a field with the logical type uuid
const guidSize = 16

// Part is the key or the value of a record.
type Part uint8

// The parts of a record.
const (
	KeyPart Part = iota
	ValuePart
)

// String returns "key" or "value".
func (p Part) String() string {
	if p == KeyPart {
		return "key"
	}
	return "value"
}

// Of returns the bytes of this part of a record.
func (p Part) Of(r *kgo.Record) []byte {
	if p == KeyPart {
		return r.Key
	}
	return r.Value
}

// idHeader returns the value of the last header with the schema ID of this part, or nil.
func (p Part) idHeader(r *kgo.Record) []byte {
	name := batch.ValueSchemaHeader
	if p == KeyPart {
		name = batch.KeySchemaHeader
	}
	for i := len(r.Headers) - 1; i >= 0; i-- {
		if r.Headers[i].Key == name {
			return r.Headers[i].Value
		}
	}
	return nil
}

// Frame is a key or value that names its schema.
type Frame struct {
	ID       SchemaID
	Data     []byte // what a Codec reads
	InHeader bool
}

// FrameOf finds the schema ID of a key or value that is not null. As in Confluent's deserializers, a header
// takes precedence over a prefix.
func FrameOf(r *kgo.Record, part Part) (Frame, bool) {
	data := part.Of(r)
	f, ok := cutPrefix(part.idHeader(r))
	if !ok {
		return cutPrefix(data)
	}
	f.InHeader = true
	if len(f.Data) == 0 {
		f.Data = data
	} else {
		f.Data = slices.Concat(f.Data, data) // the header also has the message indexes of Protobuf
	}
	return f, true
}

func cutPrefix(data []byte) (f Frame, ok bool) {
	f.ID, f.Data, ok = batch.CutSchemaID(data)
	return f, ok
}
