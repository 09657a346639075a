package streams_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/engine/driver"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/streamstest"
)

func mentions(t *testing.T, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(fmt.Sprint(err), part) {
			t.Errorf("the error does not contain %q: %v", part, err)
		}
	}
}

func TestJoinsOfDifferentKeySerdes(t *testing.T) {
	const keys = "abcdefgh"
	quoted := streams.NewTopic("r", streams.JSON[string](), streams.String)
	b := streams.NewBuilder()
	l := left(b)
	r := streams.From(b, quoted)
	streams.Join(l, r, "j", streams.Within(size, 0), pair).To(text("o"))
	streams.Cogroup(l.GroupByKey(), concat).
		And(streams.Cogroup(r.GroupByKey(), concat)).
		Aggregate("c").
		Stream().
		To(text("c"))
	d := streamstest.New(t, b, streamstest.Partitions(5))
	joined := map[string]string{}
	cogrouped := map[string]string{}
	for _, key := range chars(keys) {
		streamstest.Write(d, text("l"), key, "1")
		streamstest.Write(d, quoted, key, "2")
		joined[key] = "1+2"
		cogrouped[key] = "12"
	}
	equal(t, "join", streamstest.ReadTable(d, text("o")), joined)
	equal(t, "cogroup", streamstest.ReadTable(d, text("c")), cogrouped)

	b = streams.NewBuilder()
	rows := streams.TableOf(b, quoted)
	streams.JoinTable(left(b), rows, pair)
	streams.JoinTables(tableOf(b, "t"), rows, pair)
	_, err := b.Describe()
	mentions(t, err, "JoinTable: the inputs have different key serdes",
		"JoinTables: the inputs have different key serdes")
}

func TestWindowedKeysAreFoundInTheirPartitions(t *testing.T) {
	windows := streams.NewTopic("w", streams.WindowedKeys(streams.String, size), streams.String)
	window := func(key, _ string) (streams.Windowed[string], bool) {
		return streams.Windowed[string]{Key: key, Start: at(10), End: at(20)}, true
	}
	b := streams.NewBuilder()
	rows := streams.TableOf(b, windows)
	streams.JoinForeignKey(tableOf(b, "l"), rows, "f", window, pair).Stream().To(text("o"))
	d := streamstest.New(t, b, streamstest.Partitions(5))
	for _, key := range chars("abcdefgh") {
		w, _ := window(key, "")
		streamstest.Write(d, windows, w, "2")
		streamstest.Write(d, text("l"), key, "1")
		equal(t, "row", fmt.Sprint(rows.Get(d.State(), w)), fmt.Sprint("2", true, nil))
		equal(t, "result", streamstest.ReadTable(d, text("o")), map[string]string{key: "1+2"})
	}
}

