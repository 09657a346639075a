package worker_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
)

func TestSourceToSinkAcrossARestart(t *testing.T) {
	for _, support := range []string{"disabled", "enabled"} {
		t.Run(support, func(t *testing.T) {
			r := newRig(t)
			r.setLimit(2)
			w := r.start("exactly.once.source.support", support)
			w.Put("source", counter("topic", "in"))
			w.Put("sink", sink("consumer.override.isolation.level", "read_committed"))
			r.awaitReceived("0:0", "0:1")
			w.Stop()

			r.setLimit(3)
			w = r.start("exactly.once.source.support", support)
			r.awaitReceived("0:0", "0:1", "0:2")
			awaitBody(t, w.URL, "/connectors/source/offsets",
				`{"offsets":[{"partition":{"id":"0"},"offset":{"next":3}}]}`)
			awaitBody(t, w.URL, "/connectors/sink/topics", `{"sink":{"topics":["in"]}}`)
			awaitBody(t, w.URL, "/connectors/sink/status", `"lag":0`)
		})
	}
}

func TestABadRecordFailsTheTaskUntilItIsTolerated(t *testing.T) {
	r := newRig(t)
	metrics := prometheus.NewPedanticRegistry()
	w := workertest.Start(t, r.props, r.plugins(), func(cfg *worker.Config) { cfg.Metrics = metrics })
	r.produce("in", `"a"`, `{bad`, `"reject"`, `"b"`)
	config := sink("value.converter", "JsonConverter", "value.converter.schemas.enable", "false")
	w.Do("PUT", "/connectors/c/config", config, nil)
	task := awaitStatus(w, "c", func(s worker.Status) bool {
		return all(1, "FAILED")(s) && s.Tasks[0].Details.Failures > 1
	}).Tasks[0]
	contains(t, task.Trace, "in-0 at offset 1", "VALUE_CONVERTER")
	equal(t, []any{task.Details.FailedRecord, *task.Details.Lag}, []any{"in-0 at offset 1", 3})
	wait.For(t, "the metrics show the failure", func() error {
		if metric(t, metrics, "ottla_connect_task_state", "failed") != 1 ||
			metric(t, metrics, "kafka_connect_connect_worker_metrics_connector_failed_task_count", "c") != 1 ||
			metric(t, metrics, "kafka_connect_worker_connector_failed_task_count", "c") != 1 {
			return errors.New("they do not")
		}
		return nil
	})
	r.awaitReceived("a") // once, although the task has restarted

	w.Put(
		"c",
		with(
			config,
			"errors.tolerance", "all",
			"errors.deadletterqueue.topic.name", "dead",
			"errors.deadletterqueue.context.headers.enable", "true",
		),
	)
	r.awaitReceived("a", "b")
	var letters []string
	for _, letter := range testbed.Consume(t, r.bootstrap, "dead", 2) {
		h := props{}
		for _, header := range letter.Headers {
			h[strings.TrimPrefix(header.Key, "__connect.errors.")] = string(header.Value)
		}
		letters = append(letters, strings.Join(
			[]string{
				string(letter.Value), h["topic"], h["partition"], h["offset"], h["connector.name"], h["task.id"],
				h["stage"],
			},
			" ",
		))
	}
	equal(t, letters, []string{"{bad in 0 1 c 0 VALUE_CONVERTER", `"reject" in 0 2 c 0 TASK_PUT`})
	awaitBody(t, w.URL, "/connectors/c/offsets", `{"kafka_offset":4}`)
	equal(t, metric(t, metrics, "ottla_connect_task_dead_letters_total", "c"), 2)
	equal(t, metric(t, metrics, "ottla_connect_task_records_total", "c"), 1)
	equal(t, metric(t, metrics, "kafka_connect_worker_connector_failed_task_count", "c"), 0)
	equal(t, metric(t, metrics, "kafka_connect_connector_status", "running"), 1)
}

