package streams

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/event"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams/internal/graph"
	"ottla.dev/ottla/streams/internal/rows"
)

// This file reads a topic of formats.Rows. A truncation concerns all keys, and a row whose key changes takes its large
// values from another partition, so one task has to see all changes, as in SQL. The records therefore pass three steps:
//
//  1. The tasks of the topic's partitions decode them, and send them to the repartition topic TOPIC-changes.
//  2. One task applies them to a rows.Table in the store TOPIC-rows, and sends the resulting rows to the repartition
//     topic TOPIC.
//  3. There, the rows are in the partitions of their decoded keys, whatever bytes the keys have had.

// gapTimeout is how long a row may lack a value while the table is up to date. The two events of a changed key can leave
// a gap until both are read. The time exceeds the default session timeout, for which a partition may have no reader.
const gapTimeout = 15 * time.Second

// rowsOf returns the changes of a table's rows. All steps that read the topic share them.
func rowsOf[K, V any](b *Builder, topic Topic[K, V], src *rows.Source) *port[K, V] {
	g := b.graph()
	memo := reflect.TypeFor[map[string]*port[K, V]]()
	known, _ := g.Values()[memo].(map[string]*port[K, V])
	if known == nil {
		known = map[string]*port[K, V]{}
		g.Values()[memo] = known
	}
	if known[topic.Name] == nil {
		g.AddCheck("", src.Check)
		g.AddWatch(src.Watch)
		encode := func(c *rows.Change, _ *V) []byte { return c.Append(nil, src.Columns) }
		changes := decodeRows[[]byte](b, topic, src, false, encode)
		changes.keys = Bytes
		changes.values = Bytes
		gathered := repartition(changes, topology.Repartition{Name: topic.Name + "-changes", Partitions: 1}, Bytes,
			false)
		current := currentRows[K, V](gathered, topic.Name, src.Columns)
		spec := topology.Repartition{Name: topic.Name, Like: topic.Name}
		known[topic.Name] = repartition(current, spec, current.keys, false)
	}
	return known[topic.Name]
}

// appendedRows returns the rows of a table without a key.
func appendedRows[K, V any](b *Builder, topic Topic[K, V], src *rows.Source) *port[K, V] {
	return decodeRows[K](b, topic, src, true, func(_ *rows.Change, row *V) V { return *row })
}

// A rowDecoder reads records, and checks that their values fit the program's types.
type rowDecoder[K, V any] struct {
	topic   Topic[K, V]
	columns []string
	read    rows.Reader
	keys    Serde[K]
	values  Serde[V]
	buf     []byte
}

// decode returns the change of a record, or nil, and its time. The row lacks the values that are unchanged.
func (d *rowDecoder[K, V]) decode(partition int32, r *topology.Record, row *V) (_ *rows.Change, ms int64, _ error) {
	c, err := d.read(partition, r)
	if err != nil || c == nil || c.Event.Kind != engine.Upsert && c.Event.Kind != engine.MoveTo {
		return c, r.Timestamp, errors.Join(err, checkTime(r.Timestamp))
	}
	d.buf = rows.AppendObject(d.buf[:0], d.columns, c.Cells)
	err = d.values.Decode(d.buf, row)
	ms = r.Timestamp
	if err == nil && d.topic.Time != nil {
		var key K
		err = d.keys.Decode([]byte(c.Key), &key)
		ms = d.topic.Time(key, *row).UnixMilli()
	}
	return c, ms, errors.Join(err, checkTime(ms))
}

// timeOf is topology.Input.Time.
func (d *rowDecoder[K, V]) timeOf(r *topology.Record) (ms int64) {
	defer func() {
		if recover() != nil { // the task decodes the record again, and reports the panic
			ms = -1
		}
	}()
	_, ms, err := d.decode(0, r, new(V))
	if err != nil {
		return -1
	}
	return ms
}

