// Package streamstest runs a program of package streams in memory: with no broker, no disk, and a wall
// clock that moves only on request. Tasks, stores and changelogs are those of a real run.
//
//	d := streamstest.New(t, b)
//	streamstest.Write(d, lines, "", "to be or not to be")
//	got := streamstest.ReadTable(d, counts) // map[be:2 not:1 or:1 to:2]
//
// Each write is processed and committed completely, through all repartition topics, before it returns.
// That includes the calls of [streams.Call], whose pauses take real time.
// The application ID is "app". A [Driver] is not safe for concurrent use.
//
// Records have the bytes of a real topic. Those of formats.Rows are Debezium's change events, and the keys of
// formats.Auto have a schema, as Connect writes them. For a topic with other bytes, write with a Topic of the same name
// and other serdes.
//
// If the program's serdes need a schema registry, [ottla.dev/ottla/ottlatest/registrytest.NewInMemory] starts one.
//
// To run the main tests of this package:
//
//	go test ./examples/turnover ./streams
package streamstest

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"ottla.dev/ottla/internal/engine/driver"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/internal/graph"
	"ottla.dev/ottla/streams/internal/rows"
)

// An Option configures a Driver.
type Option func(*settings)

type settings struct {
	driver     driver.Config
	watermarks bool
	accepted   []string
}

// Partitions sets the partition count of the named topics, or without names that of all others. The
// default is 1, which hides mistakes in partitioning.
func Partitions(count int, topics ...string) Option {
	return func(s *settings) {
		if len(topics) == 0 {
			s.driver.DefaultPartitions = int32(count)
		}
		for _, topic := range topics {
			s.driver.Partitions[topic] = int32(count)
		}
	}
}

// StartAt sets the initial wall time. The default is the start of the year 2000 in UTC.
// Watermarks then do not pass the wall time, as on a cluster.
func StartAt(now time.Time) Option {
	return func(s *settings) {
		s.driver.Now = now.UnixMilli()
		s.driver.TrustFuture = false
	}
}

// Watermarks sets [streams.Config.Watermarks], and [streams.Config.Idle] to idle.
func Watermarks(idle time.Duration) Option {
	return func(s *settings) {
		s.watermarks = true
		s.driver.Idle = idle.Milliseconds()
	}
}

// Idle sets [streams.Config.Idle] without [streams.Config.Watermarks].
func Idle(idle time.Duration) Option {
	return func(s *settings) { s.driver.Idle = idle.Milliseconds() }
}

// AcceptChanges sets [streams.Config.AcceptChanges].
func AcceptChanges(entries ...string) Option { return func(s *settings) { s.accepted = entries } }

// Range sets [streams.Config.From] and [streams.Config.Until]. A zero time means no bound. The run ends
// only with [Driver.End].
func Range(from, until time.Time) Option {
	return func(s *settings) {
		s.driver.From = max(from.UnixMilli(), 0)
		s.driver.Until = max(until.UnixMilli(), 0)
	}
}

// A Driver runs a program.
type Driver struct {
	tb     testing.TB
	driver *driver.Driver
	// namesTopics is set if the program can write any topic, so that a topic which it has not written is no mistake.
	namesTopics bool
}

// New starts a program, and stops it when the test ends. Errors of the program fail the test, here and in
// the other functions. If tb is nil, as in an example, they cause a panic.
func New(tb testing.TB, b *streams.Builder, opts ...Option) *Driver {
	d := &Driver{tb: tb}
	d.helper()()
	s := settings{driver: driver.Config{
		Partitions:        map[string]int32{},
		DefaultPartitions: 1,
		Now:               time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC).UnixMilli(),
		TrustFuture:       true, // the default wall time is unrelated to the times of the test's records
	}}
	for _, opt := range opts {
		opt(&s)
	}
	fewest := s.driver.DefaultPartitions
	for _, count := range s.driver.Partitions {
		fewest = min(fewest, count)
	}
	if fewest < 1 {
		d.check(fmt.Errorf("invalid partition count %d: it must be positive", fewest))
	}
	t, err := (*graph.Builder)(b).Topology(graph.Options{
		Watermarks: s.watermarks || s.driver.Idle > 0, IdleOnly: s.driver.Idle > 0 && !s.watermarks,
		Bounded: s.driver.From > 0 || s.driver.Until > 0, From: s.driver.From, Calls: new(sync.WaitGroup),
		AcceptChanges: s.accepted,
	})
	d.check(err)
	d.namesTopics = (*graph.Builder)(b).NamesTopics()
	awaitCalls(&s.driver)
	d.driver, err = driver.New(t, s.driver)
	d.check(err)
	if tb != nil {
		tb.Cleanup(d.driver.Close)
		for _, w := range (*graph.Builder)(b).Warnings() {
			tb.Logf("%s: warning: %s", w.At, w.Text)
		}
	}
	for topic := range s.driver.Partitions {
		layout := d.driver.Layout()
		if i := layout.Index(topic); i < 0 && !d.namesTopics || i >= 0 && layout.Topics[i].Role != topology.UserRole {
			d.check(fmt.Errorf("invalid option Partitions: %q is no input or output topic of the program", topic))
		}
	}
	return d
}

