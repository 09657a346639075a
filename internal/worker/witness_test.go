package worker_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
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
			_, err := r.admin.DeleteTopic(r.Context(), topic)
			r.check(err)
			r.cluster.CreateTopic(topic, 1, memcluster.Props{"cleanup.policy": "compact"})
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
