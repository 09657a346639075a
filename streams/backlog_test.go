package streams_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"pgregory.net/rapid"

	"ottla.dev/ottla/internal/engine/driver"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/internal/graph"
	"ottla.dev/ottla/streams/streamstest"
)

// An arrival is an input record, or a record between the steps of a model.
type arrival struct {
	topic, key, value string
	time              int64
}

// A randomProgram is a chain of steps, each with a model that computes the step's result from whole inputs.
type randomProgram struct {
	b        *streams.Builder
	stream   stream
	model    []arrival
	inputs   []arrival
	topics   map[string]bool // that the program reads
	shuffled bool            // the times are out of order, by up to the grace period
}

const (
	backlogGrace  = 6
	backlogWindow = 10
)

func keyFor(salt int, value string) string {
	id, _, _ := strings.Cut(value, "+")
	n, _ := strconv.Atoi(id)
	return "k" + strconv.Itoa((n*(salt+2)/3+salt)%4)
}

func (p *randomProgram) read(topic string) (stream, []arrival) {
	p.topics[topic] = true
	return streams.From(p.b, text(topic)),
		slices.DeleteFunc(slices.Clone(p.inputs), func(a arrival) bool { return a.topic != topic })
}

func rekey(s stream, model []arrival, salt int) stream {
	for i := range model {
		model[i].key = keyFor(salt, model[i].value)
	}
	return streams.SelectKey(s, func(_, v string) string { return keyFor(salt, v) }).
		Repartition(fmt.Sprint("by", salt), 3)
}

func (p *randomProgram) addStep(t *rapid.T, i int) {
	switch rapid.SampledFrom([]string{"rekey", "rekey", "filter", "call", "table", "table"}).Draw(t, "step") {
	case "rekey":
		p.stream = rekey(p.stream, p.model, i)
	case "filter":
		p.stream = p.stream.Filter(func(_, v string) bool { return keyFor(i, v) != "k1" })
		p.model = slices.DeleteFunc(p.model, func(a arrival) bool { return keyFor(i, a.value) == "k1" })
	case "call":
		p.stream = streams.Call(p.stream, fmt.Sprint("call", i), streams.CallOptions{Concurrency: 2},
			func(_ context.Context, _, v string) (string, error) { return v, nil })
	case "table":
		if !p.shuffled { // which row a record finds depends on its arrival, whatever the grace period
			p.joinTable(t, i)
		}
	}
}

func (p *randomProgram) joinTable(t *rapid.T, i int) {
	changes, rows := p.read(fmt.Sprint("table", i))
	if rapid.Bool().Draw(t, "repartitioned table") {
		changes = rekey(changes, rows, 10+i)
	}
	p.stream = streams.LeftJoinTable(p.stream, changes.ToTable(fmt.Sprint("rows", i)),
		func(v string, row *string) string {
			if row == nil {
				return v + "+"
			}
			return v + "+" + *row
		})
	for j, a := range p.model {
		found := ""
		for _, row := range rows {
			if row.key == a.key && row.time < a.time {
				found = row.value
			}
		}
		p.model[j].value += "+" + found
	}
}

