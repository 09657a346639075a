package console_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

func TestTheOverviewCountsAFencedBrokerAndShowsItsFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // the checks of silent brokers must end within the bubble
		c := memcluster.Start(t, 1, memcluster.Props{"ottla.rebalance.enable": "false", "min.insync.replicas": "1"})
		c.Start(c.Add(2, memcluster.Broker), c.Add(3, memcluster.Broker))
		for topic, partitions := range map[string]int32{"orders": 3, "_ottla_sql": 5} {
			if _, err := c.Admin().CreateTopic(c.Context(), partitions, 3, nil, topic); err != nil {
				t.Fatal(err)
			}
		}
		c.Node(3).Disk.SetSpace(1)
		defer c.Node(3).Disk.SetSpace(1 << 40)
		c.Client().Produce(c.Context(), &kgo.Record{Topic: "orders", Value: make([]byte, 600_000)}, nil)
		c.Node(2).Kill()
		wait.Until(t, "both brokers to be fenced", func() bool {
			full, _ := c.Node(1).Image().Broker(3)
			down, _ := c.Node(1).Image().Broker(2)
			return full.Fenced && down.Fenced
		})
		consoleOf(t, c.Node(1)).Await("/", "8 of 8 partitions are under-replicated, and 1 of 3 brokers is live",
			"5 of them internal", "Broker 3 …/data Full", "Broker 2 No response")

		// A replica that a move adds does not make its partition under-replicated.
		var solo kadm.AlterPartitionAssignmentsReq
		solo.Assign("solo", 0, []int32{1, 2})
		if _, err := c.Admin().CreateTopic(c.Context(), 1, 1, nil, "solo"); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Admin().AlterPartitionAssignments(c.Context(), solo); err != nil {
			t.Fatal(err)
		}
		consoleOf(t, c.Node(1)).Await("/", "8 of 9 partitions are under-replicated", "Moves in progress")
	})
}