// unevenProgram has a store of each kind in one sub-topology with the topics l, r and v. It returns
// a check that each store has the value "v" for a key.
func unevenProgram(b builder) func(s *streams.State, key string) error {
	in := left(b)
	in.Merge(right(b)).To(text("o"))
	rows := in.ToTable("rows")
	versions := versioned(b, "v")
	versions.Stream().Merge(right(b))
	first := func(acc, _ string) string { return acc }
	shared := streams.NewStore("shared", streams.String, streams.String)
	put := func(store streams.Store[string, string]) func(*streams.Context[string, string]) func(record) error {
		return func(c *streams.Context[string, string]) func(record) error {
			s := store.Open(c)
			return func(r record) error { return s.Put(r.Key, r.Value) }
		}
	}
	streams.Process(in, "p1", put(shared), shared)
	streams.Process(in, "p2", put(shared), shared)
	repartitioned := right(b).Repartition("narrow", 3)
	repartitioned.Merge(in)
	fetch := func(w streams.WindowedTable[string, string]) func(*streams.State, string) (string, bool, error) {
		return func(s *streams.State, key string) (string, bool, error) {
			windows, err := w.Fetch(s, key, at(0), at(100))
			return strings.Join(values(windows), ","), len(windows) > 0, err
		}
	}
	reads := map[string]func(*streams.State, string) (string, bool, error){
		"table":     rows.Get,
		"versioned": versions.Get,
		"aggregate": in.GroupByKey().Reduce("reduced", first).Get,
		"foreign key": streams.JoinForeignKey(rows, right(b).ToTable("right"), "j",
			func(k, _ string) (string, bool) { return k, true }, first).Get,
		"repartitioned": repartitioned.ToTable("three").Get,
		"shared store":  shared.Get,
		"windows":       fetch(in.GroupByKey().Window(streams.Tumbling(size, 0)).Reduce("windows", first)),
		"sessions":      fetch(in.GroupByKey().Sessions(streams.Session(gap, 0)).Reduce("sessions", first)),
	}
	return func(s *streams.State, key string) error {
		var errs []error
		for name, read := range reads {
			if v, found, err := read(s, key); v != "v" || !found || err != nil {
				errs = append(errs, err, fmt.Errorf("%s: key %s has %q, found %t", name, key, v, found))
			}
		}
		return errors.Join(errs...)
	}
}

func TestReadsUseThePartitionCountOfTheStoresInput(t *testing.T) {
	b := streams.NewBuilder()
	check := unevenProgram(b)
	d := streamstest.New(t, b, streamstest.Partitions(2), streamstest.Partitions(5, "r"))
	for _, key := range chars("abcdefgh") {
		for _, topic := range []string{"l", "r", "v"} {
			streamstest.WriteAt(d, text(topic), key, "v", at(10))
		}
		must(t, check(d.State(), key))
	}
}

func TestTheInputsOfAProcessorsStoreMustBeCopartitioned(t *testing.T) {
	store := streams.NewStore("s", streams.String, streams.String)
	open := func(*streams.Context[string, string]) func(record) error { return func(record) error { return nil } }
	for name, program := range map[string]func(builder){
		"merged": func(b builder) { streams.Process(left(b).Merge(right(b)), "p", open, store) },
		"shared": func(b builder) {
			streams.Process(left(b), "p", open, store)
			streams.Process(right(b), "q", open, store)
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := streams.NewBuilder()
			program(b)
			defer func() { mentions(t, fmt.Errorf("%v", recover()), "are not co-partitioned") }()
			streamstest.New(nil, b, streamstest.Partitions(2), streamstest.Partitions(5, "r"))
		})
	}
}

// A task without a partition of a store's input can still write to the store.
func TestScanReadsAllTasks(t *testing.T) {
	b := streams.NewBuilder()
	store := streams.NewStore("s", streams.String, streams.String)
	left(b).Merge(right(b))
	streams.Process(left(b), "p", func(c *streams.Context[string, string]) func(record) error {
		must(t, store.Open(c).Put("k", "v"))
		return func(record) error { return nil }
	}, store)
	d := streamstest.New(t, b, streamstest.Partitions(2), streamstest.Partitions(5, "r"))
	rows := 0
	streamstest.Write(d, text("l"), "a", "v")
	must(t, store.Scan(d.State(), func(_, _ string) bool {
		rows++
		return true
	}))
	equal(t, "rows", rows, 5)
}

func TestAPanicStopsTheProgramWithAnError(t *testing.T) {
	for want, program := range map[string]func(builder){
		"topic l, partition 0, offset 0: panic: step": func(b builder) {
			left(b).Peek(func(_, _ string) { panic("step") })
		},
		"partition 0: panic: commit": func(b builder) {
			tableOf(b, "l").Coalesce().Stream().Peek(func(_, _ string) { panic("commit") })
		},
		"panic: time": func(b builder) {
			streams.From(b, text("l").WithTime(func(_, _ string) time.Time { panic("time") })).Merge(right(b))
		},
	} {
		b := streams.NewBuilder()
		b.OnError(streams.Skip())
		program(b)
		mentions(t, streamstest.TryWrite(streamstest.New(t, b), text("l"), record{}, record{}), want, "state_test.go")
	}
}

