package streams_test

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/engine/driver"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/internal/graph"
	"ottla.dev/ottla/streams/streamstest"
)

func equal[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s:\n got %v\nwant %v", what, got, want)
	}
}

func at(ms int64) time.Time { return time.UnixMilli(ms).UTC() }

func values[K, V any](records []streams.Record[K, V]) (values []V) {
	for _, r := range records {
		values = append(values, r.Value)
	}
	return values
}

func nextLine() string {
	_, _, line, _ := runtime.Caller(1)
	return fmt.Sprintf("streams_test.go:%d: ", line+1)
}

func TestBuildErrorsNameTheirLines(t *testing.T) {
	type private struct{ sum int }
	b := streams.NewBuilder()
	want := []string(nil)
	s := left(b)
	s.GroupByKey().Count("twice")
	want = append(want, nextLine()+`duplicate store name "twice"`)
	s.GroupByKey().Reduce("twice", concat)
	want = append(want, nextLine()+`invalid store name "a b"`)
	s.ToTable("a b")
	want = append(want, nextLine()+"Filter: the function is nil")
	s.Filter(nil)
	want = append(want, nextLine()+"invalid window size 0s")
	s.GroupByKey().Window(streams.Windows{}).Count("zero")
	want = append(want, nextLine()+"invalid window advance 2s")
	s.GroupByKey().Window(streams.Hopping(time.Second, 2*time.Second, 0)).Count("gaps")
	want = append(want, nextLine()+"invalid grace period -1ms")
	streams.Join(s, s, "j", streams.Within(0, -ms), pair)
	want = append(want, nextLine()+"JoinTable: an earlier step has computed the keys")
	streams.JoinTable(streams.SelectKey(s, letter), tableOf(b, "r"), pair)
	const lossy = "the default JSON serde cannot store streams_test.private, " +
		"because it would lose the unexported field sum"
	want = append(want, nextLine()+lossy)
	streams.Aggregate(s.GroupByKey(), "private", func(p private, _ string) private { return private{p.sum + 1} })
	want = append(want, nextLine()+"UseSerde: call it once")
	streams.UseSerde(b, streams.JSON[private]())
	want = append(want, nextLine()+"Merge: the inputs belong to different builders")
	s.Merge(left(streams.NewBuilder()))
	want = append(want, nextLine()+`topic "o" has a nil serde`)
	s.To(streams.Topic[string, string]{Name: "o"})
	b.OnError(streams.DeadLetters("bad"))
	want = append(want, nextLine()+`the dead letter topic "bad" is also an input`)
	streams.From(b, text("bad"))

	err := streams.Run(t.Context(), b, streams.Config{ID: "app"})
	lines := strings.Split(fmt.Sprint(err), "\n")
	for i := range max(len(lines), len(want)) {
		if i >= min(len(lines), len(want)) || !strings.Contains(lines[i], want[i]) {
			t.Fatalf("error %d differs:\n%v\nwant\n%s", i, err, strings.Join(want, "\n"))
		}
	}
}

