package streams

import (
	"errors"
	"fmt"
	"time"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/event"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams/internal/graph"
)

// State gives access to the committed contents of an instance's stores. It comes from [App.State] or
// from a test driver, and is passed to the Get, Scan and Fetch methods of tables and stores.
type State graph.State

func (s *State) stores() graph.Stores { return (*graph.State)(s).Stores() }

// A NotLocalError is returned for a key whose partition this instance cannot read now. Pass the request
// on to Address, or retry it if that is empty.
type NotLocalError struct {
	Store     string
	Partition int32
	// Address is the [Config.Address] of the instance that runs the partition's task.
	Address string
}

func (e *NotLocalError) Error() string {
	if e.Address == "" {
		return fmt.Sprintf("partition %d of store %q is not on this instance", e.Partition, e.Store)
	}
	return fmt.Sprintf("partition %d of store %q is on the instance at %s", e.Partition, e.Store, e.Address)
}

// reading is how to read one store.
type reading[K, V any] struct {
	store             string
	keys              Serde[K]
	values            Serde[V]
	global, versioned bool
	section           string // see GlobalTable.section
	rawKeys           bool   // the keys have the bytes of their topic
}

var errNoStore = errors.New("the table has no store: read the result of its Materialize method")

// at calls f with the partition of a key, and the key's bytes.
func (r reading[K, V]) at(s *State, key K, f func(topology.Reader, []byte) error) error {
	if r.store == "" {
		return errNoStore
	}
	keys := formatOf(r.keys)
	raw, err := keys.Bytes(new([]byte), nil, key)
	if err != nil {
		return err
	}
	partition := int32(-1)
	if !r.global {
		_, count, err := s.stores().Partitions(r.store)
		if err != nil {
			return err
		}
		partition = topology.PartitionOf(raw[:len(raw)-graph.WindowBytes(r.keys)], count)
	}
	return s.stores().Read(r.store, partition, func(store topology.Reader) error { return f(store, raw) })
}

func (r reading[K, V]) get(s *State, key K) (value V, found bool, err error) {
	err = r.at(s, key, func(store topology.Reader, raw []byte) error {
		values := formatOf(r.values)
		if r.versioned {
			row, err := event.ReadVersion(store, &values, raw, engine.End)
			value = row.Value
			found = row.OK
			return err
		}
		data, _, ok, err := store.Get(raw)
		found = ok
		if ok {
			value, err = values.Parse(data)
		} else if err == nil && r.rawKeys {
			err = checkStoredKeys(store, r.store, r.keys)
		}
		return err
	})
	return value, found && err == nil, err
}

func (r reading[K, V]) scan(s *State, f func(K, V) bool) (err error) {
	if r.store == "" {
		return errNoStore
	}
	partition := int32(-1)
	end := int32(0)
	if !r.global {
		if end, _, err = s.stores().Partitions(r.store); err != nil {
			return err
		}
		partition = 0
	}
	keys := formatOf(r.keys)
	values := formatOf(r.values)
	more := true
	visit := func(rawKey, rawValue []byte, _ int64) (bool, error) {
		key, err := keys.Parse(rawKey)
		if err != nil {
			return false, err
		}
		value, err := values.Parse(rawValue)
		more = err == nil && f(key, value)
		return more, err
	}
	for ; more && partition < end; partition++ {
		err := s.stores().Read(r.store, partition, func(store topology.Reader) error {
			if r.versioned {
				return event.ScanVersions(store, visit)
			}
			return store.Scan([]byte(r.section), nil, visit) // no other section follows
		})
		if _, elsewhere := errors.AsType[*NotLocalError](err); err != nil && !elsewhere {
			return err
		}
	}
	return nil
}

func (t Table[K, V]) reading() reading[K, V] {
	r := reading[K, V]{store: t.store, keys: t.port.keys, values: t.port.values, versioned: t.versioned}
	r.rawKeys = t.port.origin.onlyTopics
	return r
}

// Get returns the row of a key. It reads the partition that Kafka's default partitioner chooses in the
// table's input topic, and returns a [*NotLocalError] if another instance has that.
func (t Table[K, V]) Get(s *State, key K) (value V, found bool, err error) {
	return t.reading().get(s, key)
}

// Scan calls f for the rows in this instance's partitions, in no particular order, until f returns false.
func (t Table[K, V]) Scan(s *State, f func(K, V) bool) error { return t.reading().scan(s, f) }

func (g GlobalTable[K, V]) reading() reading[K, V] {
	r := reading[K, V]{store: g.store, keys: g.topic.Key, values: g.topic.Value, global: true, section: g.section}
	r.rawKeys = g.origin.onlyTopics
	return r
}

// Get returns the row of a key.
func (g GlobalTable[K, V]) Get(s *State, key K) (value V, found bool, err error) {
	return g.reading().get(s, key)
}

// Scan calls f for all rows, until f returns false.
func (g GlobalTable[K, V]) Scan(s *State, f func(K, V) bool) error { return g.reading().scan(s, f) }

func (s Store[K, V]) reading() reading[K, V] {
	return reading[K, V]{store: s.d.name, keys: s.keys, values: s.values}
}

// Get is like [Table.Get]. It finds a key only if the processor's input is partitioned by it. If the
// store has several input topics, Get uses the highest of their partition counts.
func (s Store[K, V]) Get(state *State, key K) (value V, found bool, err error) {
	return s.reading().get(state, key)
}

// Scan is like [Table.Scan].
func (s Store[K, V]) Scan(state *State, f func(K, V) bool) error { return s.reading().scan(state, f) }

// Fetch returns the windows of a key that start in [from, to], in order, with their current values. They
// include the open windows, even after Final, and those that are retained. It finds the partition as
// [Table.Get] does.
func (t WindowedTable[K, V]) Fetch(s *State, key K, from, to time.Time) (windows []Record[Windowed[K], V], err error) {
	values := formatOf(t.port.values)
	err = reading[K, V]{store: t.store.name, keys: t.store.keys}.at(
		s,
		key,
		func(store topology.Reader, raw []byte) error {
			return t.store.windows.Fetch(
				store,
				raw,
				max(from.UnixMilli(), 0),
				to.UnixMilli(),
				func(start, end, at int64, data []byte) error {
					value, err := values.Parse(data)
					windows = append(windows, Record[Windowed[K], V]{
						Key:   windowed(key, start, end),
						Value: value,
						Time:  timeOf(at),
					})
					return err
				},
			)
		},
	)
	if err != nil {
		return nil, err
	}
	return windows, nil
}