// helper returns the function that marks its caller as a test helper.
func (d *Driver) helper() func() {
	if d.tb == nil {
		return func() {}
	}
	return d.tb.Helper
}

func (d *Driver) check(err error) {
	d.helper()()
	if err != nil && d.tb == nil {
		panic(err)
	}
	if err != nil {
		d.tb.Fatal(err)
	}
}

// Now returns the wall time.
func (d *Driver) Now() time.Time { return time.UnixMilli(d.driver.Now()).UTC() }

// Advance moves the wall clock forward. That changes the timestamps of later writes, and can fire
// wall-clock callbacks and make partitions idle. It does not move the stream time otherwise.
func (d *Driver) Advance(by time.Duration) {
	d.helper()()
	if by < 0 {
		d.check(fmt.Errorf("the wall clock cannot move back by %v", -by))
	}
	d.check(d.driver.AdvanceWallClock(by.Milliseconds()))
}

// End ends the input as in a bounded run: all windows close, and all timers fire.
func (d *Driver) End() {
	d.helper()()
	d.check(d.driver.End())
}

// Restart simulates a crash and a start on another instance: what is not in a store is lost, and the stores
// are rebuilt from their changelogs.
func (d *Driver) Restart() {
	d.helper()()
	d.check(d.driver.Restart())
}

// Late returns the number of late records, as [streams.Status] counts them.
func (d *Driver) Late() int64 { return d.driver.Counts().Late }

// Bad returns the number of skipped records, as [streams.Status] counts them.
func (d *Driver) Bad() int64 { return d.driver.Counts().Bad }

// Ignored returns the number of dropped tombstones, as [streams.Status] counts them.
func (d *Driver) Ignored() int64 { return d.driver.Counts().Ignored }

// State returns the state of all partitions.
func (d *Driver) State() *streams.State { return (*streams.State)(graph.NewState(stores{d.driver})) }

type stores struct{ driver *driver.Driver }

func (s stores) Partitions(store string) (all, keyed int32, err error) {
	layout := s.driver.Layout()
	sub, index, ok := layout.FindStore(store)
	if !ok {
		return 0, 0, fmt.Errorf("the program has no store %q", store)
	}
	return layout.Subs[sub].Tasks, layout.KeyPartitions(sub, index), nil
}

func (s stores) Read(store string, partition int32, f func(topology.Reader) error) error {
	reader := s.driver.Store(store, partition)
	if reader == nil {
		return fmt.Errorf("store %q is not open", store)
	}
	return f(reader)
}

// Write writes a record whose timestamp is the wall time.
func Write[K, V any](d *Driver, topic streams.Topic[K, V], key K, value V) {
	d.helper()()
	WriteRecords(d, topic, streams.Record[K, V]{Key: key, Value: value})
}

// WriteAt writes a record with a timestamp.
func WriteAt[K, V any](d *Driver, topic streams.Topic[K, V], key K, value V, at time.Time) {
	d.helper()()
	WriteRecords(d, topic, streams.Record[K, V]{Key: key, Value: value, Time: at})
}

// WriteRecords writes records, and commits once after all of them. A zero Time means the wall time. Records
// with null keys go to partition 0. To write invalid data, use a Topic of the same name with other serdes.
func WriteRecords[K, V any](d *Driver, topic streams.Topic[K, V], records ...streams.Record[K, V]) {
	d.helper()()
	d.check(TryWrite(d, topic, records...))
}