func TestErrorPolicies(t *testing.T) {
	failure := errors.New("negative")
	in := streams.NewTopic("l", streams.String, streams.JSON[float64]())
	out := streams.NewTopic("o", streams.String, streams.JSON[float64]())
	start := func(p streams.ErrorPolicy) *streamstest.Driver {
		b := streams.NewBuilder()
		b.OnError(p)
		streams.TryMapValues(streams.From(b, in), func(v float64) (float64, error) {
			if v < 0 {
				return 0, failure
			}
			return 1 / v, nil
		}).To(out)
		return streamstest.New(t, b)
	}
	header := []streams.Header{{Key: "h", Value: []byte("1")}}
	input := []record{
		{Value: "2"},
		{Value: "-1", Headers: header},
		{Value: "x"},
		{Value: "0"},
		{Value: "1", Time: at(-5)},
		{Value: "4"},
	}

	err := streamstest.TryWrite(start(streams.Stop()), text("l"), input...)
	e, ok := errors.AsType[*streams.RecordError](err)
	if !ok || e.Topic != "l" || e.Offset != 1 || !errors.Is(err, failure) ||
		!strings.Contains(err.Error(), "streams_test.go:") {
		t.Errorf("Stop: %v, want the error of offset 1 with its step", err)
	}
	for _, p := range []streams.ErrorPolicy{streams.Skip(), streams.DeadLetters("dead")} {
		d := start(p)
		streamstest.WriteRecords(d, text("l"), input...)
		equal(t, "output", values(streamstest.Read(d, out)), []float64{0.5, 0.25})
		equal(t, "bad records", d.Bad(), 4)
		if p != streams.Skip() {
			letters := streamstest.Read(d, text("dead"))
			equal(t, "dead letters", slices.Sorted(slices.Values(values(letters))), []string{"-1", "0", "1", "x"})
			equal(t, "own header", letters[0].Headers[0], header[0])
		}
	}
}

func TestAnInvalidGlobalRowFailsOnlyItsRecords(t *testing.T) {
	b := streams.NewBuilder()
	b.OnError(streams.Skip())
	streams.JoinGlobal(left(b), streams.GlobalTableOf(b, numbers("r")), letter, func(_ string, n int64) int64 {
		return n
	}).To(numbers("o"))
	d := streamstest.New(t, b)
	streamstest.Write(d, text("r"), "a", "no number")
	streamstest.Write(d, numbers("r"), "b", 7)
	streamstest.WriteRecords(d, text("l"), record{Value: "a"}, record{Value: "b"})
	equal(t, "output", values(streamstest.Read(d, numbers("o"))), []int64{7})
	equal(t, "bad records", d.Bad(), 1)
}

func TestUntouchedBytesAndHeadersAreForwarded(t *testing.T) {
	const raw = `{"total": 5, "unknown": [1]}`
	b := streams.NewBuilder()
	s := streams.From(b, streams.NewTopic("l", streams.String, streams.JSON[Order]())).
		Filter(func(_ string, o Order) bool { return o.Total > 0 })
	streams.SelectKey(s, func(string, Order) string { return "" }).
		Repartition("p", 0).
		To(streams.NewTopic("o", streams.JSON[string](), streams.JSON[Order]()))
	d := streamstest.New(t, b)
	in := record{Key: "k", Value: raw, Time: at(7), Headers: []streams.Header{{Key: "h", Value: []byte("1")}}}
	streamstest.WriteRecords(d, text("l"), in)
	in.Key = `""`
	equal(t, "output", streamstest.Read(d, text("o")), []record{in})
}

func TestAnAggregateMayBeModified(t *testing.T) {
	sets := streams.NewTopic("o", streams.String, streams.JSON[map[string]int]())
	lists := streams.NewTopic("w", streams.WindowedKeys(streams.String, size), streams.JSON[[]string]())
	b := streams.NewBuilder()
	s := left(b)
	streams.Aggregate(s.GroupByKey(), "sets", func(m map[string]int, v string) map[string]int {
		if m == nil {
			m = map[string]int{}
		}
		m[v]++
		return m
	}).Stream().To(sets)
	// The first value becomes the aggregate of two windows.
	windows := streams.MapValues(s, chars).GroupByKey().Window(streams.Hopping(size, size/2, 0))
	streams.WindowedStream(streams.AggregateWindows(windows, "lists", func(acc, v []string) []string {
		if acc == nil {
			return v
		}
		acc[0] += v[0]
		return acc
	}).Final()).To(lists)
	d := streamstest.New(t, b)
	streamstest.WriteRecords(d, text("l"), record{Value: "a", Time: at(7)}, record{Value: "b", Time: at(8)})
	d.End()
	equal(t, "sets", values(streamstest.Read(d, sets)), []map[string]int{{"a": 1}, {"a": 1, "b": 1}})
	equal(t, "lists", values(streamstest.Read(d, lists)), [][]string{{"ab"}, {"ab"}})
}

