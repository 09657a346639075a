package standbysim

import (
	"cmp"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

func TestAFormerLeaderGetsBackWhatItHadCompactedWithLostRecords(t *testing.T) {
	t.Run("with the same log start", func(t *testing.T) { formerLeaderReturns(t, 0) })
	t.Run("with its own log start inside a batch", func(t *testing.T) { formerLeaderReturns(t, 1) })
}

// formerLeaderReturns has the first leader delete the records below start, of which its successor never learns.
func formerLeaderReturns(t *testing.T, start int64) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 3, memcluster.Props{
			"default.replication.factor": "2", "min.insync.replicas": "1", "auto.leader.rebalance.enable": "false",
			"log.roll.ms": "1000", "log.cleaner.backoff.ms": "1000", "log.initial.task.delay.ms": "0",
		})
		configs := topicKind{compacted: true}.configs()
		configs["cleanup.policy"] = "compact,delete"
		c.CreateTopic(table, 1, configs)
		client := c.Client(kgo.DisableIdempotentWrite(), kgo.ProducerLinger(time.Second))
		write := func(key, value string, otherKeys ...string) {
			batch := []*kgo.Record{newRecord(partition{Topic: table}, key, value)}
			for _, other := range otherKeys {
				batch = append(batch, newRecord(partition{Topic: table}, other, value))
			}
			if err := client.ProduceSync(c.Context(), batch...).FirstErr(); err != nil {
				t.Fatal(err)
			}
			bubble.Elapse(3 * time.Second)
		}
		leader := c.Leader(table, 0)
		follower := leader
		for _, id := range leader.ISR(table, 0) {
			if int32(id) != leader.ID {
				follower = c.Node(int32(id))
			}
		}
		write("key", "kept", "second", "third")
		c.Stop(follower)
		var below kadm.Offsets
		below.AddOffset(table, 0, start, -1)
		deleted, err := kadm.NewClient(client).DeleteRecords(c.Context(), below)
		if err := cmp.Or(err, deleted.Error()); err != nil {
			t.Fatal(err)
		}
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
