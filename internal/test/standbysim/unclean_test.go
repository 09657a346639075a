package standbysim

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

func TestAFormerLeaderGetsBackWhatItHadCompactedWithLostRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 3, memcluster.Props{
			"default.replication.factor": "2", "min.insync.replicas": "1", "auto.leader.rebalance.enable": "false",
			"log.roll.ms": "1000", "log.cleaner.backoff.ms": "1000", "log.initial.task.delay.ms": "0",
		})
		c.CreateTopic(table, 1, topicKind{compacted: true}.configs())
		client := c.Client(kgo.DisableIdempotentWrite())
		write := func(key, value string) {
			if err := client.ProduceSync(c.Context(), newRecord(partition{Topic: table}, key, value)).
				FirstErr(); err != nil {
				t.Fatal(err)
			}
			elapse(3 * time.Second)
		}
		leader := c.Leader(table, 0)
		follower := leader
		for _, id := range leader.ISR(table, 0) {
			if int32(id) != leader.ID {
				follower = c.Node(int32(id))
			}
		}
		write("key", "kept")
		c.Stop(follower)
		write("key", "lost")
		write("other", "lost")
		write("other", "lost")
		leader.Kill()
		c.Start(follower)
		wait.Until(t, "an unclean election", func() bool {
			_, _ = kadm.NewClient(client).
				ElectLeaders(c.Context(), kadm.ElectLiveReplica, kadm.TopicsSet{table: {0: {}}})
			return follower.LeaderOf(table, 0) == model.NodeID(follower.ID)
		})
		c.Start(leader)
		wait.Until(t, "both replicas", func() bool { return len(follower.ISR(table, 0)) == 2 })
		c.Stop(follower)
		write("other", "new")
		first := c.Client(kgo.ConsumeTopics(table)).PollFetches(c.Context()).Records()
		if len(first) == 0 || string(first[0].Value) != "kept" {
			t.Errorf("the first records are %v, want the value kept", first)
		}
	})
}