// TestTablesConverge compares joins and regroupings, with changes in flight on several partitions, with a
// computation over the final tables.
func TestTablesConverge(t *testing.T) {
	b := streams.NewBuilder()
	l := tableOf(b, "l")
	r := tableOf(b, "r")
	foreignKey := func(_, v string) (string, bool) { return v[:1], v[0] != 'n' }
	count := func(t table, name string) streams.Table[string, int64] {
		return streams.GroupTableBy(t, name, func(_, v string) string { return v }).Count(name)
	}
	counts := map[string]streams.Table[string, int64]{
		"foreign":   count(streams.JoinForeignKey(l, r, "f", foreignKey, pair), "foreign"),
		"left":      count(streams.LeftJoinForeignKey(l.Coalesce(), r, "lf", foreignKey, leftPair), "left"),
		"self":      count(streams.JoinForeignKey(l, l, "sf", foreignKey, pair), "self"),
		"suppress":  count(streams.JoinTables(l.Suppress("q", grace), r.Coalesce(), pair), "suppress"),
		"coalesced": count(streams.OuterJoinTables(l.Coalesce(), r, outerPair), "coalesced"),
	}
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 1))
		d := newRawDriver(t, b, driver.Config{DefaultPartitions: 3, CacheBytes: []int64{1, 1 << 20}[seed%2]})
		final := map[string]map[string]string{"l": {}, "r": {}}
		for now := range int64(150) {
			topic := []string{"l", "r"}[random.IntN(2)]
			key := string(rune('a' + random.IntN(5)))
			raw := topology.Record{Key: []byte(key), Time: now}
			delete(final[topic], key)
			if random.IntN(5) > 0 {
				raw.Value = fmt.Appendf(nil, "%c%d", "abcdn"[random.IntN(5)], random.IntN(2))
				final[topic][key] = string(raw.Value)
			}
			must(t, d.Write(topic, raw))
			if random.IntN(6) == 0 {
				_, err := d.CommitOnce()
				must(t, err)
			} else if random.IntN(20) == 0 {
				must(t, errors.Join(d.Process(), d.Restart()))
			}
		}
		must(t, d.End())
		want := joinFinal(final["l"], final["r"])
		for name, table := range counts {
			got := map[string]int64{}
			must(t, table.Scan(d.state(), func(k string, n int64) bool {
				got[k] = n
				return true
			}))
			maps.DeleteFunc(got, func(_ string, n int64) bool { return n == 0 })
			equal(t, fmt.Sprint(name, " with seed ", seed), got, want[name])
		}
	}
}

