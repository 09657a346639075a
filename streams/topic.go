package streams

import (
	"bytes"
	"fmt"
	"time"

	"ottla.dev/ottla/internal/engine/event"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams/internal/graph"
	"ottla.dev/ottla/streams/internal/rows"
)

// A Topic is the name of a topic with the serdes of its records. The same value serves to read, write
// and test it. The topic must exist when the application starts.
type Topic[K, V any] struct {
	Name  string
	Key   Serde[K]
	Value Serde[V]
	// Time, if not nil, returns the time of a record that is read. Otherwise, and for a tombstone, the
	// time is the record's timestamp.
	Time func(K, V) time.Time
}

// NewTopic returns a Topic.
func NewTopic[K, V any](name string, key Serde[K], value Serde[V]) Topic[K, V] {
	return Topic[K, V]{Name: name, Key: key, Value: value}.withSubjects()
}

// WithTime returns the topic with its Time set to f.
func (t Topic[K, V]) WithTime(f func(K, V) time.Time) Topic[K, V] {
	t.Time = f
	return t
}

// checked notes the errors of the topic, and returns one that has serdes.
func (t Topic[K, V]) checked(b *Builder) Topic[K, V] {
	b.graph().CheckName("topic", t.Name)
	if t.Key == nil || t.Value == nil {
		b.graph().Errorf("topic %q has a nil serde", t.Name)
		t.Key = JSON[K]()
		t.Value = JSON[V]()
	}
	t.checkRegistrySerdes(b)
	if rows.SourceOf(t.Key) != rows.SourceOf(t.Value) {
		b.graph().Errorf("topic %q has only one of the two serdes of a call of formats.Rows", t.Name)
	}
	t.Key = identifiable(t.Key)
	t.Value = identifiable(t.Value)
	return t.withSubjects()
}

// writable is checked for an output.
func (t Topic[K, V]) writable(b *Builder) Topic[K, V] {
	if rows.SourceOf(t.Key) != nil || rows.SourceOf(t.Value) != nil {
		b.graph().Errorf("the serdes of formats.Rows cannot write; use others, such as JSON")
	}
	return t.checked(b)
}

// A Record is a record with all of its parts.
type Record[K, V any] struct {
	Key   K
	Value V
	// NullKey and Tombstone are set if the key or the value is null. The field is then the zero value.
	NullKey, Tombstone bool
	Time               time.Time
	Headers            []Header
}

// recordOf returns an event as a Record that a user may keep.
func recordOf[K, V any](e *event.Event[K, V]) Record[K, V] {
	r := Record[K, V]{Key: e.Key, Value: e.Value, NullKey: e.NullKey, Tombstone: e.Null, Time: timeOf(e.Time)}
	for _, h := range e.Headers {
		r.Headers = append(r.Headers, Header{h.Key, bytes.Clone(h.Value)})
	}
	return r
}

// A Header is a header of a record.
type Header struct {
	Key   string
	Value []byte
}

// maxTime leaves room to add the durations of windows.
const maxTime = 1 << 60

func checkTime(ms int64) error {
	if ms < 0 || ms > maxTime {
		return fmt.Errorf("invalid record time %d: it must be from 0 to 2^60 milliseconds after 1970", ms)
	}
	return nil
}

// decode sets all fields of e, which is the zero value. If changes is set, the value is a change of a
// regrouped table.
func (t *Topic[K, V]) decode(r *topology.Record, changes *event.Format[V], e *event.Event[K, V]) error {
	e.Meta = event.Meta{
		Time:     r.Timestamp,
		RawKey:   r.Key,
		RawValue: r.Value,
		Headers:  r.Headers,
		Source:   r,
		NullKey:  r.Key == nil,
		Null:     r.Value == nil,
	}
	if !e.NullKey {
		if err := decodePart(t.Key, r, true, &e.Key); err != nil {
			return fmt.Errorf("cannot decode the key: %w", err)
		}
	}
	var err error
	if changes != nil {
		e.RawValue = nil
		err = event.DecodeChange(r.Value, changes, e)
	} else if !e.Null {
		err = decodePart(t.Value, r, false, &e.Value)
	}
	if err != nil {
		return fmt.Errorf("cannot decode the value: %w", err)
	}
	if t.Time != nil && !e.Null {
		e.Time = t.Time(e.Key, e.Value).UnixMilli()
	}
	return checkTime(e.Time)
}

