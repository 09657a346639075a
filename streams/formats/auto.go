package formats

import (
	"encoding/base64"
	"fmt"
	"reflect"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/internal/graph"
)

// Auto returns a serde that reads every format into T, as package encoding/json would read the decoded payload. It
// writes plain JSON, which it also reads, so equal keys of its topic and of what it writes can differ in their bytes.
//
// For the rows of a captured table, use [Rows]. The application stops if a join compares such keys, or if a table of
// this serde meets a change event that it cannot apply.
//
// The subject, such as "orders-value", selects the context of schema IDs. The registry may be nil if no record has
// a schema ID. An unavailable registry fails the task, and never makes a record a bad one.
//
// Values with a logical type fit these Go types:
//
//	decimal           json.Number (exact), float64, or a decimal type that reads a JSON number
//	date, timestamp   time.Time, in UTC
//	time of day       time.Duration since midnight
//	interval          time.Duration, in which a month has 30 days
//	bytes             []byte
//	UUID              string
func Auto[T any](registry *Registry, subject string) streams.Serde[T] {
	var codecs decode.Registry
	if registry != nil {
		codecs = registry.codecs
	}
	s := &autoSerde[T]{Serde: streams.JSON[T](), registry: registry, subject: subject}
	s.decoders.New = func() any { return decode.NewForSubjects(codecs, subject, subject) }
	return s
}

type autoSerde[T any] struct {
	streams.Serde[T]           // for plain JSON
	decoders         sync.Pool // a decoder is not safe for concurrent use
	registry         *Registry
	subject          string
}

// KeepsSchemaIDs tells package streams that equal keys can differ in the IDs of their schemas.
func (s *autoSerde[T]) KeepsSchemaIDs() bool { return s.registry != nil }

// ReadsExactValues tells package streams that the serde applies the header with a record's exact values.
func (*autoSerde[T]) ReadsExactValues() {}

// Untyped lets package streams recognize change events.
func (s *autoSerde[T]) Untyped() streams.Serde[any] { return Auto[any](s.registry, s.subject) }

// CheckComplete lets package streams check the topic of a table.
func (s *autoSerde[T]) CheckComplete(topic, accept string) graph.Check {
	return checkEvents(s.registry, topic, accept)
}

// Produced returns a key as Connect's JsonConverter writes it, for package streamstest.
func (s *autoSerde[T]) Produced(topic string, key T) ([]byte, error) {
	schema, payload, err := connectValue(reflect.ValueOf(&key).Elem(), true)
	if err != nil {
		return nil, err
	}
	if schema.Type == structType {
		schema.Name = topic + ".Key"
	}
	return appendEnvelope(nil, schema, payload)
}

func (s *autoSerde[T]) Decode(data []byte, v *T) error {
	return s.decode(&kgo.Record{Value: data}, decode.ValuePart, v)
}

// DecodeRecord is what package streams calls for the records of a topic, whose headers may have the schema ID.
func (s *autoSerde[T]) DecodeRecord(from *topology.Record, isKey bool, v *T) error {
	return s.decode(clientRecord(from), partOf(isKey), v)
}

func clientRecord(from *topology.Record) *kgo.Record {
	r := &kgo.Record{Key: from.Key, Value: from.Value}
	for _, h := range from.Headers {
		r.Headers = append(r.Headers, kgo.RecordHeader(h))
	}
	return r
}

func partOf(isKey bool) decode.Part {
	if isKey {
		return decode.KeyPart
	}
	return decode.ValuePart
}

func (s *autoSerde[T]) decode(r *kgo.Record, part decode.Part, v *T) error {
	d := s.decoders.Get().(*decode.Decoder)
	defer s.decoders.Put(d)
	p, err := d.Part(r, part)
	switch {
	case decode.IsTemporary(err):
		return fmt.Errorf("%w: %w", graph.ErrUnavailable, err)
	case err != nil:
		return err
	case !p.Typed():
		return s.Serde.Decode(part.Of(r), v)
	}
	return s.Serde.Decode(appendGoJSON(nil, p.Value()), v)
}

// appendGoJSON appends the JSON from which package encoding/json sets the Go type of a value.
func appendGoJSON(dst []byte, v value.Value) []byte {
	switch v.Kind {
	case value.Date, value.Timestamp:
		return value.AppendQuoted(dst, v.Time().Format(time.RFC3339Nano))
	case value.TimeOfDay, value.Interval:
		if v.Micros() == 0 {
			return append(dst, '0')
		}
		return append(strconv.AppendInt(dst, v.Micros(), 10), "000"...) // as digits, so that it cannot overflow here
	case value.Bytea:
		return value.AppendQuoted(dst, base64.StdEncoding.EncodeToString([]byte(v.S)))
	case value.Array:
		dst = append(dst, '[')
		it := v.Items()
		for i := 0; it.Next(); i++ {
			dst = appendGoJSON(decode.AppendSeparator(dst, i), it.Value())
		}
		return append(dst, ']')
	case value.Object:
		dst = append(dst, '{')
		it := v.Items()
		for i := 0; it.Next(); i++ {
			dst = appendGoJSON(decode.AppendMemberName(dst, i, it.Name()), it.Value())
		}
		return append(dst, '}')
	default:
		return value.AppendJSON(dst, v)
	}
}