func joinFinal(l, r map[string]string) map[string]map[string]int64 {
	want := map[string]map[string]int64{"foreign": {}, "left": {}, "self": {}, "suppress": {}, "coalesced": {}}
	find := func(table map[string]string, key string) *string {
		if v, ok := table[key]; ok {
			return &v
		}
		return nil
	}
	for key, v := range l {
		want["left"][leftPair(v, find(r, v[:1]))]++
		want["coalesced"][leftPair(v, find(r, key))]++
		for name, match := range map[string]*string{
			"foreign": find(r, v[:1]), "self": find(l, v[:1]), "suppress": find(r, key),
		} {
			if match != nil {
				want[name][leftPair(v, match)]++
			}
		}
	}
	for key, v := range r {
		if find(l, key) == nil {
			want["coalesced"][outerPair(nil, &v)]++
		}
	}
	return want
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// rawDriver can leave records in flight, which streamstest cannot.
type rawDriver struct{ *driver.Driver }

func newRawDriver(t testing.TB, b builder, cfg driver.Config) rawDriver {
	return newRawDriverWith(t, b, graph.Options{}, cfg)
}

func newRawDriverWith(t testing.TB, b builder, o graph.Options, cfg driver.Config) rawDriver {
	top, err := (*graph.Builder)(b).Topology(o)
	must(t, err)
	d, err := driver.New(top, cfg)
	must(t, err)
	return rawDriver{d}
}

func (d rawDriver) state() *streams.State { return (*streams.State)(graph.NewState(d)) }

func (d rawDriver) Partitions(store string) (all, keyed int32, err error) {
	sub, index, _ := d.Layout().FindStore(store)
	return d.Layout().Subs[sub].Tasks, d.Layout().KeyPartitions(sub, index), nil
}

func (d rawDriver) Read(store string, partition int32, f func(topology.Reader) error) error {
	return f(d.Store(store, partition))
}

// TestWatermarksKeepAReplayComplete replays three partitions, one after another, through a repartition
// topic and a second window. Without watermarks, the first partition makes the others late.
func TestWatermarksKeepAReplayComplete(t *testing.T) {
	for name, windows := range map[string]func(streams.Grouped[string, string]) streams.WindowedTable[string, int64]{
		"tumbling": func(g streams.Grouped[string, string]) streams.WindowedTable[string, int64] {
			return g.Window(streams.Tumbling(time.Minute, 0)).Count("first")
		},
		"session": func(g streams.Grouped[string, string]) streams.WindowedTable[string, int64] {
			return g.Sessions(streams.Session(2*time.Second, 0)).Count("first")
		},
	} {
		b := streams.NewBuilder()
		first := streams.WindowedStream(windows(streams.GroupBy(left(b), "g", letter)).Final())
		all := streams.GroupBy(first, "all", func(streams.Windowed[string], int64) string { return "all" })
		sums := all.Window(streams.Tumbling(time.Second, 0)).Reduce("second", func(a, b int64) int64 { return a + b })
		streams.SelectKey(streams.WindowedStream(sums.Final()), func(w streams.Windowed[string], _ int64) string {
			return w.Key
		}).To(numbers("o"))
		for _, watermarks := range []bool{true, false} {
			d := newRawDriverWith(t, b, graph.Options{Watermarks: watermarks}, driver.Config{DefaultPartitions: 3})
			for partition := range int32(3) {
				for i := range int64(200) {
					must(t, d.WriteTo("l", partition, topology.Record{Value: []byte{"abc"[i*i%7%3]}, Time: i * 1500}))
					if i%20 == 0 {
						must(t, d.Commit())
					}
				}
				must(t, errors.Join(d.Commit(), d.Restart()))
			}
			early := len(d.Driver.Read("app-all-repartition"))
			must(t, d.End())
			var total, n int64
			for _, r := range d.Driver.Read("o") {
				must(t, streams.Int64.Decode(r.Value, &n))
				total += n
			}
			if late := d.Counts().Late; early == 0 || watermarks != (total == 600) || watermarks != (late == 0) {
				t.Errorf("%s, watermarks %v: %d of 600 records counted, %d late, %d results before the end",
					name, watermarks, total, late, early)
			}
		}
	}
}

func TestStateIsReadable(t *testing.T) {
	b := streams.NewBuilder()
	grouped := left(b).GroupByKey()
	hour := time.Hour
	windowed := map[string]streams.WindowedTable[string, int64]{
		"[0 10]=2 [100000 100010]=1": grouped.Window(streams.Tumbling(size, 0).Retain(hour)).
			Count("tumbling").
			Final(),
		"[0 10]=2 [2 12]=1 [99990 100000]=1": grouped.Window(streams.Sliding(size, 0).Retain(hour)).Count("sliding"),
		"[1 3]=2 [100000 100000]=1":          grouped.Sessions(streams.Session(gap, 0).Retain(hour)).Count("sessions"),
	}
	rows := tableOf(b, "l")
	versions := versioned(b, "r")
	global := streams.GlobalTableOf(b, text("g"))
	computed := streams.MapTableValues(rows, shout)
	stored := computed.Materialize("stored")
	d := streamstest.New(t, b, streamstest.Partitions(3))
	for _, topic := range []string{"l", "r", "g"} {
		streamstest.WriteRecords(
			d,
			text(topic),
			record{Key: "a", Value: "1", Time: at(1)},
			record{Key: "a", Value: "2", Time: at(3)},
			record{Key: "b", Value: "3", Time: at(4)},
			record{Key: "c", Value: "4", Time: at(4)},
			record{Key: "c", Tombstone: true, Time: at(5)},
			record{Key: "a", Value: "5", Time: at(100_000)},
		)
	}
	d.Restart()
	for i, table := range []interface {
		Get(*streams.State, string) (string, bool, error)
		Scan(*streams.State, func(k, v string) bool) error
	}{rows, versions, global, stored} {
		got := map[string]string{}
		suffix := strings.Repeat("!", i/3)
		must(t, table.Scan(d.State(), func(k, v string) bool {
			got[k] = v
			return true
		}))
		equal(t, "rows", got, map[string]string{"a": "5" + suffix, "b": "3" + suffix})
		equal(t, "row a", fmt.Sprint(table.Get(d.State(), "a")), fmt.Sprint("5"+suffix, true, nil))
		equal(t, "row c", fmt.Sprint(table.Get(d.State(), "c")), fmt.Sprint("", false, nil))
	}
	if _, _, err := computed.Get(d.State(), "a"); err == nil || !strings.Contains(err.Error(), "Materialize") {
		t.Errorf("a table without a store: %v", err)
	}
	fetch := func(table streams.WindowedTable[string, int64], from, to int64) (got []string) {
		windows, err := table.Fetch(d.State(), "a", at(from), at(to))
		must(t, err)
		for _, w := range windows {
			got = append(got, fmt.Sprintf("[%d %d]=%d", w.Key.Start.UnixMilli(), w.Key.End.UnixMilli(), w.Value))
		}
		return got
	}
	for want, table := range windowed {
		all := fetch(table, 0, math.MaxInt32)
		equal(t, "windows", strings.Join(all, " "), want)
		equal(t, "early windows", fetch(table, 0, 50), all[:len(all)-1])
		equal(t, "late windows", fetch(table, 50, 100_000), all[len(all)-1:])
	}
	streamstest.WriteAt(d, text("l"), "a", "6", at(2*hour.Milliseconds()))
	for _, table := range windowed {
		equal(t, "windows after their retention", fetch(table, 0, 100_000), nil)
	}
}

func TestExpiredStateIsDeleted(t *testing.T) {
	for _, name := range []string{
		"hopping-final", "sliding-final", "session-final", "outer-join", "versioned", "suppress",
	} {
		for _, replay := range []bool{false, true} {
			b := streams.NewBuilder()
			programs()[name](b)
			d := newRawDriverWith(t, b, graph.Options{Bounded: replay}, driver.Config{})
			for i := range int64(300) {
				must(
					t,
					errors.Join(
						d.Write("l", topology.Record{Key: []byte("a"), Value: []byte("v"), Time: i * 30_000}),
						d.Commit(),
					),
				)
			}
			must(t, d.Restart())
			for _, spec := range d.Layout().Topology.Subtopologies[0].Stores {
				entries := 0
				must(t, d.Store(spec.Name, 0).Scan(nil, nil, func(_, _ []byte, _ int64) (bool, error) {
					entries++
					return true, nil
				}))
				if entries > 12 {
					t.Errorf("%s, replay %v: store %s has %d entries", name, replay, spec.Name, entries)
				}
			}
		}
	}
}

func TestProcessorCallbacks(t *testing.T) {
	b := streams.NewBuilder()
	closed := 0
	declared := streams.NewTimers("timers", streams.String)
	streams.Process(left(b), "p", func(c *streams.Context[string, string]) func(record) error {
		say := func(what string) func(time.Time) error {
			return func(now time.Time) error {
				c.Forward(record{Value: fmt.Sprint(what, " ", now.UnixMilli())})
				return nil
			}
		}
		c.Every(100*ms, say("stream"))
		c.EveryWallClock(time.Second, say("wall"))
		c.OnClose(func() { closed++ })
		var timers *streams.TaskTimers[string]
		timers = declared.Open(c, func(key string, due time.Time) error {
			return errors.Join(say(key)(due), timers.Cancel("canceled", due), timers.Set(key, due.Add(time.Hour)))
		})
		return func(r record) error { return timers.Set(r.Key, r.Time.Add(50*ms)) }
	}, declared).To(text("o"))
	d := streamstest.New(t, b, streamstest.StartAt(at(5000)))
	streamstest.WriteRecords(d, text("l"), record{Key: "a", Time: at(10)}, record{Key: "canceled", Time: at(10)})
	d.Restart()
	streamstest.WriteAt(d, text("l"), "b", "", at(60))
	d.Advance(999 * ms)
	d.Advance(2500 * ms)
	d.Advance(500 * ms)
	d.End()
	d.Restart()
	d.Advance(time.Minute)
	got := streamstest.Read(d, text("o"))
	equal(t, "calls", values(got), []string{"stream 10", "a 60", "wall 8499", "b 110", "a 3600060", "stream 60"})
	equal(t, "time of a timer in the future", got[4].Time, at(8999))
	equal(t, "closed", closed, 2)
}

func TestMisusedStoresFailAtTheStart(t *testing.T) {
	b := streams.NewBuilder()
	store := streams.NewStore("s", streams.String, streams.String)
	streams.Process(left(b), "p", func(c *streams.Context[string, string]) func(record) error {
		s := store.Open(c)
		_ = s.Put("k", "v")
		return func(record) error { return nil }
	})
	defer func() {
		if r := fmt.Sprint(recover()); !strings.Contains(r, "last arguments of Process") {
			t.Errorf("got %s", r)
		}
	}()
	streamstest.New(nil, b)
}

func TestRangeSkipsRecordsOfStreamsOnly(t *testing.T) {
	topic := text("l").WithTime(func(_, v string) time.Time { return at(int64(v[0]-'0') * 100) })
	b := streams.NewBuilder()
	streams.From(b, topic).To(text("o"))
	streams.TableOf(b, topic).Stream().To(text("rows"))
	d := streamstest.New(t, b, streamstest.Range(at(200), at(400)))
	for _, v := range chars("1234") {
		streamstest.Write(d, topic, v, v)
	}
	equal(t, "stream", values(streamstest.Read(d, text("o"))), chars("23"))
	equal(t, "table", values(streamstest.Read(d, text("rows"))), chars("123"))
}

func TestWindowsAreInThePartitionOfTheirKey(t *testing.T) {
	b := streams.NewBuilder()
	programs()["hopping"](b)
	d := newRawDriver(t, b, driver.Config{DefaultPartitions: 7})
	must(t, errors.Join(d.Write("l", topology.Record{Key: []byte("a"), Value: []byte("v"), Time: 21}), d.Commit()))
	var partitions []int32
	for _, r := range d.Driver.Read("o") {
		partitions = append(partitions, r.Partition)
	}
	equal(t, "partitions", partitions, slices.Repeat([]int32{topology.PartitionOf([]byte("a"), 7)}, 3))
}

func TestTheCodeOfTheGuideIsThatOfTheExamples(t *testing.T) {
	guide, err := os.ReadFile("../docs/users/streams.md")
	must(t, err)
	var examples []byte
	for _, file := range []string{"example_test.go", "formats/example_test.go"} {
		code, err := os.ReadFile(file)
		must(t, err)
		examples = append(examples, code...)
	}
	squeeze := func(code []byte) string { return strings.Join(strings.Fields(string(code)), " ") }
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllSubmatch(guide, -1)
	for _, block := range blocks {
		if !strings.Contains(squeeze(examples), squeeze(block[1])) {
			t.Errorf("not in example_test.go:\n%s", block[1])
		}
	}
	if len(blocks) == 0 {
		t.Error("the guide has no code")
	}
}
