package streams

import (
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/engine/event"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/streams/internal/graph"
	"ottla.dev/ottla/streams/internal/rows"
)

// This file keeps the schema IDs of a registry out of stores and internal topics.
//
// A serializer writes the key {"id": 7} with the ID of its schema in front. After a new version of that schema, the
// same key has other bytes and goes to another partition, so a count by key bytes would start again from zero. A
// serde that writes schema IDs is therefore used only for its own topic. Steps get the decoded keys and values as if
// an earlier step had computed them: they have the builder's serde for their type, and keys are repartitioned before
// a step with state. Internal topics thus need no subjects, and a restore needs no registry.

// A registrySerde is a serde of package formats that writes schema IDs.
type registrySerde[T any] interface {
	// ForTopic returns the serde for the keys or values of a topic. The result is a registrySerde too.
	ForTopic(graph.TopicPart) Serde[T]
	// Local returns the serde for stores and repartition topics, or nil if that is the default serde for T.
	Local() Serde[T]
	// Err returns the mistake in the arguments with which the serde was created, or nil.
	Err() error
}

func usesRegistry[T any](serde Serde[T]) bool {
	_, ok := serde.(registrySerde[T])
	return ok
}

func forTopic[T any](serde Serde[T], part graph.TopicPart) Serde[T] {
	if s, ok := serde.(registrySerde[T]); ok {
		return s.ForTopic(part)
	}
	return serde
}

func registryMistake[T any](serde Serde[T]) error {
	if s, ok := serde.(registrySerde[T]); ok {
		return s.Err()
	}
	return nil
}

// localOrNil returns the serde that steps inherit from a topic's serde. It is nil if the builder chooses it.
func localOrNil[T any](serde Serde[T]) Serde[T] {
	if s, ok := serde.(registrySerde[T]); ok {
		return s.Local()
	}
	return serde
}

// local returns the serde with which a store holds what the program has declared with the given serde.
func local[T any](serde Serde[T]) Serde[T] {
	if s := localOrNil(serde); s != nil || serde == nil {
		return s
	}
	return defaultSerde[T]()
}

// withSubjects returns the topic with serdes that know its name.
func (t Topic[K, V]) withSubjects() Topic[K, V] {
	t.Key = forTopic(t.Key, graph.TopicPart{Topic: t.Name, IsKey: true})
	t.Value = forTopic(t.Value, graph.TopicPart{Topic: t.Name})
	return t
}

func (t Topic[K, V]) checkRegistrySerdes(b *Builder) {
	if err := errors.Join(registryMistake(t.Key), registryMistake(t.Value)); err != nil {
		b.graph().Errorf("topic %q: %v", t.Name, err)
	}
}

// rejectSchemaKeys notes an error if a step relies on the partitions of records whose keys have schema IDs.
func rejectSchemaKeys(b *Builder, input *graph.Node, step string) {
	if topic := input.SchemaKeysAbove(); topic != "" {
		b.graph().Errorf("%s: the keys of topic %q have schema IDs, so a new version of their schema would move them "+
			"to other partitions: call Repartition first", step, topic)
	}
}

// userSource adds a node that reads a topic of the user. The topic has been checked.
func userSource[K, V any](b *Builder, topic Topic[K, V], input topology.Input) *port[K, V] {
	input.Unhashed = graph.WindowBytes(topic.Key)
	in := source(b, "From", topic, input, nil)
	in.origin = keysOfTopic(topic.Name, topic.Key)
	in.node.Source.Inspectors = inspectors(topic, in.origin)
	in.node.SchemaKeys = usesRegistry(topic.Key)
	// The stores of existing applications have such keys with their IDs, so formats.Auto cannot drop the IDs now.
	if auto, ok := topic.Key.(interface{ KeepsSchemaIDs() bool }); ok && auto.KeepsSchemaIDs() {
		in.node.KeyWarning = fmt.Sprintf("formats.Auto compares the keys of topic %q with their schema IDs, so after "+
			"a new version of the keys' schema, each key would start with empty state; formats.Latest compares the "+
			"decoded keys (reset the application after that change)", topic.Name)
	}
	out := withoutSchemaIDs(in, topic.Key, topic.Value)
	if out != in {
		out.keys = localOrNil(topic.Key)
		out.values = localOrNil(topic.Value)
		out.rekeyed = usesRegistry(topic.Key)
	}
	return out
}