// finish adds the last step, and returns the final rows of the topic "out".
func (p *randomProgram) finish(t *rapid.T) map[string]string {
	want := map[string]string{}
	grace := backlogGrace * time.Millisecond
	switch last := rapid.SampledFrom([]string{"window", "join", "reduce"}).Draw(t, "last step"); {
	case last == "join":
		others, partners := p.read("other")
		if rapid.Bool().Draw(t, "repartitioned partner") {
			others = rekey(others, partners, 20)
		}
		pairs := streams.LeftJoin(p.stream, others, "pairs", streams.Within(backlogWindow*time.Millisecond, grace),
			func(l string, r *string) string {
				if r == nil {
					return l + " alone"
				}
				return l + " " + *r
			})
		streams.Map(pairs, func(k, v string) (string, string) { return v, k }).To(text("out"))
		for _, a := range p.model {
			want[a.value+" alone"] = a.key
			for _, b := range partners {
				if a.key == b.key && max(a.time-b.time, b.time-a.time) <= backlogWindow {
					want[a.value+" "+b.value] = a.key
					delete(want, a.value+" alone")
				}
			}
		}
	case last == "reduce" && !p.shuffled:
		p.stream.GroupByKey().Reduce("all", func(a, b string) string { return a + b + ";" }).Stream().To(text("out"))
		for _, a := range p.model {
			if want[a.key] != "" {
				a.value += ";"
			}
			want[a.key] += a.value
		}
	default:
		counts := p.stream.GroupByKey().Window(streams.Tumbling(backlogWindow*time.Millisecond, grace)).Count("counts")
		streams.Map(streams.WindowedStream(counts.Final()), func(w streams.Windowed[string], n int64) (string, string) {
			return fmt.Sprint(w.Key, "@", w.Start.UnixMilli()), strings.Repeat("x", int(n))
		}).To(text("out"))
		for _, a := range p.model {
			want[fmt.Sprint(a.key, "@", a.time-a.time%backlogWindow)] += "x"
		}
	}
	return want
}

func drawArrivals(t *rapid.T, shuffled bool) (inputs []arrival) {
	topics := []string{"in", "in", "in", "other", "table0", "table1", "table2"}
	for i := range rapid.IntRange(1, 120).Draw(t, "records") {
		a := arrival{
			topic: rapid.SampledFrom(topics).Draw(t, "topic"),
			key:   "k" + strconv.Itoa(rapid.IntRange(0, 3).Draw(t, "key")),
			value: strconv.Itoa(i),
			time:  int64(100 + i),
		}
		if shuffled {
			a.time -= rapid.Int64Range(0, backlogGrace).Draw(t, "delay")
		}
		inputs = append(inputs, a)
	}
	return inputs
}

// play writes the inputs, calls between after each, and returns the final rows of "out".
func (p *randomProgram) play(
	t *rapid.T, o graph.Options, cfg driver.Config, between func(*driver.Driver) error,
) map[string]string {
	check := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	o.Calls = new(sync.WaitGroup)
	top, err := (*graph.Builder)(p.b).Topology(o)
	check(err)
	woken := make(chan struct{}, 1)
	cfg.DefaultPartitions = 3
	cfg.Await = func() error {
		<-woken
		return nil
	}
	cfg.Wake = func() {
		select {
		case woken <- struct{}{}:
		default:
		}
	}
	d, err := driver.New(top, cfg)
	check(err)
	defer d.Close()
	for _, a := range p.inputs {
		if p.topics[a.topic] {
			check(d.Write(a.topic, topology.Record{Key: []byte(a.key), Value: []byte(a.value), Time: a.time}))
			check(between(d))
		}
	}
	check(d.End())
	rows := map[string]string{}
	for _, r := range d.Read("out") {
		if _, twice := rows[string(r.Key)]; twice && strings.ContainsAny(string(r.Key), " @") || len(r.Headers) > 0 {
			t.Fatalf("the result %s comes twice, or has the headers %v", r.Key, r.Headers)
		}
		rows[string(r.Key)] = string(r.Value)
	}
	if late := d.Counts().Late; late > 0 {
		t.Fatalf("%d records are late", late)
	}
	return rows
}

