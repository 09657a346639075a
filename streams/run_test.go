package streams_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
	"ottla.dev/ottla/streams"
)

// cluster is a node in the test's process.
type cluster struct {
	*testing.T
	seeds  kgo.Opt
	client *kgo.Client
}

func newCluster(t *testing.T, topics ...string) cluster {
	node := ottlatest.NewCluster(
		t,
		ottlatest.Property("offsets.topic.num.partitions", "1"),
		ottlatest.Property("transaction.state.log.num.partitions", "1"),
	)
	c := cluster{T: t, seeds: kgo.SeedBrokers(node.Bootstrap()...)}
	c.client = c.connect()
	created, err := kadm.NewClient(c.client).CreateTopics(t.Context(), 2, 1, nil, topics...)
	must(t, errors.Join(err, created.Error()))
	return c
}

func (c cluster) create(topic string, partitions int32, configs map[string]*string) {
	_, err := kadm.NewClient(c.client).CreateTopic(c.Context(), partitions, 1, configs, topic)
	must(c, err)
}

func (c cluster) connect(opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(opts, c.seeds)...)
	must(c, err)
	c.Cleanup(client.Close)
	return client
}

func (c cluster) config() streams.Config {
	return streams.Config{
		ID:             "app",
		Client:         []kgo.Opt{c.seeds},
		StateDir:       c.TempDir(),
		CommitInterval: 10 * ms,
		Logger:         slog.New(slog.DiscardHandler),
	}
}

// produce writes pairs such as "key=value".
func (c cluster) produce(topic string, timestamp time.Time, pairs string) {
	var records []*kgo.Record
	for _, pair := range strings.Fields(pairs) {
		key, value, _ := strings.Cut(pair, "=")
		records = append(records, &kgo.Record{
			Topic:     topic,
			Key:       []byte(key),
			Value:     []byte(value),
			Timestamp: timestamp,
		})
	}
	must(c, c.client.ProduceSync(c.Context(), records...).FirstErr())
}

// consume returns the first n committed records of a topic as sorted pairs.
func (c cluster) consume(topic string, n int) (pairs []string) {
	client := c.connect(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	ctx, cancel := context.WithTimeout(c.Context(), 2*time.Minute)
	defer cancel()
	for len(pairs) < n {
		fetches := client.PollFetches(ctx)
		must(c, fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) { pairs = append(pairs, fmt.Sprintf("%s=%s", r.Key, r.Value)) })
	}
	return slices.Sorted(slices.Values(pairs))
}

// start runs an instance until the returned function is called.
func (c cluster) start(b builder, cfg streams.Config) (*streams.App, func()) {
	app, err := streams.New(b, cfg)
	must(c, err)
	ctx, cancel := context.WithCancel(c.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := app.Run(ctx); err != nil {
			c.Errorf("Run: %v", err)
		}
	}()
	stop := func() {
		cancel()
		<-done
	}
	c.Cleanup(stop)
	return app, stop
}

func TestRunRestoresEndsAndResets(t *testing.T) {
	c := newCluster(t, "l", "r", "o", "dead")
	b := streams.NewBuilder()
	b.OnError(streams.DeadLetters("dead"))
	joined := streams.JoinForeignKey(tableOf(b, "l"), tableOf(b, "r"), "j",
		func(_, v string) (string, bool) { return v[:1], true }, pair)
	checked := streams.TryMapValues(left(b), func(v string) (string, error) {
		if v == "bad" {
			return "", errors.New("bad value")
		}
		return v, nil
	})
	windows := streams.GroupBy(checked, "g", letter).Window(streams.Tumbling(time.Minute, 0)).Count("w").Final()
	streams.Map(streams.WindowedStream(windows), func(w streams.Windowed[string], n int64) (string, string) {
		return w.Key + w.Start.Format("@04"), fmt.Sprint(n)
	}).To(text("o"))
	has := func(app *streams.App, want map[string]string) func() error {
		return func() error {
			got := map[string]string{}
			err := joined.Scan(app.State(), func(k, v string) bool {
				got[k] = v
				return true
			})
			if err != nil || maps.Equal(got, want) {
				return err
			}
			return fmt.Errorf("rows %v, want %v; status %+v", got, want, app.Status())
		}
	}
	start := time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	c.produce("r", start, "a=A b=B")
	c.produce("l", start, "1=a1 2=b2 3=a3 4=bad")

	cfg := c.config()
	cfg.Watermarks = true
	app, stop := c.start(b, cfg)
	wait.For(c, "the joined rows", has(app, map[string]string{"1": "a1+A", "2": "b2+B", "3": "a3+A", "4": "bad+B"}))
	equal(t, "row", fmt.Sprint(joined.Get(app.State(), "3")), fmt.Sprint("a3+A", true, nil))
	if _, err := streams.Reset(t.Context(), cfg); err == nil {
		t.Error("a running application was reset")
	}
	stop()
	if s := app.Status(); s.Phase != streams.Stopped || s.Bad != 1 || !strings.Contains(s.LastBad, "bad value") {
		t.Errorf("status: %+v", s)
	}

	// The second run has no local state, and closes the windows of both runs.
	c.produce("l", start.Add(time.Second), "5=a5")
	c.produce("l", start.Add(time.Minute), "6=a6")
	cfg.StateDir = t.TempDir()
	cfg.ToEnd = true
	must(t, streams.Run(t.Context(), b, cfg))
	equal(t, "windows", c.consume("o", 3), []string{"a@00=3", "a@01=1", "b@00=1"})
	equal(t, "dead letters", c.consume("dead", 1), []string{"4=bad"})

	deleted, err := streams.Reset(t.Context(), cfg)
	must(t, err)
	equal(
		t,
		"deleted topics",
		deleted,
		strings.Fields(`app-g-repartition app-j-changelog app-j-subscription-registration-topic
		app-j-subscription-response-topic app-j-subscription-store-changelog app-l-changelog app-r-changelog app-w-changelog`),
	)
}