// inspectors returns the tests of a user topic's records.
func inspectors[K, V any](topic Topic[K, V], origin keyBytes) []graph.Inspector {
	return []graph.Inspector{inspectEvents(topic.Name, topic.Value), inspectKeys(origin, topic.Key)}
}

// tableSource is userSource for the topic of a table. The serdes of the result are known, and its events are in the
// partitions of their keys.
func tableSource[K, V any](b *Builder, topic Topic[K, V]) *port[K, V] {
	topic = topic.checked(b)
	if src := rows.SourceOf(topic.Value); src != nil {
		return rowsOf(b, topic, src)
	}
	topic.Key = forTopic(topic.Key, graph.TopicPart{Topic: topic.Name, IsKey: true, OfTable: true})
	checkComplete(b, topic.Name, topic.Value)
	in := userSource(b, topic, topology.Input{Table: true})
	in.values = serdeOr(b, in.values)
	if in.rekeyed {
		return repartition(in, topology.Repartition{Name: topic.Name}, serdeOr(b, in.keys), false)
	}
	return in
}

// withoutSchemaIDs returns the events of a port without the raw bytes and the schema ID header of each part for which
// the given serde uses a registry. A consumer prefers such a header to the ID in front of the data, so the header of
// an input record would make it decode the output with the wrong schema.
func withoutSchemaIDs[K, V any](in *port[K, V], keys Serde[K], values Serde[V]) *port[K, V] {
	ofKey := usesRegistry(keys)
	ofValue := usesRegistry(values)
	if !ofKey && !ofValue {
		return in
	}
	isStale := func(h topology.Header) bool {
		return ofKey && h.Key == batch.KeySchemaHeader || ofValue && h.Key == batch.ValueSchemaHeader
	}
	out := withValues[V](in, in.node)
	return connect(in, out, func(_ *graph.Task, e *event.Event[K, V], o *event.Outlet[K, V]) error {
		bare := *e
		if ofKey {
			bare.RawKey = nil
		}
		if ofValue {
			bare.RawValue = nil
		}
		if slices.ContainsFunc(e.Headers, isStale) {
			bare.Headers = slices.DeleteFunc(slices.Clone(e.Headers), isStale)
		}
		return o.Add(bare)
	})
}

// globalEntries returns the function for Global.Entry, or nil if the store can hold the records as they are. It also
// returns the topic with the key serde of the store.
func globalEntries[K, V any](b *Builder, topic Topic[K, V]) (
	func(*topology.Record) (key, value []byte, err error), Topic[K, V],
) {
	if !usesRegistry(topic.Key) {
		return nil, topic
	}
	read := forTopic(topic.Key, graph.TopicPart{Topic: topic.Name, IsKey: true, OfTable: true})
	topic.Key = serdeOr(b, localOrNil(topic.Key))
	stored := formatOf(topic.Key)
	return func(r *topology.Record) (key, value []byte, err error) {
		if r.Key == nil {
			return nil, nil, nil
		}
		var k K
		if err = decodePart(read, r, true, &k); err == nil {
			key, err = stored.Bytes(new([]byte), nil, k)
		}
		if errors.Is(err, graph.ErrUnavailable) {
			return nil, nil, err
		}
		return key, r.Value, nil // a nil key skips a record whose key is invalid, which no lookup could find
	}, topic
}

// registryWindowSerde is a windowSerde whose key serde uses a registry.
type registryWindowSerde[K any] struct{ windowSerde[K] }

func newWindowSerde[K any](s windowSerde[K]) Serde[Windowed[K]] {
	if usesRegistry(s.key) {
		return registryWindowSerde[K]{s}
	}
	return s
}

func (s registryWindowSerde[K]) ForTopic(part graph.TopicPart) Serde[Windowed[K]] {
	s.key = forTopic(s.key, part)
	return s
}

func (s registryWindowSerde[K]) Local() Serde[Windowed[K]] {
	s.key = local(s.key)
	return s.windowSerde
}

func (s registryWindowSerde[K]) Err() error { return registryMistake(s.key) }