func TestABacklogGivesTheResultsOfLiveInputAndOfAModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := &randomProgram{
			b:        streams.NewBuilder(),
			topics:   map[string]bool{},
			shuffled: rapid.Bool().Draw(t, "shuffled"),
		}
		p.inputs = drawArrivals(t, p.shuffled)
		p.stream, p.model = p.read("in")
		for i := range 3 {
			p.addStep(t, i)
		}
		want := p.finish(t)
		o := graph.Options{Watermarks: rapid.IntRange(0, 3).Draw(t, "watermarks") == 3}
		// The tasks fall behind each other and crash, and their sorted buffers hold only a few records.
		uneven := func(d *driver.Driver) error {
			switch rapid.IntRange(0, 9).Draw(t, "event") {
			case 9:
				return d.Restart()
			case 6, 7, 8:
				return d.CommitSome(func() bool { return rapid.Bool().Draw(t, "runs") })
			}
			return nil
		}
		small := driver.Config{CacheBytes: rapid.SampledFrom([]int64{1, 1000, 1 << 20}).Draw(t, "cache")}
		for _, run := range []struct {
			name string
			got  map[string]string
		}{
			{"live input", p.play(t, o, driver.Config{}, (*driver.Driver).Commit)},
			{"a backlog", p.play(t, o, small, func(*driver.Driver) error { return nil })},
			{"uneven progress", p.play(t, o, small, uneven)},
		} {
			if !maps.Equal(run.got, want) {
				t.Fatalf("%s gives\n%v, the model\n%v", run.name, run.got, want)
			}
		}
	})
}

// The ordering is turned off and on by restarts with another MaxTaskIdle, and the times are in any order.
func TestOrderingKeepsTheSequenceOfEachPartition(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		b := streams.NewBuilder()
		left(b).Repartition("through", 2).ToTable("rows").Stream().To(text("o"))
		d := newRawDriver(t, b, driver.Config{DefaultPartitions: 3, CacheBytes: 600})
		want := map[string][]string{}
		for i := range rapid.IntRange(1, 100).Draw(rt, "records") {
			key := strconv.Itoa(rapid.IntRange(0, 5).Draw(rt, "key"))
			want[key] = append(want[key], strconv.Itoa(i))
			r := topology.Record{Key: []byte(key), Value: []byte(strconv.Itoa(i))}
			r.Time = int64(i + rapid.IntRange(0, 30).Draw(rt, "time"))
			must(t, d.Write("l", r))
			switch event := rapid.IntRange(0, 15).Draw(rt, "event"); {
			case event < 5:
				must(t, d.CommitSome(func() bool { return rapid.Bool().Draw(rt, "runs") }))
			case event < 7:
				must(t, d.Restart())
			case event == 7:
				must(t, d.RestartWithMaxTaskIdle(-1))
			case event < 10:
				must(t, d.RestartWithMaxTaskIdle(0))
			}
		}
		must(t, d.Commit())
		got := map[string][]string{}
		for _, r := range d.Driver.Read("o") {
			got[string(r.Key)] = append(got[string(r.Key)], string(r.Value))
		}
		if !maps.EqualFunc(got, want, slices.Equal) {
			rt.Fatalf("got %v, want %v", got, want)
		}
	})
}

func TestOldRecordsFindTheRowsThatWereLoadedBeforeThem(t *testing.T) {
	for _, repartitioned := range []string{"neither", "the orders", "another stream"} {
		b := streams.NewBuilder()
		orders := streams.From(b, text("l").WithTime(func(_, _ string) time.Time { return at(5) }))
		switch repartitioned {
		case "the orders":
			orders = orders.Repartition("again", 0)
		case "another stream":
			orders = orders.Merge(streams.From(b, text("t")).Repartition("again", 0))
		}
		streams.LeftJoinTable(orders, tableOf(b, "r"), leftPair).To(text("o"))
		d := newRawDriver(t, b, driver.Config{})
		for i, write := range []string{"r=before", "l=first", "r=between", "l=second", "r=after"} {
			topic, value, _ := strings.Cut(write, "=")
			must(t, d.Write(topic, topology.Record{Key: []byte("k"), Value: []byte(value), Time: int64(100 + i)}))
		}
		must(t, d.Commit())
		var got []string
		for _, r := range d.Driver.Read("o") {
			got = append(got, string(r.Value))
		}
		equal(t, "repartitioning "+repartitioned, got, []string{pair("first", "before"), pair("second", "between")})
	}
}

