package streams_test

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/keyhash"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/streams"
)

// try runs a program until it has committed at least n records and has no lag, or has failed.
func (c cluster) try(program func(builder), cfg streams.Config, n int64) error {
	c.Helper()
	b := streams.NewBuilder()
	program(b)
	app, err := streams.New(b, cfg)
	must(c, err)
	ctx, cancel := context.WithCancel(c.Context())
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- app.Run(ctx) }()
	wait.Until(c, "the records or a failure", func() bool {
		s := app.Status()
		return len(result) > 0 || s.Phase == streams.Running && s.Processed >= n && s.Lag == 0
	})
	cancel()
	return <-result
}

// accepting returns cfg with the entries that an error names.
func accepting(cfg streams.Config, err error) streams.Config {
	for _, match := range regexp.MustCompile(`"([\w-]+:[\w:]+)"`).FindAllStringSubmatch(err.Error(), -1) {
		cfg.AcceptChanges = append(cfg.AcceptChanges, match[1])
	}
	return cfg
}

func TestChangesOfADeployment(t *testing.T) {
	t.Parallel()
	type (
		stream = streams.Stream[string, string]
		narrow struct{ N int }
		wide   struct{ N, M int }
	)
	all := func(string, string) bool { return true }
	reduce := func(s stream, name string) streams.Table[string, string] { return s.GroupByKey().Reduce(name, concat) }
	plain := func(b builder) { reduce(left(b), "s") }
	filtered := func(b builder) { reduce(left(b).Filter(all), "s") }
	two := func(b builder) {
		plain(b)
		reduce(left(b), "t")
	}
	merged := func(b builder) { reduce(left(b).Merge(right(b)), "s") }
	suppressed := func(name string) func(builder) {
		return func(b builder) { reduce(left(b), "s").Suppress(name, time.Hour) }
	}
	narrowSum := func(b builder) {
		streams.Aggregate(left(b).GroupByKey(), "s", func(narrow, string) narrow { return narrow{1} })
	}
	wideSum := func(b builder) {
		streams.Aggregate(left(b).GroupByKey(), "s", func(wide, string) wide { return wide{1, 1} })
	}
	c := newCluster(t, "l", "r", "o")
	c.produce("l", time.Time{}, numbered(10, 10))
	c.produce("r", time.Time{}, numbered(10, 10))
	for i, change := range []struct {
		name     string
		old, now func(builder)
		refusal  string // empty if the change is accepted
	}{
		{"nothing", plain, plain, ""},
		{"steps after the state", plain, func(b builder) {
			reduce(left(b), "s").Stream().Filter(all).To(text("o"))
		}, ""},
		{"a Peek", plain, func(b builder) { reduce(left(b).Peek(func(_, _ string) {}), "s") }, ""},
		{"a removed step with state", two, plain, ""},
		{"state of a new topic", plain, func(b builder) {
			plain(b)
			reduce(right(b), "t")
		}, ""},
		{"a new topic in a Merge", plain, merged, ""},
		{"a new Suppress", plain, suppressed("q"), ""},
		{"a removed field", wideSum, narrowSum, ""},

		{"a renamed step", plain, func(b builder) { reduce(left(b), "t") }, "is new or renamed"},
		{"a renamed Suppress", suppressed("q"), suppressed("p"), "has disappeared"},
		{"state of a topic that was read", plain, two, "already processed"},
		{"state below a new GroupBy", plain, func(b builder) {
			plain(b)
			streams.GroupBy(left(b), "g", letter).Count("t")
		}, "already processed"},
		{"a Repartition", plain, func(b builder) { reduce(left(b).Repartition("r", 0), "s") }, "no offsets"},
		{"a new filter", plain, filtered, "other steps"},
		{"a removed filter", filtered, plain, "other steps"},
		{"a new MapValues", plain, func(b builder) {
			reduce(streams.MapValues(left(b), strings.ToUpper), "s")
		}, "other steps"},
		{"a new join", plain, func(b builder) {
			reduce(streams.JoinTable(left(b), tableOf(b, "r"), pair), "s")
		}, "other steps"},
		{"another topic", plain, func(b builder) { reduce(right(b), "s") }, "other topics"},
		{"a topic less in a Merge", merged, plain, "other topics"},
		{"a new field", narrowSum, wideSum, "new field M"},
		{"another serde", plain, func(b builder) {
			reduce(streams.From(b, streams.NewTopic("l", streams.String, wrapped{streams.String})), "s")
		}, "a custom serde"},
	} {
		t.Run(change.name, func(t *testing.T) {
			t.Parallel()
			c := cluster{T: t, seeds: c.seeds, client: c.client}
			cfg := c.config()
			cfg.ID = fmt.Sprint("app", i)
			must(t, c.try(change.old, cfg, 10))
			err := c.try(change.now, cfg, 0)
			if change.refusal == "" {
				must(t, err)
				return
			}
			mentions(t, err, change.refusal, "ottla streams reset")
			if change.name == "a Repartition" || change.name == "another topic" { // the tasks have no offsets to go on from
				return
			}
			must(t, c.try(change.old, cfg, 0))
			must(t, c.try(change.now, accepting(cfg, err), 0))
		})
	}
}

