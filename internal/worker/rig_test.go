package worker_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/file"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
	"ottla.dev/ottla/ottlatest"
)

type props = map[string]string

func with(base props, more ...string) props {
	all := maps.Clone(base)
	for i := 0; i < len(more); i += 2 {
		all[more[i]] = more[i+1]
	}
	return all
}

// rig is a broker with two connectors that a test controls. The source "Counter" emits the numbers
// below limit, for each task, and the sink "Memory" collects values.
type rig struct {
	*testing.T
	cluster   *ottlatest.Cluster
	bootstrap string
	props     props
	admin     *kadm.Client

	mu       sync.Mutex
	limit    int
	broken   error // fails the source
	received []string
	starts   map[string]int // by connector
	hold     int64          // the sink reports this offset as pending, if it is positive
}

func newCluster(t *testing.T, options ...ottlatest.Option) *ottlatest.Cluster {
	options = append(options, ottlatest.Property("broker.session.timeout.ms", "600000")) // a stalled broker must not be fenced
	return ottlatest.NewCluster(
		t,
		append(
			options,
			ottlatest.Property("group.initial.rebalance.delay.ms", "0"),
			ottlatest.Property("group.min.session.timeout.ms", "100"),
			ottlatest.Property("offsets.topic.num.partitions", "1"),
			ottlatest.Property("transaction.state.log.num.partitions", "1"),
		)...,
	)
}

