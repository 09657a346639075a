package formats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/internal/graph"
)

// A serde reads and writes the wire format for the keys or values of one topic. The constructors return a serde without
// a topic, and package streams calls ForTopic for each topic that has it.
type serde[T any] struct {
	*definition
	values  conversion[T]
	part    graph.TopicPart
	subject string
	family  *sync.Map // the serdes of the definition, by their graph.TopicPart

	mu       sync.Mutex // held while the encoder is created, so that tasks do not all register the schema
	encoder  atomic.Pointer[encoder[T]]
	decoders sync.Map // of decoder[T], by decode.SchemaID
	// tableKeys is the decode.SchemaID of the first key that was read for a table.
	tableKeys atomic.Value
}

type (
	// An encoder appends a value. Only the encoder of a serde puts the schema ID in front.
	encoder[T any] func(dst []byte, v T) ([]byte, error)
	// A decoder reads what follows the schema ID.
	decoder[T any] func(data []byte, v *T) error
)

// A conversion connects a Go type with schemas. Its methods fail if no value can be converted.
type conversion[T any] interface {
	encoder(s *schema.Registered) (encoder[T], error)
	// decoder reads the data of a writer's schema. own is the program's schema, or nil.
	decoder(own, writer *schema.Registered) (decoder[T], error)
	local() streams.Serde[T]
}

func newSerde[T any](d *definition, values conversion[T]) *serde[T] {
	return &serde[T]{definition: d, values: values, subject: d.subject, family: new(sync.Map)}
}

// ForTopic returns the same serde for the same part, so that its caches last.
func (s *serde[T]) ForTopic(part graph.TopicPart) streams.Serde[T] {
	bound, _ := s.family.LoadOrStore(part, &serde[T]{
		definition: s.definition,
		values:     s.values,
		part:       part,
		subject:    cmp.Or(s.options.subject, part.Topic+"-"+partOf(part.IsKey).String()),
		family:     s.family,
	})
	return bound.(*serde[T])
}

func (s *serde[T]) Local() streams.Serde[T] { return s.values.local() }
func (s *serde[T]) Err() error              { return s.err }

// Untyped lets package streams recognize change events.
func (s *serde[T]) Untyped() streams.Serde[any] { return Auto[any](s.registry, s.subject) }

// CheckComplete lets package streams check the topic of a table.
func (s *serde[T]) CheckComplete(topic, accept string) graph.Check {
	return checkEvents(s.registry, topic, accept)
}

// A setupError is a failure that is not the fault of a record. It matches graph.ErrUnavailable, which keeps it from the
// error policy, but its text does not claim an outage.
type setupError struct{ error }

func (e setupError) Unwrap() []error { return []error{e.error, graph.ErrUnavailable} }

func (s *serde[T]) failure(err error) error {
	if s.subject == "" {
		return setupError{err}
	}
	return setupError{fmt.Errorf("subject %s: %w", s.subject, err)}
}

func (s *serde[T]) Append(dst []byte, v T) ([]byte, error) {
	encode, err := s.loadEncoder()
	if err != nil {
		return dst, s.failure(err)
	}
	return encode(dst, v)
}

