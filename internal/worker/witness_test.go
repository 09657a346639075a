package worker_test

import (
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/worker"
)

func TestAWorkerNoticesTopicsThatWereCreatedAgainWhileNoneRan(t *testing.T) {
	lossTest(t, 1, func(r *lossRig) {
		r.configure()
		client := r.cluster.Client()
		offset := &kgo.Record{Topic: "connect-offsets", Key: []byte(`["s",{}]`), Value: []byte("{}")}
		r.check(client.ProduceSync(r.Context(), offset).FirstErr())
		wait.Until(r.T, "the offset has a witness", func() (found bool) {
			_, err := statetopic.Read(r.Context(), client, "connect-status", settled, func(record *kgo.Record) {
				found = found || string(record.Key) == "status-witness-connect-offsets"
			})
			r.check(err)
			return found
		})
		r.check(r.worker.Close(r.Context()))

		topics := []string{"connect-configs", "connect-offsets"}
		for _, topic := range topics {
			r.recreate(topic)
		}
		r.startWorker()
		for _, topic := range topics {
			var gap *statetopic.Gap
			wait.Until(r.T, "the loss of "+topic+" is marked", func() bool {
				gap, _ = statetopic.Read(r.Context(), client, topic, settled, func(*kgo.Record) {})
				return gap != nil
			})
			contains(r.T, gap.Problem(), "created again while no instance ran")
		}
	})
}

// recreate replaces a compacted topic with an empty one.
func (r *lossRig) recreate(topic string) {
	_, err := r.admin.DeleteTopic(r.Context(), topic)
	r.check(err)
	r.cluster.CreateTopic(topic, 1, memcluster.Props{"cleanup.policy": "compact"})
}

// problemOf returns the loss that is marked in a topic, or "".
func (r *lossRig) problemOf(topic string) string {
	gap, err := statetopic.Read(r.Context(), r.cluster.Client(), topic, settled, func(*kgo.Record) {})
	r.check(err)
	if gap == nil {
		return ""
	}
	return gap.Problem()
}

// emitOnce is a source that stores an offset and finishes.
func emitOnce(ctx context.Context, _ connect.Env, task connect.SourceTask) error {
	position := connect.Position{Partition: connect.NewSourcePartition(map[string]any{"id": 0}), Offset: counted{1}}
	return task.Emit(ctx, &connect.SourceRecord{Record: connect.Record{Topic: "in", Value: "v"}, Position: position})
}

func TestRunNoticesAnOffsetsTopicThatWasCreatedAgainWhileNoneRan(t *testing.T) {
	for _, topic := range []string{"g-offsets", "own"} {
		t.Run(topic, func(t *testing.T) {
			lossTest(t, 1, func(r *lossRig) {
				run := func() string {
					var log strings.Builder
					cfg := r.workerConfig()
					cfg.Properties["group.id"] = "g"
					cfg.Log = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
					config := props{"name": "c", "connector.class": "Once", "offsets.storage.topic": topic}
					r.check(worker.Run(r.Context(), cfg, config, nil))
					return log.String()
				}
				equal(r.T, run(), "")
				r.recreate(topic)
				for range 2 {
					contains(r.T, run(), topic+" was truncated or deleted", "created again while no instance ran")
				}
				accept := (&statetopic.Gap{Topic: topic}).Accept()
				r.check(r.producer().ProduceSync(r.Context(), accept).FirstErr())
				equal(r.T, run()+run(), "")
			})
		})
	}
}

func TestATaskNoticesThatItsOwnOffsetsTopicWasCreatedAgain(t *testing.T) {
	lossTest(t, 1, func(r *lossRig) {
		r.configure("connector.class", "Once", "offsets.storage.topic", "own")
		r.restartWorker()
		equal(r.T, r.problemOf("own"), "")
		r.whileStopped(func() { r.recreate("own") })
		contains(r.T, r.problemOf("own"), "created again while no instance ran")
	})
}

func TestADeletedConnectorsOffsetsTopicMayBeDeleted(t *testing.T) {
	lossTest(t, 1, func(r *lossRig) {
		r.configure("connector.class", "Once", "offsets.storage.topic", "own")
		var witness *kgo.Record
		_, err := statetopic.Read(r.Context(), r.cluster.Client(), "connect-status", settled, func(found *kgo.Record) {
			if string(found.Key) == "status-witness-own:connector-c" {
				witness = &kgo.Record{Topic: found.Topic, Key: bytes.Clone(found.Key), Value: bytes.Clone(found.Value)}
			}
		})
		r.check(err)
		r.call(http.MethodDelete, "", nil)
		r.check(r.producer().ProduceSync(r.Context(), witness).FirstErr()) // as a task that stops late does
		r.recreate("own")
		r.configure("connector.class", "Once", "offsets.storage.topic", "own")
		equal(r.T, r.problemOf("own"), "")
	})
}