func TestRunReadsStoresOfASmallerInput(t *testing.T) {
	c := newCluster(t, "l", "o")
	b := streams.NewBuilder()
	_, err := kadm.NewClient(c.client).CreateTopic(t.Context(), 5, 1, nil, "r")
	must(t, err)
	left(b).Merge(right(b)).To(text("o"))
	rows := left(b).ToTable("rows")
	c.produce("l", time.Time{}, "a=a b=b c=c d=d e=e f=f g=g h=h")
	app, _ := c.start(b, c.config())
	wait.For(c, "the rows of the table", func() error {
		n := 0
		if err := rows.Scan(app.State(), func(_, _ string) bool {
			n++
			return true
		}); err != nil || n == 8 {
			return err
		}
		return fmt.Errorf("%d of 8 rows", n)
	})
	for _, key := range chars("abcdefgh") {
		equal(t, "row", fmt.Sprint(rows.Get(app.State(), key)), fmt.Sprint(key, true, nil))
	}
}

func TestReadsNameTheOwner(t *testing.T) {
	suite.Slow(t)
	c := newCluster(t, "l")
	b := streams.NewBuilder()
	counts := left(b).GroupByKey().Count("s")
	c.produce("l", time.Time{}, "a=1 a=2")
	apps := map[string]*streams.App{}
	for _, address := range []string{"one", "two"} {
		cfg := c.config()
		cfg.Address = address
		cfg.Standbys = 1
		apps[address], _ = c.start(b, cfg)
	}
	wait.For(c, "the owner of the key", func() (err error) {
		for _, app := range apps {
			_, _, err = counts.Get(app.State(), "a")
			if e, ok := errors.AsType[*streams.NotLocalError](err); ok && e.Address != "" {
				owned, _, errOwner := counts.Get(apps[e.Address].State(), "a")
				copied, _, errStandby := counts.Get(app.StateWithStandbys(), "a")
				if owned == 2 && copied == 2 {
					return nil
				}
				return fmt.Errorf("the owner has %d (%v), and the standby %d (%v)", owned, errOwner, copied, errStandby)
			}
		}
		return fmt.Errorf("no instance names the other: %v", err)
	})
}

func TestRunStopsAtABadRecordAndAtChangedWindows(t *testing.T) {
	suite.Slow(t)
	c := newCluster(t, "l")
	program := func(size time.Duration) (builder, streams.WindowedTable[string, int64]) {
		b := streams.NewBuilder()
		return b, streams.From(b, streams.NewTopic("l", streams.String, streams.JSON[int]())).
			GroupByKey().
			Window(streams.Tumbling(size, 0)).
			Count("w")
	}
	cfg := c.config()
	now := time.Now()
	b, counts := program(time.Minute)
	c.produce("l", now, "a=1")
	app, stop := c.start(b, cfg)
	wait.For(c, "the window", func() error {
		if windows, err := counts.Fetch(app.State(), "a", at(0), now); len(windows) != 1 {
			return fmt.Errorf("windows %v, %v", windows, err)
		}
		return nil
	})
	stop()
	c.produce("l", now, "a=x")
	e, ok := errors.AsType[*streams.RecordError](streams.Run(t.Context(), b, cfg))
	if !ok || e.Topic != "l" || e.Offset != 1 {
		t.Errorf("got %v, want the error of offset 1", e)
	}
	b, _ = program(time.Hour)
	if err := streams.Run(t.Context(), b, cfg); !strings.Contains(fmt.Sprint(err), `the windows of "w" differ`) {
		t.Errorf("got %v, want the error of changed windows", err)
	}
}