// recordSerde is a serde that also needs the headers of a record.
type recordSerde[T any] interface {
	DecodeRecord(r *topology.Record, isKey bool, v *T) error
}

func decodePart[T any](serde Serde[T], r *topology.Record, isKey bool, v *T) error {
	if s, ok := serde.(recordSerde[T]); ok {
		return s.DecodeRecord(r, isKey, v)
	}
	if isKey {
		return serde.Decode(r.Key, v)
	}
	return serde.Decode(r.Value, v)
}

// source adds a node that reads a topic.
func source[K, V any](
	b *Builder, step string, topic Topic[K, V], in topology.Input, changes *event.Format[V],
) *port[K, V] {
	out := &port[K, V]{b: b, keys: topic.Key, values: topic.Value}
	in.Topic = topic.Name
	if topic.Time != nil {
		in.Time = func(r *topology.Record) (ms int64) {
			defer func() {
				if recover() != nil { // the task decodes the record again, and reports the panic
					ms = -1
				}
			}()
			var e event.Event[K, V]
			if topic.decode(r, nil, &e) != nil {
				return -1
			}
			return e.Time
		}
	}
	open := func(t *graph.Task) func([]topology.Record) error {
		next := out.flow(t)
		var batch []event.Event[K, V]
		emit := func() (err error) {
			if next != nil && len(batch) > 0 {
				err = next(batch)
			}
			clear(batch)
			batch = batch[:0]
			return err
		}
		return func(records []topology.Record) error {
			for i := range records {
				batch = append(batch, event.Event[K, V]{})
				e := &batch[len(batch)-1]
				t.Source = &records[i]
				bad := topic.decode(&records[i], changes, e)
				if bad == nil {
					t.Observe(e.Time)
					continue
				}
				batch = batch[:len(batch)-1]
				if err := emit(); err != nil { // an earlier record may fail first
					return err
				}
				if err := t.Fail(&records[i], bad); err != nil {
					return err
				}
			}
			return emit()
		}
	}
	out.node = b.graph().Add(&graph.Node{Step: step, Source: &graph.Source{Input: in, Open: open}})
	return out
}

// repartition sends the events of a port through an internal topic.
func repartition[K, V any](in *port[K, V], spec topology.Repartition, keys Serde[K], changes bool) *port[K, V] {
	topic := NewTopic(spec.Name, keys, serdeOr(in.b, in.values))
	in.b.graph().AddRepartition(spec)
	sink(in, "Repartition", topic, true, changes)
	var format *event.Format[V]
	kind := "Repartition"
	if changes {
		format = new(formatOf(topic.Value))
		kind = "GroupTableBy"
	}
	in.b.graph().DescribeRepartition(spec.Name, kind, shapeOf(keys), shapeOf(topic.Value))
	out := source(in.b, "From", topic, topology.Input{Internal: true}, format)
	out.origin = in.originAs(keys)
	return out
}

// partitioned returns the events of a port in the partitions of their keys, with keys as its serde.
func partitioned[K, V any](in *port[K, V], name string, keys Serde[K]) *port[K, V] {
	in.originAs(keys).meet()
	if in.rekeyed || differentSerdes(in.keys, keys) {
		return repartition(in, topology.Repartition{Name: name}, keys, false)
	}
	if !sameSerde(in.keys, keys) {
		in.origin.place()
	}
	return recode(in, keys, in.values)
}

// keysOf returns the key serde for ports that must be co-partitioned: that of the first one that stays
// where it is.
func keysOf[K, L, R any](left *port[K, L], right *port[K, R]) Serde[K] {
	if left.rekeyed && !right.rekeyed || left.keys == nil {
		return serdeOr(left.b, right.keys)
	}
	return left.keys
}
