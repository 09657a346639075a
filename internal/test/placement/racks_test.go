package placement_test

import (
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/memcluster"
)

// narrow counts the partitions of a topic that have two replicas in one rack.
func (c cluster) narrow(name string) (n int) {
	topic, _ := c.Running().Image().Topic(name)
	for _, p := range topic.Partitions() {
		racks := map[string]bool{}
		for _, id := range p.Replicas {
			racks[c.Node(int32(id)).Props["broker.rack"]] = true
		}
		if len(racks) < len(p.Replicas) {
			n++
		}
	}
	return n
}

func TestRacksThatComeLaterAreReportedAndUsed(t *testing.T) {
	run(t, "- - - -", func(c cluster) {
		c.Start(c.Nodes...)
		c.must("topic create orders --partitions 16 --replication-factor 2")
		c.must("cluster reassign orders --replication-factor 3 --execute") // which pins nothing
		c.must("kafka-topics --create --topic chosen --replica-assignment 1:4:2")
		c.must("kafka-topics --alter --topic chosen --partitions 2 --replica-assignment 1:4:2,4:1:3")
		c.must("topic create moved --partitions 1 --replication-factor 3")
		c.must("cluster reassign moved --to 1,4,3 --execute")

		c.setRacks("a b c a")
		c.restart(1, 4, 2)
		c.want("cluster health", 0, `broker.rack is not set on 1 broker \(3\)`)
		c.stays(longEnough)

		c.restart(3, controllerID)
		c.want("cluster health", 0, `fewer racks than possible \(first: orders-.*automatic rebalancing moves them`)
		c.await("the repair", func() bool { return c.narrow("orders") == 0 })
		c.stays(longEnough)
		c.want("cluster health", 0, `\t3 partitions with replicas in fewer racks.*reassign chosen --unpin`)

		c.want("cluster reassign chosen --unpin --execute", 0, "unpinned 2 partitions")
		c.await("the repair", func() bool { return c.narrow("chosen") == 0 })
		c.want("cluster reassign --unpin", 0, "^moved\t0\t1,4,3\t1,4,3\ndry run")
	})
}

func TestRepairsObeyTheSwitchAndTheRate(t *testing.T) {
	run(t, "a a b", func(c cluster) {
		c.Props["ottla.rebalance.rate"] = "50000"
		c.Start(c.Nodes...)
		const set = "kafka-configs --alter --entity-type brokers --entity-default --add-config "
		c.must(set + "ottla.rebalance.enable=false")
		c.must("kafka-topics --create --topic orders --replica-assignment 1:2")
		c.fill(c.producer(), "orders", 0, 20_000_000)
		c.must("cluster reassign orders --unpin --execute")
		c.stays(longEnough)
		c.want("cluster health", 0, "fewer racks.*ottla.rebalance.enable is false")

		c.must(set + "ottla.rebalance.enable=true")
		c.await("the move", func() bool { return len(c.stored("ottla.repair")) > 0 })
		c.restart(controllerID)
		c.stays(20 * time.Second)
		c.want("cluster status", 0, "move\torders\t0\t1,2\t3\t2\tracks\n")

		c.must("cluster reassign orders --cancel --execute")
		c.stays(longEnough)
		if notes := c.stored("ottla.repair"); len(notes) > 0 {
			c.T.Errorf("the notes %v remain", notes)
		}
	})
}

func TestADrainKeepsTheRacksOrSaysSo(t *testing.T) {
	run(t, "a a b b", func(c cluster) {
		c.Start(c.Nodes...)
		c.must("topic create orders --partitions 8 --replication-factor 2")
		c.Stop(c.Node(3), c.Node(4))
		c.stays(longEnough)

		c.Start(c.Node(3))
		c.settle()
		c.want("cluster drain 3 --execute", 3, "keep a partition in its racks is down")
		c.Start(c.Node(4))
		printed := c.must("cluster drain 3 --execute")
		if c.narrow("orders") > 0 || strings.Contains(printed, "fewer") {
			c.T.Fatalf("the drain has narrowed the spread:\n%s", printed)
		}
		c.must("cluster reassign orders --partition 0,1,2,3,4,5 --to 1,4 --execute") // which pins them
		c.settle()
		c.want("cluster drain 4 --execute",
			0, `leaves 8 partitions in fewer racks \(first: orders-\d, in 1 instead of 2`)

		c.restart(4)
		c.want("cluster health", 0, "broker 4 is still drained.*leaves 8 partitions in fewer racks.*cluster add 4")
		c.must("cluster add 4 --execute")
		if printed := c.must("cluster health"); c.narrow("orders") > 0 || strings.Contains(printed, "broker 4") {
			c.T.Errorf("%d partitions are narrow, and the problems are\n%s", c.narrow("orders"), printed)
		}
	})
}

func TestANewBrokerTakesPinnedReplicasOnlyOnRequest(t *testing.T) {
	run(t, "-", func(c cluster) {
		c.Props["ottla.topic.undelete.ms"] = "0"
		c.Start(c.Nodes...)
		c.must("kafka-topics --create --topic chosen --replica-assignment 1,1,1,1")
		c.Start(c.Add(2, memcluster.Broker))
		c.stays(20 * time.Second)
		c.want("cluster rebalance --execute", 0, "(?s)changes 2 partitions that an operator has assigned.*2 of 2")

		c.must("kafka-topics --delete --topic chosen")
		c.await("the removal of the pins", func() bool { return len(c.stored("pinned|joining")) == 0 })
	})
}
