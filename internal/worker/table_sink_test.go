package worker_test

import (
	"context"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
)

// tableSink keeps a table unless its connector is named "log".
type tableSink struct{ name string }

func (tableSink) Put(context.Context, []*connect.SinkRecord) error { return nil }
func (tableSink) Close() error                                     { return nil }

func (s tableSink) NeedsAllRows(context.Context, string) (bool, error) { return s.name != "log", nil }

func TestATableSinkStartsOnlyOnACompleteTopic(t *testing.T) {
	r := newRig(t)
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(r.props["bootstrap.servers"], ",")...))
	equal(t, err, nil)
	defer client.Close()
	admin := kadm.NewClient(client)
	_, err = admin.CreateTopics(t.Context(), 1, 1, nil, "events", "expired", "plain")
	equal(t, err, nil)
	const event = `{"before":null,"after":{"id":1},"op":"r","source":{"name":"shop","db":"db","table":"t"}}`
	produce := func(topic, value string, headers ...kgo.RecordHeader) {
		record := &kgo.Record{Topic: topic, Key: []byte("1"), Value: []byte(value), Headers: headers}
		equal(t, client.ProduceSync(t.Context(), record).FirstErr(), nil)
	}
	w := workertest.Start(t, with(r.props, "ottla.restart.backoff.ms", "20", "ottla.restart.backoff.max.ms", "50"),
		connect.Plugins{Connectors: []connect.Connector{{
			Class: "test.TableSink",
			Sink: func(_ context.Context, env connect.Env, _ connect.SinkTask) (connect.Sink, error) {
				return tableSink{env.Connector}, nil
			},
		}}})
	config := func(topic string, more ...string) props {
		return with(props{
			"connector.class": "test.TableSink", "topics": topic,
			"key.converter": "StringConverter", "value.converter": "StringConverter",
		}, more...)
	}
	put := func(name, topic string, more ...string) { w.Put(name, config(topic, more...)) }
	awaitRecords := func(name string, n int64) {
		awaitStatus(w, name, func(s worker.Status) bool { return s.Total().Records == n })
	}
	awaitRefusal := func(name string) {
		status := awaitStatus(w, name, all(1, "FAILED"))
		contains(t, status.Tasks[0].Trace, "is incomplete", "`ottla connect snapshot shop db.t`", "allow.partial.table")
		equal(t, status.Total().Records, int64(0))
	}
	produce("events", event)
	produce("events", event)
	produce("expired", event)
	produce("plain", `{"id":1}`)
	produce("plain", `{"id":2}`)
	put("early", "events")
	awaitRecords("early", 2)

	var before kadm.Offsets
	for _, topic := range []string{"events", "expired", "plain"} {
		before.AddOffset(topic, 0, 1, -1)
	}
	_, err = admin.DeleteRecords(t.Context(), before)
	equal(t, err, nil)
	put("early", "events", "errors.log.enable", "true") // restarts it
	// Put would wait for RUNNING, which this task shows only until its first record.
	w.Do("PUT", "/connectors/tardy/config", config("events"), nil)
	put("waiting", "expired")
	put("partial", "events", "ottla.allow.partial.table", "true")
	put("log", "events")
	put("rows", "plain")
	awaitRefusal("tardy")
	for _, name := range []string{"partial", "log", "rows"} {
		awaitRecords(name, 1)
	}
	produce("expired", event)
	awaitRefusal("waiting")
	produce("events", event)
	awaitRecords("early", 1)

	produce("events", event, kgo.RecordHeader{Key: change.CompleteHeader, Value: []byte("0:3")})
	awaitRecords("tardy", 3)
}