func (s *serde[T]) loadEncoder() (encoder[T], error) {
	if encode := s.encoder.Load(); encode != nil {
		return *encode, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.encoder.Load() == nil {
		encode, err := s.newEncoder()
		if err != nil {
			return nil, err
		}
		s.encoder.Store(&encode)
	}
	return *s.encoder.Load(), nil
}

func (s *serde[T]) newEncoder() (encoder[T], error) {
	switch {
	case s.err != nil:
		return nil, s.err
	case s.subject == "":
		return nil, errors.New("the serde has no subject: pass it to streams.NewTopic, or set the option Subject")
	case s.own != nil:
		// A schema that the program cannot write must not become a version of the subject.
		if _, err := s.values.encoder(s.own); err != nil {
			return nil, err
		}
	}
	w, err := s.writer(context.Background(), s.subject, s.part.IsKey)
	if err != nil {
		return nil, err
	}
	encode, err := s.values.encoder(w.Registered)
	if err != nil {
		return nil, fmt.Errorf("cannot write version %d: %w", w.Version, err)
	}
	prefix := w.Frame(nil)
	return func(dst []byte, v T) ([]byte, error) {
		data, err := encode(append(dst, prefix...), v)
		if err != nil {
			return dst, fmt.Errorf("the data does not fit version %d of subject %s: %w", w.Version, s.subject, err)
		}
		return data, nil
	}, nil
}

func (s *serde[T]) Decode(data []byte, v *T) error {
	return s.decode(&kgo.Record{Value: data}, decode.ValuePart, v)
}

// DecodeRecord is what package streams calls for the records of a topic, whose headers may have the schema ID.
func (s *serde[T]) DecodeRecord(from *topology.Record, isKey bool, v *T) error {
	return s.decode(clientRecord(from), partOf(isKey), v)
}

func (s *serde[T]) decode(r *kgo.Record, part decode.Part, v *T) error {
	if s.err != nil {
		return s.failure(s.err)
	}
	frame, framed := decode.FrameOf(r, part)
	if !framed {
		return decode.ErrNoSchemaID
	}
	read, ok := s.decoders.Load(frame.ID)
	if !ok {
		created, err := s.newDecoder(frame.ID)
		if err != nil {
			return err
		}
		read, _ = s.decoders.LoadOrStore(frame.ID, created)
	}
	return read.(decoder[T])(frame.Data, v)
}

func (s *serde[T]) newDecoder(id decode.SchemaID) (decoder[T], error) {
	writer, err := s.registry.schemas(decode.Lookup{Subject: s.subject, ID: id})
	if decode.IsTemporary(err) {
		return nil, s.failure(err)
	} else if err != nil {
		return nil, err
	}
	read, err := s.values.decoder(s.own, writer)
	if err != nil {
		return nil, s.unreadable(id, err)
	}
	if s.part.OfTable {
		return read, s.checkTableKey(id, writer)
	}
	return read, nil
}

// unreadable returns the error for a record whose schema the program cannot read. If that schema is a version of the
// subject, the producers have changed, and a policy that skips the record would skip all later records too. Any other
// schema means that this record does not belong in the topic.
func (s *serde[T]) unreadable(id decode.SchemaID, cause error) error {
	cause = fmt.Errorf("the program cannot read schema %s: %w", id, cause)
	_, err := s.registry.schemas(decode.Lookup{Subject: s.subject, ID: id, Verify: true})
	if err == nil || decode.IsTemporary(err) {
		return s.failure(errors.Join(cause, err))
	}
	return cause
}

// checkTableKey returns an error unless a key has the subject's latest schema. The rows of one key are in two
// partitions if they have two schema IDs, and the older row could then replace the newer row.
func (s *serde[T]) checkTableKey(id decode.SchemaID, writer *schema.Registered) error {
	latest, err := s.registry.source.Writer(context.Background(), s.subject, "latest")
	if err != nil {
		return s.failure(err)
	}
	if id.IsGUID() && latest.Equal(writer) || !id.IsGUID() && id.Number == latest.ID {
		return s.checkOnlySchema(id)
	}
	return s.failure(fmt.Errorf("a key has schema %s: %w", id, errMixedKeys))
}

// checkOnlySchema covers a new latest version that appears while a table still reads keys with the previous version.
func (s *serde[T]) checkOnlySchema(id decode.SchemaID) error {
	if first := s.tableKeys.CompareAndSwap(nil, id); !first && s.tableKeys.Load() != id {
		return s.failure(fmt.Errorf("a key has the new schema %s: %w", id, errMixedKeys))
	}
	return nil
}

var errMixedKeys = errors.New("all keys of a table need the subject's latest schema, because the rows of a key with " +
	"two schemas are in different partitions; to merge them by their times, read the topic with From and ToTable")
