package node_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// newLagCluster returns a cluster with the topic t, of which each node has one partition with four records.
func newLagCluster(t *testing.T) *cluster {
	c := newWatchedCluster(t)
	if _, err := c.Admin().CreateTopic(t.Context(), 3, 1, nil, "t"); err != nil {
		t.Fatal(err)
	}
	producer := c.Client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for i := range int32(12) {
		if err := producer.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Partition: i % 3}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

func lagSeries(group string) string { return fmt.Sprintf(`ottla_group_lag{group=%q,topic="t"}`, group) }

// awaitLag waits until a node reports a group's lag in the topic t, and returns that node.
func (c *cluster) awaitLag(group, want string) (coordinator *memcluster.Node) {
	c.T.Helper()
	wait.Within(c.T, time.Minute, "the lag of "+group, func() error {
		var got []string
		for _, coordinator = range c.Nodes {
			lag := metricsOf(coordinator).value(lagSeries(group))
			if lag == want {
				return nil
			}
			got = append(got, lag)
		}
		return fmt.Errorf("the nodes report %q, want %s", got, want)
	})
	return coordinator
}

func (c *cluster) commitFirstPartition(group string, offset int64) {
	c.T.Helper()
	offsets := kadm.Offsets{"t": {0: {Topic: "t", At: offset, LeaderEpoch: -1}}}
	adm := c.Admin()
	wait.For(c.T, "a commit", func() error { return adm.CommitAllOffsets(c.T.Context(), group, offsets) })
}

func TestGroupLagCountsPartitionsWithoutACommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLagCluster(t)
		c.commitFirstPartition("some", 4)
		c.awaitLag("some", "8")

		starts := kadm.Offsets{"t": {1: {Topic: "t", Partition: 1, At: 1}, 2: {Topic: "t", Partition: 2, At: 2}}}
		if _, err := c.Admin().DeleteRecords(t.Context(), starts); err != nil {
			t.Fatal(err)
		}
		c.awaitLag("some", "5")

		c.Client(kgo.ConsumerGroup("none"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit())
		page := metricsOf(c.awaitLag("none", "9"))
		if sum := page.value(`ottla_group_committed_offset{group="none",topic="t"}`); sum != "" {
			t.Errorf("a group without commits has the committed offset %s", sum)
		}
	})
}

func TestUnknownGroupLagIsNaN(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLagCluster(t)
		c.commitFirstPartition("g", 1)
		coordinator := c.awaitLag("g", "11")
		leader := c.Nodes[0]
		if leader == coordinator {
			leader = c.Nodes[1]
		}
		c.Net.Cut(coordinator.Host, leader.Host, true)
		if lag := metricsOf(coordinator).value(lagSeries("g")); lag != "NaN" {
			t.Errorf("the lag is %q while a leader does not respond, want NaN", lag)
		}
		c.Net.Cut(coordinator.Host, leader.Host, false)
		c.awaitLag("g", "11")
	})
}