// decodeRows adds a node that reads a topic, and emits a value without a key for each change.
func decodeRows[NoKey, K, V, Out any](
	b *Builder, topic Topic[K, V], src *rows.Source, appendOnly bool, result func(*rows.Change, *V) Out,
) *port[NoKey, Out] {
	newDecoder := func() *rowDecoder[K, V] {
		read := src.NewReader(appendOnly)
		return &rowDecoder[K, V]{topic: topic, columns: src.Columns, read: read, keys: JSON[K](), values: JSON[V]()}
	}
	input := topology.Input{Topic: topic.Name, Table: !appendOnly}
	if topic.Time != nil {
		decoders := sync.Pool{New: func() any { return newDecoder() }}
		input.Time = func(r *topology.Record) int64 {
			d := decoders.Get().(*rowDecoder[K, V])
			defer decoders.Put(d)
			return d.timeOf(r)
		}
	}
	out := &port[NoKey, Out]{b: b}
	open := func(t *graph.Task) func([]topology.Record) error {
		d := newDecoder()
		o := event.NewOutlet(t.Scope, out.flow(t))
		return func(records []topology.Record) error {
			for i := range records {
				r := &records[i]
				t.Source = r
				var row V
				c, ms, err := d.decode(t.Context.Partition(), r, &row)
				if err != nil {
					if err := o.Flush(); err != nil { // an earlier record may fail first
						return err
					}
					err = t.Fail(r, fmt.Errorf("cannot read the row: %w", err))
				} else if c != nil {
					t.Observe(ms)
					meta := event.Meta{Time: ms, Source: r, NullKey: true}
					err = o.Add(event.Event[NoKey, Out]{Value: result(c, &row), Meta: meta})
				}
				if err != nil {
					return err
				}
			}
			return o.Flush()
		}
	}
	out.node = b.graph().Add(&graph.Node{Step: "From", Source: &graph.Source{Input: input, Open: open}})
	return out
}

// currentRows adds the node that applies all changes of a topic.
func currentRows[K, V any](in *port[[]byte, []byte], topic string, columns []string) *port[K, V] {
	name := topic + "-rows"
	n := in.add(graph.Node{Step: "CurrentRows", Name: name, Stores: plainStores(in.b, name)})
	out := &port[K, V]{b: in.b, node: n, keys: serdeOr[K](in.b, nil), values: serdeOr[V](in.b, nil), rekeyed: true}
	keys := JSON[K]()
	values := JSON[V]()
	in.b.graph().DescribeStore(name, "CurrentRows", shapeOf(keys), shapeOf(values))
	in.read(func(t *graph.Task) event.Flow[[]byte, []byte] {
		o := event.NewOutlet(t.Scope, out.flow(t))
		var cause event.Meta
		emit := func(key string, row []byte, gap error) error {
			if gap != nil { // the row keeps its previous version, until a later change has the value
				return nil
			}
			e := event.Event[K, V]{Meta: event.Meta{Time: cause.Time, Source: cause.Source, Null: row == nil}}
			err := keys.Decode([]byte(key), &e.Key)
			if err == nil && row != nil {
				err = values.Decode(row, &e.Value)
			}
			if err != nil {
				return fail(t, n, cause.Source, err)
			}
			return o.Add(e)
		}
		state := &topology.Strings{Store: t.Context.Store(name), Time: t.Context.Now}
		table, err := rows.Open(state, topic, columns, emit)
		t.Check(err)
		w := &gapWatch{task: t, table: table}
		t.Hooks(n).Tick = w.tick
		t.Hooks(n).Advance = w.advance
		return event.Each(o, func(e *event.Event[[]byte, []byte]) error {
			c, err := rows.ParseChange(e.Value, columns)
			if err != nil {
				return err
			}
			cause = e.Meta
			w.lastArrival = t.Context.Now()
			w.lastWritten = e.Source.Written
			return table.Apply(c)
		})
	})
	return out
}

// A gapWatch reports the rows that lack a value. A backlog may have the value further on, as after a snapshot that has
// repaired the table, so a gap counts only once the table is up to date.
type gapWatch struct {
	task  *graph.Task
	table *rows.Table
	// key and since are the gap that is being watched, and the wall time at which it was first seen.
	key   string
	since int64
	// lastArrival is the wall time at which the last change arrived, and lastWritten the timestamp of its record.
	lastArrival, lastWritten int64
}