func metric(t *testing.T, registry *prometheus.Registry, name, label string) float64 {
	t.Helper()
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		for _, m := range family.Metric {
			for _, l := range m.Label {
				if family.GetName() == name && l.GetValue() == label {
					return m.GetGauge().GetValue() + m.GetCounter().GetValue()
				}
			}
		}
	}
	t.Fatalf("no metric %s with label %s", name, label)
	return 0
}

func TestAFailedSourceRecoversAndRevealsNoSecret(t *testing.T) {
	r := newRig(t)
	r.limit = 1
	r.broken = errors.New("access denied")
	secrets := filepath.Join(t.TempDir(), "secrets")
	os.WriteFile(secrets, []byte("pw=from-the-file\n"), 0o600)
	w := r.start()
	for name, pass := range (props{"literal": "open-sesame", "provided": "${file:" + secrets + ":pw}"}) {
		w.Do("PUT", "/connectors/"+name+"/config", counter("pass", pass), nil)
		equal(t, awaitStatus(w, name, all(1, "FAILED")).Tasks[0].Trace, "password [hidden]: access denied")
	}
	r.locked(func() { r.broken = nil })
	task := awaitStatus(w, "provided", all(1, "RUNNING")).Tasks[0]
	equal(t, []string{task.Trace, task.Details.LastError}, []string{"", "password [hidden]: access denied"})
	_, tasks := call(t, w.URL, "GET", "/connectors/provided/tasks", "")
	contains(t, tasks, "${file:")
	contains(t, w.Log(), "logging in with [hidden]")
	if log := w.Log(); strings.Contains(log, "open-sesame") || strings.Contains(log, "from-the-file") {
		t.Fatal("the log has a secret")
	}
}

func TestTransformsApplyInOrderUnderTheirPredicates(t *testing.T) {
	r := newRig(t)
	step := func(cfg connect.Config) transformFunc {
		return func(record *connect.Record) (bool, error) {
			record.Value = fmt.Sprint(record.Value, cfg.String("text"))
			return cfg.String("text") != "", nil
		}
	}
	plugins := r.plugins().With(connect.Plugins{
		Transforms: []connect.Plugin[connect.Transform]{{
			Class: "test.Append", Config: connect.ConfigDef{{Name: "text"}},
			New: func(env connect.Env) (connect.Transform, error) { return step(env.Config), nil },
		}},
		Predicates: []connect.Plugin[connect.Predicate]{
			{Class: "test.IsOne", New: func(connect.Env) (connect.Predicate, error) { return isOne{}, nil }},
		},
	})
	r.setLimit(3)
	w := workertest.Start(t, r.props, plugins)
	chain := []string{
		"predicates", "one", "predicates.one.type", "IsOne", "transforms", "b,a",
		"transforms.a.type", "Append", "transforms.a.text", "a", "transforms.a.predicate", "one",
		"transforms.a.negate", "true",
		"transforms.b.type", "Append", "transforms.b.text", "b",
	}
	w.Put("source", with(counter(chain...), "topic", "in"))
	equal(t, r.values("in", 3), []string{"0:0ba", "0:1b", "0:2ba"})
	w.Put(
		"sink",
		sink(
			"predicates", "one",
			"predicates.one.type", "IsOne",
			"transforms", "drop",
			"transforms.drop.type", "Append",
			"transforms.drop.predicate", "one",
		),
	)
	r.awaitReceived("0:0ba", "0:2ba")
	awaitBody(t, w.URL, "/connectors/sink/status", `"filtered":1`)
}

type transformFunc func(*connect.Record) (bool, error)

func (f transformFunc) Apply(r *connect.Record, _ *connect.Origin) (bool, error) { return f(r) }

type isOne struct{}

func (isOne) Test(r *connect.Record) bool { return strings.HasPrefix(r.Value.(string), "0:1") }

// script returns a source connector "Script" that runs f.
func script(f func(context.Context, connect.SourceTask) error) connect.Plugins {
	return connect.Plugins{Connectors: []connect.Connector{{
		Class:  "test.Script",
		Source: func(ctx context.Context, _ connect.Env, task connect.SourceTask) error { return f(ctx, task) },
	}}}
}