type writeOnly struct{ n int }

func (w writeOnly) MarshalJSON() ([]byte, error) { return json.Marshal(w.n) }

func aggregateOf[A any](b builder, name string) {
	streams.Aggregate(left(b).GroupByKey(), name, func(acc A, _ string) A { return acc })
}

func TestTypesThatARestoreWouldLoseAreRejected(t *testing.T) {
	b := streams.NewBuilder()
	aggregateOf[map[time.Time]map[int]any](b, "valid")
	_, err := b.Describe()
	must(t, err)
	aggregateOf[writeOnly](b, "a")
	aggregateOf[struct{ Err error }](b, "b")
	aggregateOf[map[bool]int](b, "c")
	streams.Process(left(b), "p", func(*streams.Context[string, string]) func(record) error { return nil },
		streams.NewStore("s", streams.String, streams.JSON[writeOnly]()))
	_, err = b.Describe()
	mentions(t, err, "writeOnly, because it would lose the unexported field n",
		"a value of type error", "a map key of type bool", `store "s" cannot hold`)
}

type dropsDst struct{ streams.Serde[string] }

func (dropsDst) Append(_ []byte, v string) ([]byte, error) { return []byte(v), nil }

func TestASerdeThatDoesNotAppendCorruptsNoStore(t *testing.T) {
	b := streams.NewBuilder()
	streams.TableOf(b, streams.Topic[string, string]{Name: "l", Key: streams.String, Value: dropsDst{streams.String}})
	mentions(t, streamstest.TryWrite(streamstest.New(t, b), text("l"), record{Value: "more than eight bytes"}),
		"must start with dst")
}

func TestARetainedSessionHidesNoOpenOne(t *testing.T) {
	b := streams.NewBuilder()
	counts := left(b).GroupByKey().Sessions(streams.Session(gap, 0).Retain(time.Hour)).Count("s")
	d := streamstest.New(t, b)
	for _, t := range []int64{10, 20, 16, 12, 8, 4} {
		streamstest.WriteAt(d, text("l"), "a", "v", at(t))
	}
	sessions, err := counts.Fetch(d.State(), "a", at(4), at(4))
	must(t, err)
	equal(t, "the session from 4 to 20", values(sessions), []int64{5})
}

func TestLateAndDeletedKeysLeaveNoState(t *testing.T) {
	b := streams.NewBuilder()
	streams.Join(left(b), right(b), "j", streams.Within(size, 0), pair)
	versioned(b, "v")
	d := newRawDriver(t, b, driver.Config{})
	for i := range int64(100) {
		key := fmt.Append(nil, i)
		value := []byte("v")
		now := (i + 5) * 30_000
		must(t, errors.Join(
			d.Write("l", topology.Record{Key: key, Value: value, Time: now}),
			d.Write("l", topology.Record{Key: key, Value: value, Time: 1}),
			d.Write("v", topology.Record{Key: key, Value: value, Time: now}),
			d.Write("v", topology.Record{Key: key, Time: now + 1}),
			d.Commit()))
	}
	for _, store := range []string{"j-this-join-store", "v"} {
		entries := 0
		must(t, d.Store(store, 0).Scan(nil, nil, func(_, _ []byte, _ int64) (bool, error) {
			entries++
			return true, nil
		}))
		if entries > 12 {
			t.Errorf("store %s has %d entries", store, entries)
		}
	}
}

func TestPartitionsOfAnUnknownTopic(t *testing.T) {
	b := streams.NewBuilder()
	left(b)
	defer func() { mentions(t, fmt.Errorf("%v", recover()), `"typo" is no input or output topic`) }()
	streamstest.New(nil, b, streamstest.Partitions(2, "typo"))
}