func (w *gapWatch) tick(now int64) error {
	key, _, err := w.table.FirstGap()
	if err != nil || key == "" && w.table.Doubt() == nil {
		w.since = 0
		return err
	}
	if key != w.key || w.since == 0 {
		w.key = key
		w.since = now
	}
	timeout := gapTimeout.Milliseconds()
	if now-max(w.since, w.lastArrival) < timeout && min(now, w.lastWritten)-w.since < timeout {
		return nil
	}
	return w.report()
}

func (w *gapWatch) advance(watermark int64) error {
	if watermark != topology.End {
		return nil
	}
	return w.report()
}

func (w *gapWatch) report() error {
	for {
		key, cause, err := w.table.FirstGap()
		if err != nil || key == "" {
			return errors.Join(err, w.table.Doubt())
		}
		w.task.Context.Unprovoked()
		if err := w.task.Fail(nil, errors.New(cause)); err != nil {
			return err
		}
		if err := w.table.CloseGap(key); err != nil {
			return err
		}
	}
}

// globalRows returns the global table of a topic of formats.Rows. One goroutine loads all partitions, so the changes need
// no repartition topic.
func globalRows[K, V any](b *Builder, topic Topic[K, V], src *rows.Source) GlobalTable[K, V] {
	open := func(s topology.Store) (topology.Loader, error) {
		state := &topology.Strings{Store: s}
		table, err := rows.Open(state, topic.Name, src.Columns, func(key string, row []byte, gap error) error {
			if entry := rows.GlobalEntry(row, gap); entry != "" {
				return state.Put(rows.GlobalSection+key, entry)
			}
			return state.Delete(rows.GlobalSection + key)
		})
		read := src.NewReader(false)
		return func(partition int32, r *topology.Record) (bool, error) {
			// A value that does not fit fails only the lookups of its row. Without a key, any row may be outdated.
			c, err := read(partition, r)
			if c == nil {
				return true, err
			}
			inherits := c.Event.Kind == engine.MoveTo && slices.Contains(c.Cells, rows.Unchanged)
			if err := table.Apply(c); err != nil || !inherits || table.Doubt() == nil {
				return true, err
			}
			return true, state.Put(rows.GlobalSection+c.Key, rows.Fault(table.Doubt()))
		}, err
	}
	topic.Key = sectionKeys[K]{JSON[K]()}
	topic.Value = globalValues[V]{JSON[V]()}
	// The store has the JSON of the fields. Under another name, it is loaded again after their types have changed.
	name := fmt.Sprintf("%s-rows-%08x", topic.Name, src.Checksum)
	// The application's offsets say nothing about this instance's copy.
	b.graph().AddCheck("", func(ctx context.Context, client *kgo.Client, _ string) error {
		return src.Check(ctx, client, "")
	})
	b.graph().AddWatch(src.Watch)
	b.graph().AddGlobal(topology.Global{Topic: topic.Name, Store: name, Open: open})
	return GlobalTable[K, V]{b: b, topic: topic, store: name, section: rows.GlobalSection}
}

// sectionKeys is the serde for the keys in rows.GlobalSection.
type sectionKeys[K any] struct{ json Serde[K] }

func (s sectionKeys[K]) Append(dst []byte, key K) ([]byte, error) {
	return s.json.Append(append(dst, rows.GlobalSection...), key)
}

func (s sectionKeys[K]) Decode(data []byte, key *K) error {
	return s.json.Decode(data[len(rows.GlobalSection):], key)
}

// globalValues is the serde for the values in rows.GlobalSection.
type globalValues[V any] struct{ Serde[V] }

func (s globalValues[V]) Decode(data []byte, row *V) error {
	if err := rows.CheckGlobalEntry(data); err != nil {
		return err
	}
	return s.Serde.Decode(data, row)
}