func newRig(t *testing.T, options ...ottlatest.Option) *rig {
	t.Parallel()
	cluster := newCluster(t, options...)
	r := &rig{T: t, cluster: cluster, bootstrap: cluster.Bootstrap()[0], starts: map[string]int{}}
	r.props = with(testbed.WorkerProperties(r.bootstrap, "g"), "offset.flush.interval.ms",
		"50", "key.converter", "StringConverter", "value.converter", "StringConverter")
	cl, err := kgo.NewClient(kgo.SeedBrokers(r.bootstrap), kgo.MetadataMinAge(10*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	r.admin = kadm.NewClient(cl)
	return r
}

func (r *rig) locked(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

func (r *rig) setLimit(n int) { r.locked(func() { r.limit = n }) }

func (r *rig) start(more ...string) *workertest.Worker {
	return workertest.Start(r.T, with(r.props, more...), r.plugins())
}

func (r *rig) plugins() connect.Plugins {
	def := connect.ConfigDef{
		{Name: "topic"},
		{Name: "id", Default: "0"},
		{Name: "pass", Type: connect.PropertyPassword},
		{Name: "finish", Type: connect.PropertyBoolean},
	}
	return file.Plugins().With(connect.Plugins{Connectors: []connect.Connector{
		{
			Class: "test.CounterConnector", Config: def, Source: r.count,
			ExactlyOnce: func(connect.Config) bool { return true },
			Leftovers:   func(connect.Config) string { return "drop the\ncounter" },
			Tasks: func(_ context.Context, _ connect.Env, n int) (tasks []props, _ error) {
				for i := range n {
					tasks = append(tasks, props{"id": strconv.Itoa(i)})
				}
				return tasks, nil
			},
		},
		{
			Class: "test.MemoryConnector",
			Sink: func(_ context.Context, _ connect.Env, task connect.SinkTask) (connect.Sink, error) {
				return memory{r, task}, nil
			},
		},
	}})
}

type counted struct {
	Next int `json:"next"`
}

func (r *rig) count(ctx context.Context, env connect.Env, task connect.SourceTask) error {
	r.locked(func() { r.starts[env.Connector]++ })
	id := env.Config.String("id")
	partition := connect.NewSourcePartition(map[string]any{"id": id})
	var at counted
	if _, err := task.Offset(ctx, partition, &at); err != nil {
		return err
	}
	for ctx.Err() == nil {
		var limit int
		var broken error
		r.locked(func() {
			limit = r.limit
			broken = r.broken
		})
		switch {
		case broken != nil:
			env.Log.Warn("logging in with "+env.Config.String("pass"), "password", env.Config.String("pass"))
			return fmt.Errorf("password %s: %w", env.Config.String("pass"), broken)
		case at.Next >= limit && env.Config.Bool("finish"):
			return nil
		case at.Next >= limit:
			<-time.After(5 * time.Millisecond)
			continue
		}
		record := connect.Record{Topic: env.Config.String("topic"), Key: id, Value: fmt.Sprintf("%s:%d", id, at.Next)}
		at.Next++
		err := task.Emit(ctx, &connect.SourceRecord{
			Record:   record,
			Position: connect.Position{Partition: partition, Offset: at},
		})
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

type memory struct {
	*rig
	task connect.SinkTask
}

func (m memory) Put(ctx context.Context, records []*connect.SinkRecord) error {
	for _, record := range records {
		if record.Value != "reject" {
			m.locked(func() { m.received = append(m.received, fmt.Sprint(record.Value)) })
		} else if err := m.task.Reject(ctx, record, errors.New("not wanted")); err != nil {
			return err
		}
	}
	return nil
}

func (m memory) Flush(context.Context) (pending map[connect.TopicPartition]int64, _ error) {
	m.locked(func() {
		if m.hold > 0 {
			pending = map[connect.TopicPartition]int64{{Topic: "in"}: m.hold}
		}
	})
	return pending, nil
}

func (memory) Revoke([]connect.TopicPartition) {}
func (memory) Close() error                    { return nil }

func counter(more ...string) props {
	return with(props{"connector.class": "Counter", "topic": "out"}, more...)
}

func sink(more ...string) props {
	return with(props{"connector.class": "Memory", "topics": "in"}, more...)
}

func (r *rig) produce(topic string, values ...string) {
	r.Helper()
	var records []*kgo.Record
	for _, value := range values {
		records = append(records, &kgo.Record{Topic: topic, Value: []byte(value)})
	}
	testbed.Produce(r.T, r.bootstrap, records...)
}

func (r *rig) values(topic string, n int) (values []string) {
	r.Helper()
	for _, record := range testbed.Consume(r.T, r.bootstrap, topic, n) {
		values = append(values, string(record.Value))
	}
	return values
}

func (r *rig) awaitReceived(want ...string) {
	r.Helper()
	var got []string
	wait.For(r.T, "the sink has received the records", func() error {
		r.locked(func() { got = slices.Clone(r.received) })
		if len(got) < len(want) {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
	equal(r.T, got, want)
}

func equal(t *testing.T, got, want any) {
	t.Helper()
	if g, w := fmt.Sprintf("%+v", got), fmt.Sprintf("%+v", want); g != w {
		t.Fatalf("got  %.2000s\nwant %.2000s", g, w)
	}
}

func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Fatalf("%q is missing in %.3000s", part, text)
		}
	}
}

// call returns the status code and the body of a response.
func call(t testing.TB, url, method, path, body string) (int, string) {
	t.Helper()
	req, _ := http.NewRequest(method, url+path, strings.NewReader(body))
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Error(err)
		return 0, ""
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, strings.TrimSpace(string(text))
}

func awaitBody(t testing.TB, url, path, want string) {
	t.Helper()
	wait.For(t, path+" has "+want, func() error {
		if _, body := call(t, url, "GET", path, ""); !strings.Contains(body, want) {
			return errors.New(body)
		}
		return nil
	})
}

func awaitStatus(w *workertest.Worker, name string, ok func(worker.Status) bool) (status worker.Status) {
	w.TB.Helper()
	wait.For(w.TB, "the status of "+name+" is as expected", func() error {
		if status = w.Status(name); !ok(status) {
			return fmt.Errorf("%+v", status)
		}
		return nil
	})
	return status
}

// all reports whether a connector has n tasks, all in one state.
func all(n int, state string) func(worker.Status) bool {
	return func(s worker.Status) bool {
		return len(s.Tasks) == n &&
			!slices.ContainsFunc(s.Tasks, func(t worker.TaskStatus) bool { return t.State.State != state })
	}
}