func TestTimersKeepTheirPlaceInABacklog(t *testing.T) {
	for o, want := range map[*graph.Options]string{
		{}:                                 "0 20 due 40 due",
		{Watermarks: true, IdleOnly: true}: "0 due 20 due 40",
	} {
		for _, mode := range []string{"live", "backlog", "repartitioned live", "repartitioned backlog"} {
			var calls []string
			b := streams.NewBuilder()
			in := left(b)
			if strings.HasPrefix(mode, "repartitioned") {
				in = in.Repartition("r", 0)
			}
			timers := streams.NewTimers("due", streams.String)
			streams.Process(in, "silence", func(c *streams.Context[string, string]) func(record) error {
				due := timers.Open(c, func(string, time.Time) error {
					calls = append(calls, "due")
					return nil
				})
				return func(r record) error {
					calls = append(calls, r.Value)
					return due.Set(r.Key, r.Time.Add(10*ms))
				}
			}, timers)
			d := newRawDriverWith(t, b, *o, driver.Config{})
			for _, at := range []int64{0, 20, 40} {
				must(t, d.Write("l", topology.Record{Key: []byte("k"), Value: fmt.Append(nil, at), Time: at}))
				if strings.HasSuffix(mode, "live") {
					must(t, d.Commit())
				}
			}
			must(t, d.Commit())
			equal(t, fmt.Sprintf("%s with %+v", mode, o), strings.Join(calls, " "), want)
		}
	}
}

func TestDroppedRecordsAreCounted(t *testing.T) {
	b := streams.NewBuilder()
	streams.GroupBy(left(b), "by-letter", letter).Count("counts")
	streams.JoinTable(left(b), tableOf(b, "r"), pair)
	d := streamstest.New(t, b)
	streamstest.WriteRecords(d, text("l"), record{Key: "k", Tombstone: true})
	equal(t, "dropped tombstones", d.Ignored(), 2)

	b = streams.NewBuilder()
	streams.GlobalTableOf(b, text("r"))
	d = streamstest.New(t, b)
	streamstest.WriteRecords(d, text("r"), record{NullKey: true})
	equal(t, "rows without a key", d.Bad(), 1)
}

