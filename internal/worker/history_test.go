package worker_test

import (
	"context"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
	"ottla.dev/ottla/internal/worker/store"
)

func TestARecordThatNeedsHistoryStopsCompaction(t *testing.T) {
	r := newRig(t)
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(r.props["bootstrap.servers"], ",")...))
	equal(t, err, nil)
	defer client.Close()
	admin := kadm.NewClient(client)
	configs := map[string]*string{"cleanup.policy": new("compact"), "retention.ms": new("60000")}
	_, err = admin.CreateTopics(t.Context(), 1, 1, configs, "whole", "partial")
	equal(t, err, nil)
	source := func(ctx context.Context, _ connect.Env, task connect.SourceTask) error {
		for _, topic := range []string{"whole", "partial"} {
			record := connect.Record{Topic: topic, Key: "k", Value: "v"}
			err := task.Emit(ctx, &connect.SourceRecord{Record: record, NeedsHistory: topic == "partial"})
			if err != nil {
				return err
			}
		}
		<-ctx.Done()
		return nil
	}
	w := workertest.Start(t, r.props,
		connect.Plugins{Connectors: []connect.Connector{{Class: "test.HistorySource", Source: source}}})
	w.Put("c", props{
		"connector.class": "test.HistorySource",
		"key.converter":   "StringConverter",
		"value.converter": "StringConverter",
	})
	awaitStatus(w, "c", func(s worker.Status) bool { return s.Total().Records == 2 })
	equal(t, store.TopicConfig(t.Context(), admin, "whole", "cleanup.policy"), "compact")
	equal(t, store.TopicConfig(t.Context(), admin, "partial", "cleanup.policy"), "delete")
	equal(t, store.TopicConfig(t.Context(), admin, "partial", "retention.ms"), "-1")
}
