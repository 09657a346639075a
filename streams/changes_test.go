package streams_test

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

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