// TryWrite is like [WriteRecords], but returns the error that stops the program. The driver is of no
// further use after such an error.
func TryWrite[K, V any](d *Driver, topic streams.Topic[K, V], records ...streams.Record[K, V]) (err error) {
	topic = streams.NewTopic(topic.Name, topic.Key, topic.Value) // a serde may need the name for its subject
	for _, r := range records {
		raw := topology.Record{Time: d.driver.Now()}
		if !r.Time.IsZero() {
			raw.Time = r.Time.UnixMilli()
		}
		for _, h := range r.Headers {
			raw.Headers = append(raw.Headers, topology.Header(h))
		}
		if !r.NullKey {
			raw.Key, err = producedKey(topic, r.Key)
		}
		if err == nil && !r.Tombstone {
			raw.Value, err = topic.Value.Append([]byte{}, r.Value)
		}
		if err == nil {
			err = d.write(topic.Name, raw, graph.WindowBytes(topic.Key))
		}
		if err != nil {
			return err
		}
	}
	return d.driver.Commit()
}

// producedKey returns a key as the topic's producers write it, which for formats.Auto is not as the serde writes it.
func producedKey[K, V any](topic streams.Topic[K, V], key K) ([]byte, error) {
	if serde, ok := topic.Key.(interface {
		Produced(topic string, key K) ([]byte, error)
	}); ok {
		return serde.Produced(topic.Name, key)
	}
	return topic.Key.Append([]byte{}, key)
}

// Truncate writes the events with which change capture empties a table, to a topic of formats.Rows.
func Truncate[K, V any](d *Driver, topic streams.Topic[K, V]) {
	d.helper()()
	src := rows.SourceOf(topic.Value)
	i := d.driver.Layout().Index(topic.Name)
	if src == nil || i < 0 {
		d.check(fmt.Errorf("the program does not read topic %q with formats.Rows", topic.Name))
		return
	}
	r := src.Truncation
	r.Time = d.driver.Now()
	for partition := range d.driver.Layout().Topics[i].Partitions {
		d.check(d.driver.WriteTo(topic.Name, partition, r))
	}
	d.check(d.driver.Commit())
}

// write leaves the last bytes of the key out of the choice of the partition, as a step does for a window.
func (d *Driver) write(topic string, r topology.Record, unhashed int) error {
	layout := d.driver.Layout()
	if i := layout.Index(topic); i >= 0 && r.Key != nil {
		return d.driver.WriteTo(topic, topology.PartitionOf(r.Key[:len(r.Key)-unhashed], layout.Topics[i].Partitions),
			r)
	}
	return d.driver.Write(topic, r)
}

// Read returns the records that the program has written to a topic since the topic was last read, in
// the order in which they were written. Their times are their timestamps, in UTC.
func Read[K, V any](d *Driver, topic streams.Topic[K, V]) (records []streams.Record[K, V]) {
	d.helper()()
	if d.driver.Layout().Index(topic.Name) < 0 && !d.namesTopics {
		d.check(fmt.Errorf("the program does not use topic %q", topic.Name))
	}
	topic = streams.NewTopic(topic.Name, topic.Key, topic.Value) // a serde may need the name for its subject
	for _, raw := range d.driver.Read(topic.Name) {
		r := streams.Record[K, V]{
			NullKey:   raw.Key == nil,
			Tombstone: raw.Value == nil,
			Time:      time.UnixMilli(raw.Time).UTC(),
		}
		for _, h := range raw.Headers {
			r.Headers = append(r.Headers, streams.Header(h))
		}
		if !r.NullKey {
			d.check(topic.Key.Decode(raw.Key, &r.Key))
		}
		if !r.Tombstone {
			d.check(topic.Value.Decode(raw.Value, &r.Value))
		}
		records = append(records, r)
	}
	return records
}

// ReadTable is like [Read], but returns the last value of each key among those records. It leaves out the
// keys whose last record is a tombstone, and null keys.
func ReadTable[K comparable, V any](d *Driver, topic streams.Topic[K, V]) map[K]V {
	d.helper()()
	table := map[K]V{}
	for _, r := range Read(d, topic) {
		switch {
		case r.NullKey:
		case r.Tombstone:
			delete(table, r.Key)
		default:
			table[r.Key] = r.Value
		}
	}
	return table
}