// runScript runs f as a source with worker.Run until it finishes or fails.
func (r *rig) runScript(config props, f func(context.Context, connect.SourceTask) error) (task worker.TaskStatus) {
	r.Helper()
	ctx, cancel := context.WithTimeout(r.Context(), testbed.Timeout)
	defer cancel()
	cfg := workertest.Config(with(r.props, "ottla.restart.backoff.ms", "600000"), script(f))
	if err := worker.Run(ctx, cfg, with(config, "name", "c", "connector.class", "Script"), func(s worker.Status) {
		if len(s.Tasks) > 0 {
			if task = s.Tasks[0]; task.State.State == "FAILED" {
				cancel()
			}
		}
	}); err != nil {
		r.Fatal(err)
	}
	return task
}

func TestTopicCreationAndPartitioning(t *testing.T) {
	r := newRig(t)
	var mu sync.Mutex
	partitions := map[string]int32{}
	task := r.runScript(props{
		"topic.creation.default.partitions":     "2",
		"topic.creation.groups":                 "wide",
		"topic.creation.wide.include":           "wide.*",
		"topic.creation.wide.exclude":           "wide-not",
		"topic.creation.wide.partitions":        "7",
		"topic.creation.wide.max.message.bytes": "2000",
	}, func(ctx context.Context, task connect.SourceTask) error {
		// Together, the records of one key exceed max.message.bytes many times.
		for range 30 {
			for _, record := range []connect.Record{
				{Topic: "wide", Key: "21"},
				{Topic: "wide", Key: "foobar"},
				{Topic: "wide", Key: "abc"},
				{Topic: "wide", Key: "explicit", Partition: 5, HasPartition: true},
				{Topic: "wide-not", Key: "21"},
			} {
				record.Value = strings.Repeat("x", 300)
				if err := task.Emit(ctx, &connect.SourceRecord{Record: record, Done: func(at connect.Origin, _ error) {
					mu.Lock()
					defer mu.Unlock()
					partitions[fmt.Sprint(record.Topic, "/", record.Key)] = at.Partition
				}}); err != nil {
					return err
				}
			}
		}
		return nil
	})
	equal(t, []any{task.Trace, task.Details.Records}, []any{"", 150})
	murmur2 := func(hash, n int32) int32 { return hash & math.MaxInt32 % n } // of the hashes that Java computes
	equal(t, partitions, map[string]int32{
		"wide/21": murmur2(-973932308, 7), "wide/foobar": murmur2(-790332482, 7), "wide/abc": murmur2(479470107, 7),
		"wide/explicit": 5, "wide-not/21": murmur2(-973932308, 2),
	})
	topics, _ := r.admin.ListTopics(t.Context())
	equal(t, []int{len(topics["wide"].Partitions), len(topics["wide-not"].Partitions)}, []int{7, 2})
}

