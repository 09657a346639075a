// Package formats has a serde for the topics of Kafka Connect, Debezium and the serializers of a schema registry.
//
// [Auto] reads records with the decoder of Ottla's SQL: JSON with or without Connect's schema envelope, and Avro,
// Protobuf and JSON Schema with a schema ID in the prefix or in a header. For Kafka's number serializers, use the
// serdes of package streams.
//
// The package is separate from streams because it links the libraries of Avro, Protobuf and JSON Schema.
package formats

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema/lookup"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/internal/graph"
)

const (
	requestTimeout   = 30 * time.Second
	maxResponseBytes = 32 << 20
)

// Registry is a schema registry. It caches schemas, and is safe for concurrent use.
type Registry struct{ codecs decode.Registry }

// NewRegistry returns the registry at a URL, which may contain a user and a password. It connects when a record needs
// a schema. The client may be nil.
func NewRegistry(url string, client *http.Client) *Registry {
	if client == nil {
		client = httptransport.NewClient(httptransport.OfProgram(), requestTimeout, httptransport.AllRedirects)
	}
	get := func(ctx context.Context, path string, into any) error {
		status, err := getJSON(ctx, client, strings.TrimSuffix(url, "/")+path, into)
		if err != nil && !lookup.Rejected(status) {
			return decode.Unavailable(err)
		}
		return err
	}
	return &Registry{lookup.Registry(get).Codecs(context.Background())}
}

func getJSON(ctx context.Context, client *http.Client, url string, into any) (status int, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, errors.New("invalid URL of the schema registry") // the cause would show the password
	}
	response, err := client.Do(request)
	if err != nil {
		return 0, fmt.Errorf("cannot reach the schema registry: %w", err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return response.StatusCode, fmt.Errorf("the schema registry responded with HTTP %d", response.StatusCode)
	}
	return response.StatusCode, json.NewDecoder(io.LimitReader(response.Body, maxResponseBytes)).Decode(into)
}

// Auto returns a serde that reads every format into T, as package encoding/json would read the decoded payload. It
// writes plain JSON, which it also reads, so equal keys of its topic and of what it writes can differ in their bytes.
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
	s := &autoSerde[T]{Serde: streams.JSON[T]()}
	s.decoders.New = func() any { return decode.NewForSubjects(codecs, subject, subject) }
	return s
}

type autoSerde[T any] struct {
	streams.Serde[T]           // for plain JSON
	decoders         sync.Pool // a decoder is not safe for concurrent use
}

func (s *autoSerde[T]) Decode(data []byte, v *T) error {
	return s.decode(&kgo.Record{Value: data}, decode.ValuePart, v)
}

// DecodeRecord is what package streams calls for the records of a topic, whose headers may have the schema ID.
func (s *autoSerde[T]) DecodeRecord(from *topology.Record, isKey bool, v *T) error {
	r := &kgo.Record{Key: from.Key, Value: from.Value}
	for _, h := range from.Headers {
		r.Headers = append(r.Headers, kgo.RecordHeader(h))
	}
	if isKey {
		return s.decode(r, decode.KeyPart, v)
	}
	return s.decode(r, decode.ValuePart, v)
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
