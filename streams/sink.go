package streams

import (
	"errors"
	"slices"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/engine/event"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams/internal/graph"
)

// An encoder turns events into the records of one topic.
type encoder[K, V any] struct {
	keys    event.Format[K]
	values  event.Format[V]
	changes bool // the events are the changes of a table, whose old values are written too
	suffix  int  // the bytes at the end of a key that do not affect its partition

	record           topology.Record
	keyBuf, valueBuf []byte
}

func newEncoder[K, V any](topic Topic[K, V], changes bool) *encoder[K, V] {
	return &encoder[K, V]{
		keys:    formatOf(topic.Key),
		values:  formatOf(topic.Value),
		changes: changes,
		suffix:  graph.WindowBytes(topic.Key),
	}
}

// encode returns a record, and the bytes that determine its partition. Both are valid until the next call.
func (c *encoder[K, V]) encode(e *event.Event[K, V]) (r *topology.Record, partitionKey []byte, err error) {
	r = &c.record
	*r = topology.Record{Headers: e.Headers, Time: e.Time}
	if len(e.Headers) > 0 && slices.ContainsFunc(e.Headers, describesFields) {
		r.Headers = currentHeaders(&e.Meta)
	}
	if e.Source != nil {
		r.Written = e.Source.Written
	}
	if !e.NullKey {
		r.Key, err = c.keys.Bytes(&c.keyBuf, e.RawKey, e.Key)
	}
	switch {
	case err != nil:
	case c.changes:
		c.valueBuf, err = event.AppendChange(c.valueBuf[:0], &c.values, e)
		r.Value = c.valueBuf
	case !e.Null:
		r.Value, err = c.values.Bytes(&c.valueBuf, e.RawValue, e.Value)
	}
	if c.suffix > 0 && len(r.Key) >= c.suffix {
		return r, r.Key[:len(r.Key)-c.suffix], err
	}
	return r, r.Key, err
}

// kindsHeader has the types of the fields in a value that SQL has written.
const kindsHeader = "ottla.kinds"

func describesFields(h topology.Header) bool {
	return h.Key == change.ExactHeader || h.Key == kindsHeader
}

// currentHeaders returns the headers of an event without the exact values and types of a key or value that has been
// replaced. Readers would apply them to the new fields of the same names.
func currentHeaders(m *event.Meta) (headers []topology.Header) {
	isReplaced := func(e change.Exact) bool {
		return e.Path[0] == change.InKey && m.RawKey == nil || e.Path[0] == change.InValue && m.RawValue == nil
	}
	for _, h := range m.Headers {
		keep := h.Key != kindsHeader || m.RawValue != nil
		if h.Key == change.ExactHeader {
			all, _ := change.ParseExacts(h.Value)
			if current := slices.DeleteFunc(all, isReplaced); len(current) < len(all) {
				keep = len(current) > 0
				h.Value = change.InEnvelope([]byte(current.String()))
			}
		}
		if keep {
			headers = append(headers, h)
		}
	}
	return headers
}

// sink adds a node that writes a topic. If changes is set, it writes the changes of a table.
func sink[K, V any](in *port[K, V], step string, topic Topic[K, V], internal, changes bool) {
	output := topology.Output{Topic: topic.Name, Internal: internal}
	n := in.add(graph.Node{Step: step, Sink: &output})
	recode(in, topic.Key, topic.Value).read(func(t *graph.Task) event.Flow[K, V] {
		index := t.Output(output)
		c := newEncoder(topic, changes)
		return event.Each(event.NewOutlet[K, V](t.Scope, nil), func(e *event.Event[K, V]) error {
			r, partitionKey, err := c.encode(e)
			if err != nil {
				return fail(t, n, e.Source, err)
			}
			return t.Context.EmitFor(index, r, partitionKey, t.Origin(e.Source))
		})
	})
}

// maxEncoders limits the topics for which a task keeps encoders, since bad records can name any number of topics.
const maxEncoders = 1000

// ToTopics is like [Stream.To], but writes each record to the topic whose name the function returns, such as a topic
// for each tenant. A name that is invalid, or that no existing topic has, goes to the [ErrorPolicy].
func ToTopics[K, V any](s Stream[K, V], keys Serde[K], values Serde[V], name func(Record[K, V]) string) {
	n := s.port.add(graph.Node{Step: "ToTopics", NamesTopics: true}, name)
	like := Topic[K, V]{Name: "any", Key: keys, Value: values}.writable(s.port.b)
	recode(s.port, like.Key, like.Value).read(func(t *graph.Task) event.Flow[K, V] {
		// Each topic has its own encoder, because the subject of a schema depends on the topic.
		encoders := map[string]*encoder[K, V]{}
		return event.Each(event.NewOutlet[K, V](t.Scope, nil), func(e *event.Event[K, V]) error {
			topic := name(recordOf(e))
			// The check comes before the encoding, which may register a schema for the topic.
			err := t.Context.CheckTopic(topic)
			if errors.Is(err, topology.ErrNoTopic) {
				return fail(t, n, e.Source, err)
			} else if err != nil {
				return err
			}
			if encoders[topic] == nil {
				if len(encoders) == maxEncoders {
					clear(encoders)
				}
				encoders[topic] = newEncoder(NewTopic(topic, keys, values), false)
			}
			r, partitionKey, err := encoders[topic].encode(e)
			if err != nil {
				return fail(t, n, e.Source, err)
			}
			return t.Context.EmitNamed(topic, r, partitionKey, t.Origin(e.Source))
		})
	})
}