func TestSourceErrors(t *testing.T) {
	emit := func(records ...connect.Record) func(context.Context, connect.SourceTask) error {
		return func(ctx context.Context, task connect.SourceTask) error {
			for i, record := range records {
				position := connect.Position{Partition: `{"p":1}`, Offset: counted{i + 1}}
				if err := task.Emit(ctx, &connect.SourceRecord{Record: record, Position: position}); err != nil {
					return err
				}
			}
			return nil
		}
	}
	stored := func(r *rig) (at counted) {
		r.runScript(props{}, func(ctx context.Context, task connect.SourceTask) error {
			_, err := task.Offset(ctx, `{"p":1}`, &at)
			return err
		})
		return at
	}
	good := connect.Record{Topic: "out", Value: "v"}
	large := connect.Record{Topic: "out", Value: strings.Repeat("x", 2<<20)}
	t.Run("a record that is too large fails the task at its position", func(t *testing.T) {
		r := newRig(t)
		contains(t, r.runScript(props{}, emit(good, large, good)).Trace, `source partition {"p":1}, offset {"next":2}`,
			"record too large", "max.request.size")
		equal(t, stored(r), counted{1})
	})
	t.Run("tolerated records advance the offset", func(t *testing.T) {
		r := newRig(t)
		d := r.runScript(props{"errors.tolerance": "all"}, emit(large, good, connect.Record{Topic: "a b"})).Details
		equal(t, []any{d.Records, d.Skipped, d.Finished, stored(r)}, []any{1, 2, true, counted{3}})
	})
	t.Run("no offset is committed beyond a lost record", func(t *testing.T) {
		r := newRig(t)
		lost := connect.Record{Topic: "out", Partition: 9, HasPartition: true}
		contains(t, r.runScript(props{"errors.tolerance": "all"}, emit(lost, good)).Trace,
			"cannot produce to topic out")
		equal(t, stored(r), counted{})
	})
	t.Run("a retriable error is never skipped", func(t *testing.T) {
		contains(
			t,
			newRig(t).runScript(
				props{"errors.tolerance": "all"},
				func(_ context.Context, task connect.SourceTask) error {
					return task.Reject("row 1", connect.Retriable{Err: errors.New("unreachable")})
				},
			).Trace,
			"row 1",
			"unreachable",
		)
	})
	t.Run("a panic fails only the task", func(t *testing.T) {
		contains(t,
			newRig(t).runScript(props{}, func(context.Context, connect.SourceTask) error { panic("bug") }).Trace,
			"panic: bug")
	})
	t.Run("a transaction that ends without a position is aborted", func(t *testing.T) {
		r := newRig(t)
		r.props["exactly.once.source.support"] = "enabled"
		var outcome error
		r.runScript(
			props{"transaction.boundary": "interval", "transaction.boundary.interval.ms": "600000"},
			func(ctx context.Context, task connect.SourceTask) error {
				emit(good)(ctx, task)
				task.Emit(ctx, &connect.SourceRecord{
					Record: good,
					Done:   func(_ connect.Origin, err error) { outcome = err },
				})
				return errors.New("crash")
			},
		)
		r.produce("out", "after")
		equal(t, []any{r.values("out", 1), stored(r), outcome != nil}, []any{[]string{"after"}, counted{}, true})
	})
}

func TestRunResumesAndUsesItsOwnOffsetsTopic(t *testing.T) {
	r := newRig(t)
	config := counter("name", "c", "finish", "true")
	for i, topic := range []string{"", "own-offsets", "own-offsets", ""} {
		r.setLimit(i + 1)
		err := worker.Run(t.Context(), workertest.Config(r.props, r.plugins()),
			with(config, "offsets.storage.topic", topic), nil)
		if err != nil {
			t.Fatal(err)
		}
	}
	equal(t, r.values("out", 4), []string{"0:0", "0:1", "0:2", "0:3"})
	equal(t, r.values("own-offsets", 2), []string{`{"next":2}`, `{"next":3}`})
	err := worker.Run(t.Context(), workertest.Config(r.props, r.plugins()), with(config, "tasks.max", "0"), nil)
	contains(t, fmt.Sprint(err), "tasks.max")
}

func TestNothingIsCommittedBeyondWhatASinkHasBuffered(t *testing.T) {
	r := newRig(t)
	r.hold = 1
	r.produce("in", "a", "b", "c")
	w := r.start()
	w.Put("c", sink())
	r.awaitReceived("a", "b", "c")
	w.Stop()
	r.locked(func() { r.hold = 0 })
	w = r.start()
	r.awaitReceived("a", "b", "c", "b", "c")
	awaitBody(t, w.URL, "/connectors/c/offsets", `{"kafka_offset":3}`)
}

type blocked struct{}

func (blocked) Close() error { return nil }
func (blocked) Put(ctx context.Context, _ []*connect.SinkRecord) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestABlockedSinkReportsItsWaitAndAGrowingLag(t *testing.T) {
	testbed.Require(t)
	r := newRig(t)
	w := workertest.Start(
		t,
		with(r.props, "task.shutdown.graceful.timeout.ms", "100"),
		connect.Plugins{Connectors: []connect.Connector{{
			Class: "Memory",
			Sink:  func(context.Context, connect.Env, connect.SinkTask) (connect.Sink, error) { return blocked{}, nil },
		}}},
	)
	r.produce("in", "a")
	w.Put("c", props{"connector.class": "Memory", "topics.regex": "i."})
	awaitBody(t, w.URL, "/connectors/c/status", `"lag":1,"waiting_for":"the connector, to write records"`)
	r.produce("in", "b", "c")
	awaitBody(t, w.URL, "/connectors/c/status", `"lag":3`)
}