// place writes keys to the partitions that a partitioner chooses.
func (c cluster) place(topic string, by keyhash.Func, keys ...string) {
	client := c.connect(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for _, key := range keys {
		r := &kgo.Record{Topic: topic, Key: []byte(key), Value: []byte(key), Partition: by([]byte(key), 2)}
		must(c, client.ProduceSync(c.Context(), r).FirstErr())
	}
}

// byLastByte is a partitioner that no client has.
func byLastByte(key []byte, count int32) int32 { return int32(key[len(key)-1]>>1) % count }

func TestPartitioners(t *testing.T) {
	t.Parallel()
	keys := chars("abcdefghijklmnop")
	join := func(b builder) { streams.JoinTable(left(b), tableOf(b, "r"), pair) }
	repartitioned := func(b builder) { streams.JoinTable(left(b).Repartition("p", 0), tableOf(b, "r"), pair) }
	foreign := func(b builder) {
		streams.JoinForeignKey(tableOf(b, "l"), tableOf(b, "r"), "f",
			func(_, v string) (string, bool) { return v, true }, pair)
	}
	for name, test := range map[string]struct {
		program     func(builder)
		left, right keyhash.Func
		refused     bool
	}{
		"both librdkafka":                {join, keyhash.CRC32, keyhash.CRC32, false},
		"Java and librdkafka":            {join, keyhash.Murmur2, keyhash.CRC32, true},
		"sarama and librdkafka":          {join, keyhash.FNV1a, keyhash.CRC32, true},
		"an unknown partitioner":         {join, keyhash.Murmur2, byLastByte, true},
		"a Repartition and Java":         {repartitioned, keyhash.CRC32, keyhash.Murmur2, false},
		"a Repartition and librdkafka":   {repartitioned, keyhash.CRC32, keyhash.CRC32, true},
		"librdkafka left of foreign key": {foreign, keyhash.CRC32, keyhash.Murmur2, false},
		"librdkafka as foreign table":    {foreign, keyhash.Murmur2, keyhash.CRC32, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, "l", "r")
			c.place("r", test.right, keys...)
			c.place("l", test.left, keys...)
			cfg := c.config()
			err := c.try(test.program, cfg, 32)
			if test.refused {
				mentions(t, err, "not partitioned by key", "call Repartition")
				err = c.try(test.program, accepting(cfg, err), 32)
			}
			must(t, err)
		})
	}
}

func TestAProducerWithAnotherPartitionerStopsACount(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "l")
	cfg := c.config()
	keys := chars("abcdefghijklmnop")
	count := func(b builder) { left(b).GroupByKey().Count("s") }
	must(t, c.try(count, cfg, 0))
	c.place("l", keyhash.CRC32, keys...)
	must(t, c.try(count, cfg, 16))
	c.place("l", keyhash.Murmur2, keys...)
	mentions(t, c.try(count, cfg, 16), "not partitioned by key", "offset")
}

// The offsets of a run with the entry have no partitioners, like those of release 1.1.0.
func TestAnApplicationKeepsRunningWithItsOwnPartitioner(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "l")
	cfg := c.config()
	count := func(b builder) { left(b).GroupByKey().Count("s") }
	for _, accepted := range [][]string{{"l:partitions"}, nil, nil} {
		cfg.AcceptChanges = accepted
		c.place("l", byLastByte, chars("abcdefghijklmnop")...)
		must(t, c.try(count, cfg, 16))
	}
}

// In an import that is sorted by customer, the late order of one customer precedes the timely payment of another.
func TestTimersWaitForStatedWatermarks(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.create("l", 1, nil)
	start := time.Now().Add(-time.Hour)
	c.produce("l", start, "a=order")
	c.produce("l", start.Add(10*time.Minute), "b=other")
	c.produce("l", start.Add(time.Second), "a=payment")
	for i, test := range []struct {
		watermarks bool
		idle       time.Duration
		want       string
	}{
		{true, 0, "order other payment"},
		{true, time.Hour, "order other payment"},
		{false, time.Hour, "order timeout other payment"},
	} {
		var calls []string
		program := func(b builder) {
			timers := streams.NewTimers("due", streams.String)
			streams.Process(left(b), "unpaid", func(c *streams.Context[string, string]) func(record) error {
				due := timers.Open(c, func(string, time.Time) error {
					calls = append(calls, "timeout")
					return nil
				})
				return func(r record) error {
					calls = append(calls, r.Value)
					if r.Value == "order" {
						return due.Set(r.Key, start.Add(time.Minute))
					}
					return due.Cancel(r.Key, start.Add(time.Minute))
				}
			}, timers)
		}
		cfg := c.config()
		cfg.ID = fmt.Sprint("app", i)
		cfg.Watermarks = test.watermarks
		cfg.Idle = test.idle
		must(t, c.try(program, cfg, 3))
		equal(t, fmt.Sprintf("the calls of %+v", test), strings.Join(calls, " "), test.want)
	}
}

