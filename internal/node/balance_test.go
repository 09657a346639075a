package node_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/test/wait"
)

// counts returns the number of replicas and leaderships of each broker according to this node.
// whole is false while any partition is being reassigned or is under-replicated.
func (m *host) counts() (replicas, leads map[model.NodeID]int, whole bool) {
	replicas = map[model.NodeID]int{}
	leads = map[model.NodeID]int{}
	whole = true
	for t := range m.Image().Topics() {
		for _, p := range t.Partitions() {
			for _, r := range p.Replicas {
				replicas[r]++
			}
			leads[p.Leader]++
			whole = whole && len(p.ISR) == len(p.Replicas) && len(p.Adding)+len(p.Removing) == 0
		}
	}
	return replicas, leads, whole
}

// A new broker gets its share of the partitions. Then another broker is drained and unregistered.
// Records are produced throughout, no ISR ever shrinks below its original size, and nothing is
// lost.
func TestAClusterGrowsAndShrinksUnderLoad(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, map[string]string{"min.insync.replicas": "2"})
	var placed [][]int32
	for i := range int32(12) {
		placed = append(placed, []int32{1 + i%3, 1 + (i+1)%3})
	}
	c.assigned("r", placed...)
	c.replicated("s")
	for i := range 20 {
		c.produceAll("r", fmt.Sprint(i))
	}
	c.join(4)
	watch := func(what string, done func(replicas, leads map[model.NodeID]int) bool) {
		t.Helper()
		n := 20
		wait.Until(c.t, what, func() bool {
			replicas, leads, whole := c.nodes[0].counts()
			for topic := range c.nodes[0].Image().Topics() {
				for id, p := range topic.Partitions() {
					want := map[string]int{"r": 2, "s": 3}[topic.Name]
					if len(p.ISR) < want || len(p.Replicas)-len(p.Adding) < want {
						t.Fatalf("%s-%d: %+v", topic.Name, id, *p)
					}
				}
			}
			c.produceAll("r", fmt.Sprint(n))
			n++
			return whole && done(replicas, leads)
		})
	}
	admin := c.nodes[0].dial()
	watch("the new broker to have its share", func(replicas, leads map[model.NodeID]int) bool {
		return replicas[4] == 6 && leads[4] >= 2 && controller.Task(c.nodes[0].Image(), 4) == "" // 27 replicas on 4 brokers
	})
	if code := c.nodes[1].dial().alter(kmsg.ConfigResourceTypeBroker, "2", "ottla.rebalance.task", "drain"); code != 0 {
		t.Fatalf("drain: error %d", code)
	}
	watch("the drained broker to be empty", func(replicas, leads map[model.NodeID]int) bool {
		return replicas[2] == 0 && leads[2] == 0
	})
	admin.create("new", 9)
	if replicas, _, _ := c.nodes[0].counts(); replicas[2] != 0 {
		t.Errorf("the drained broker was given %d new replicas", replicas[2])
	}
	c.stop(c.nodes[1])
	req := kmsg.NewPtrUnregisterBrokerRequest()
	req.BrokerID = 2
	if resp := do[*kmsg.UnregisterBrokerResponse](admin, req, 0); resp.ErrorCode != 0 {
		t.Errorf("unregistering: error %d", resp.ErrorCode)
	}
	got := c.readFromLeader("r")
	for i := range 20 {
		if !slices.Contains(got, fmt.Sprint(i)) {
			t.Errorf("record %d is lost", i)
		}
	}
}

// Manually assigned replicas stay where they are: nothing moves without a balancer task, and no
// task starts while the balancer is disabled or a manual reassignment is in progress.
func TestTheBalancerMovesNothingWhileDisabled(t *testing.T) {
	c := newCluster(t, 3, nil)
	admin := c.nodes[0].dial()
	if code := admin.alter(kmsg.ConfigResourceTypeBroker, "", "ottla.rebalance.enable", "false"); code != 0 {
		t.Fatalf("switching it off: error %d", code)
	}
	c.assigned("r", []int32{1}, []int32{1}, []int32{1}, []int32{1})
	c.join(4)
	if v := controller.Task(c.nodes[0].Image(), 4); v != "" {
		t.Errorf("a new broker's task is %q although it is switched off", v)
	}
	if code := c.nodes[3].dial().alter(kmsg.ConfigResourceTypeBroker, "4", "ottla.rebalance.task", "fill"); code != 0 {
		t.Fatalf("fill: error %d", code)
	}
	c.reassign("r", 2) // a manual reassignment, which also advances the metadata
	wait.Until(c.t, "the reassignment", func() bool { return slices.Equal(c.nodes[0].isr("r"), []model.NodeID{2}) })
	if replicas, _, _ := c.nodes[0].counts(); replicas[4] != 0 || replicas[1] != 3 {
		t.Errorf("replicas were moved: %v", replicas)
	}
	if code := admin.alter(kmsg.ConfigResourceTypeBroker, "", "ottla.rebalance.enable", "true"); code != 0 {
		t.Fatalf("switching it on: error %d", code)
	}
	wait.Until(c.t, "the broker to have its share", func() bool {
		replicas, _, whole := c.nodes[0].counts()
		return whole && replicas[4] == 1
	})
}