func TestARetriableErrorIsRetriedFromTheOriginalRecord(t *testing.T) {
	r := newRig(t)
	calls := 0
	flaky := transformFunc(func(record *connect.Record) (bool, error) {
		record.Value = fmt.Sprint(record.Value, "!")
		if calls++; calls < 3 {
			return false, connect.Retriable{Err: errors.New("unreachable")}
		}
		return true, nil
	})
	r.setLimit(1)
	w := workertest.Start(t, r.props, r.plugins().With(connect.Plugins{Transforms: []connect.Plugin[connect.Transform]{{
		Class: "Flaky", New: func(connect.Env) (connect.Transform, error) { return flaky, nil },
	}}}))
	w.Put(
		"c",
		counter(
			"transforms", "t",
			"transforms.t.type", "Flaky",
			"errors.retry.timeout", "-1",
			"errors.retry.delay.max.ms", "1",
		),
	)
	equal(t, []any{r.values("out", 1), w.Status("c").Tasks[0].Details.Failures}, []any{[]string{"0:0!"}, 0})
}

func TestAnExactlyOnceSourceWritesToAnotherCluster(t *testing.T) {
	r := newRig(t)
	other := newCluster(t).Bootstrap()[0]
	cfg := workertest.Config(with(r.props, "exactly.once.source.support", "enabled"), r.plugins())
	cfg.ClientOptions = []kgo.Opt{kgo.SeedBrokers(r.bootstrap)} // would redirect the producer if it got them
	for limit := 1; limit <= 2; limit++ {
		r.setLimit(limit)
		config := counter(
			"name", "c",
			"finish", "true",
			"producer.override.bootstrap.servers", other,
			"admin.override.bootstrap.servers", other,
		)
		if err := worker.Run(t.Context(), cfg, config, nil); err != nil {
			t.Fatal(err)
		}
	}
	equal(t, string(testbed.Consume(t, other, "out", 2)[1].Value), "0:1")
	equal(t, string(testbed.Consume(t, other, "g-offset", 2)[1].Value), `{"next":2}`)
}

func TestTheWorkersCredentialsGoOnlyToItsOwnCluster(t *testing.T) {
	r := newRig(t)
	var got []string
	probe := connect.Connector{
		Class:  "Probe",
		Source: r.count,
		Validate: func(_ context.Context, env connect.Env) []connect.Problem {
			for _, properties := range []props{
				nil, {"bootstrap.servers": testbed.FreeAddr(t)}, {"sasl.mechanism": "SCRAM-SHA-256"},
			} {
				opts, err := env.Host.KafkaOptions(properties)
				if err != nil {
					got = append(got, "error")
					continue
				}
				cl, _ := kgo.NewClient(opts...) // it does not connect before a request
				mechanisms, _ := cl.OptValue(kgo.SASL).([]sasl.Mechanism)
				got = append(got, fmt.Sprint(len(mechanisms)))
				cl.Close()
			}
			return []connect.Problem{{Property: "done"}}
		},
	}
	cfg := workertest.Config(
		with(r.props, "producer.security.protocol", "SASL_PLAINTEXT", "producer.sasl.mechanism", "PLAIN",
			"producer.sasl.jaas.config", `org.apache.kafka.common.security.plain.PlainLoginModule required username="u" password="p";`),
		connect.Plugins{Connectors: []connect.Connector{probe}},
	)
	contains(t, fmt.Sprint(worker.Run(t.Context(), cfg, props{"name": "c", "connector.class": "Probe"}, nil)), "done")
	equal(t, got, []string{"1", "0", "error"})
}