// One partition has all old records, one has only the newest, and one stays empty.
func TestABacklogOnAClusterIsCountedCompletely(t *testing.T) {
	c := newCluster(t, "o")
	c.create("l", 3, nil)
	const windows = 20
	var records []*kgo.Record
	for i := range windows * 1000 {
		records = append(records, &kgo.Record{Topic: "l", Value: []byte("a"), Timestamp: at(int64(i))})
	}
	records = append(records, &kgo.Record{Topic: "l", Partition: 1, Value: []byte("a"), Timestamp: at(windows * 1000)})
	manual := c.connect(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	must(t, manual.ProduceSync(t.Context(), records...).FirstErr())

	b := streams.NewBuilder()
	counts := streams.GroupBy(left(b), "letters", letter).Window(streams.Tumbling(time.Second, 0)).Count("counts")
	streams.Map(streams.WindowedStream(counts.Final()), func(_ streams.Windowed[string], n int64) (string, string) {
		return "n", strconv.FormatInt(n, 10)
	}).To(text("o"))
	cfg := c.config()
	cfg.Workers = 2
	cfg.Memory = 1 << 20
	var log syncBuffer
	cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
	app, _ := c.start(b, cfg)
	wait.Until(t, "all records", func() bool { return app.Status().Processed == 2*int64(len(records)) })
	equal(t, "late records", app.Status().Late, 0)
	equal(t, "counts", c.consume("o", windows), slices.Repeat([]string{"n=1000"}, windows))

	c.produce("l", at(1), "k=a")
	wait.Until(t, "the late record in the log", func() bool { return strings.Contains(log.String(), "late records") })
	mentions(t, errors.New(log.String()), "a longer grace period", `LogAppendTime" application=app topic=o`)
}

// The application notices a new partition only after some seconds. Later records must wait for that partition's records.
func TestRecordsInANewPartitionAreNotOvertaken(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "o")
	c.create("l", 1, nil)
	b := streams.NewBuilder()
	left(b).Repartition("merged", 1).GroupByKey().Reduce("all", concat).Stream().To(text("o"))
	c.start(b, c.config())
	c.produce("l", at(1), "k=a")
	c.consume("o", 1)

	grown, err := kadm.NewClient(c.connect()).CreatePartitions(t.Context(), 1, "l")
	must(t, errors.Join(err, grown.Error()))
	manual := c.connect(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for i, value := range []string{"b", "c"} {
		r := &kgo.Record{Topic: "l", Partition: int32(1 - i), Key: []byte("k"), Value: []byte(value)}
		r.Timestamp = at(int64(2 + i))
		must(t, manual.ProduceSync(t.Context(), r).FirstErr())
	}
	equal(t, "records", c.consume("o", 3), []string{"k=a", "k=ab", "k=abc"})
}

type syncBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *syncBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *syncBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

func TestProgramsThatCannotOrderABacklogGetAWarning(t *testing.T) {
	warnings := func(b builder) string {
		var log syncBuffer
		_, err := streams.New(b, streams.Config{ID: "app", Logger: slog.New(slog.NewTextHandler(&log, nil))})
		must(t, err)
		return log.String()
	}
	b := streams.NewBuilder()
	accounts := tableOf(b, "r")
	byReceiver := streams.SelectKey(streams.JoinTable(left(b), accounts, pair), letter).Repartition("to", 0)
	streams.JoinTable(byReceiver, accounts, pair)
	mentions(t, errors.New(warnings(b)), "app-to-repartition", "leads back")

	for _, advised := range []bool{false, true} {
		b := streams.NewBuilder()
		rows := streams.JoinForeignKey(tableOf(b, "t"), tableOf(b, "r"), "fk",
			func(_, v string) (string, bool) { return v, true }, pair)
		if advised {
			rows = rows.Stream().Repartition("rows", 0).ToTable("rows")
		}
		streams.JoinTable(left(b), rows, pair).To(text("o"))
		equal(t, "a warning", strings.Contains(warnings(b), "foreign-key join"), !advised)
		d := newRawDriver(t, b, driver.Config{DefaultPartitions: 2})
		for i, topic := range []string{"r", "t", "l"} {
			must(t, d.Write(topic, topology.Record{Key: []byte("k"), Value: []byte("k"), Time: int64(i)}))
		}
		must(t, d.Commit())
		equal(t, "the record has found its row", len(d.Driver.Read("o")) == 1, advised)
	}
}

func TestARecordBeforeTheHistoryOfATableIsLate(t *testing.T) {
	b := streams.NewBuilder()
	streams.LeftJoinTable(left(b), versioned(b, "r"), leftPair)
	d := streamstest.New(t, b)
	streamstest.WriteRecords(d, text("r"), record{Time: at(1)}, record{Time: at(1000)})
	streamstest.WriteRecords(d, text("l"), record{Time: at(2)}, record{Time: at(999)})
	equal(t, "late records", d.Late(), 1)
}

func TestASecondBoundedRunWarnsThatItDoesNothing(t *testing.T) {
	c := newCluster(t, "l")
	b := streams.NewBuilder()
	streams.GroupBy(left(b), "by-letter", letter).Count("counts")
	for _, second := range []bool{false, true} {
		var log syncBuffer
		cfg := c.config()
		cfg.ToEnd = true
		cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		c.produce("l", at(1), "k=v")
		must(t, streams.Run(t.Context(), b, cfg))
		equal(t, "a warning", strings.Contains(log.String(), "to run it again, reset"), second)
	}
}