// setOffsets commits an offset for both partitions of a topic, as a tool does.
func (c cluster) setOffsets(topic string, offset int64) {
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, -1)
	offsets.AddOffset(topic, 1, offset, -1)
	must(c, kadm.NewClient(c.client).CommitAllOffsets(c.Context(), "app", offsets))
}

func TestAFirstStartAtOffsetsThatAToolHasSet(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "l")
	cfg := c.config()
	keys := chars("abcdefghijklmnop")
	counts := func(names ...string) func(builder) {
		return func(b builder) {
			for _, name := range names {
				left(b).GroupByKey().Count(name)
			}
		}
	}
	c.place("l", keyhash.Murmur2, keys...)
	c.setOffsets("l", 1)
	must(t, c.try(counts("s"), cfg, 14))

	err := c.try(counts("s", "t", "u"), cfg, 0)
	mentions(t, err, `"t:empty"`, `"u:empty"`)
	cfg = accepting(cfg, err)
	must(t, c.try(counts("s", "t", "u"), cfg, 0))

	// The application is new, so its keys are tested.
	c.place("l", keyhash.CRC32, keys...)
	mentions(t, c.try(counts("s", "t", "u"), cfg, 16), "not partitioned by key")
}

func TestAnUntestedApplicationKeepsRunningAtNewKeys(t *testing.T) {
	t.Parallel()
	for _, moved := range []bool{false, true} {
		c := newCluster(t, "l")
		cfg := c.config()
		count := func(b builder) { left(b).GroupByKey().Count("s") }
		c.place("l", keyhash.Murmur2, chars("abcdefghijklmnop")...)
		cfg.AcceptChanges = []string{"l:partitions"}
		must(t, c.try(count, cfg, 16))
		if moved {
			c.setOffsets("l", 1)
		}
		cfg.AcceptChanges = nil
		c.place("l", keyhash.Murmur2, "q")
		must(t, c.try(count, cfg, 1))
		c.place("l", keyhash.CRC32, chars("ABCDEFGHIJKLMNOP")...) // another producer, with keys of its own
		must(t, c.try(count, cfg, 16))
	}
}

func TestTheNewestKeysStopAnUntestedJoin(t *testing.T) {
	t.Parallel()
	const sampled = 10_000 // the oldest records of each partition
	c := newCluster(t, "l", "r")
	cfg := c.config()
	keys := chars("abcdefghijklmnop")
	agreed := map[int32]string{} // for each partition, a key that both partitioners put there
	for _, key := range keys {
		if partition := keyhash.CRC32([]byte(key), 2); partition == keyhash.Murmur2([]byte(key), 2) {
			agreed[partition] = key
		}
	}
	c.produce("r", time.Time{}, strings.Repeat(agreed[0]+"=v "+agreed[1]+"=v ", sampled))
	c.place("r", keyhash.CRC32, keys...)
	c.place("l", keyhash.Murmur2, keys...)
	join := func(b builder) { streams.JoinTable(left(b), tableOf(b, "r"), pair) }
	cfg.AcceptChanges = []string{"l:partitions", "r:partitions"}
	must(t, c.try(join, cfg, 2*sampled+32))
	cfg.AcceptChanges = nil
	mentions(t, c.try(join, cfg, 0), "not partitioned by key")
}

// The task of a store may not have committed yet when another instance starts, or when the first starts again.
func TestANewTopicOfAMergeIsAcceptedBeforeItsStoreCommits(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "l", "r")
	c.produce("l", time.Time{}, numbered(10, 10))
	c.produce("r", time.Time{}, numbered(10, 10))
	count := func(s streams.Stream[string, string]) { streams.GroupBy(s, "g", letter).Count("s") }
	merged := func(b builder) { count(left(b).Merge(right(b))) }
	cfg := c.config()
	must(t, c.try(func(b builder) { count(left(b)) }, cfg, 20))
	admin := kadm.NewClient(c.client)
	before, err := admin.FetchOffsets(t.Context(), cfg.ID)
	must(t, err)
	must(t, c.try(merged, cfg, 20))

	before.KeepFunc(func(o kadm.OffsetResponse) bool { return o.Topic != "l" })
	wait.Until(c, "the former offsets of the store's tasks", func() bool {
		return admin.CommitAllOffsets(t.Context(), cfg.ID, before.Offsets()) == nil
	})
	if err := c.try(merged, cfg, 0); err != nil && strings.Contains(err.Error(), "has changed") {
		t.Error(err)
	}
}
