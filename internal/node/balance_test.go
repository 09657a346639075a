package node_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// countsOf returns the number of replicas and leaderships of each broker according to this node.
// whole is false while any partition is being reassigned or is under-replicated.
func countsOf(m *memcluster.Node) (replicas, leads map[model.NodeID]int, whole bool) {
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
	if _, err := c.Admin().CreateTopic(c.Context(), 12, 2, nil, "r"); err != nil {
		t.Fatal(err)
	}
	c.replicated("s")
	for i := range 20 {
		c.produceAll("r", fmt.Sprint(i))
	}
	c.join(4)
	watch := func(what string, done func(replicas, leads map[model.NodeID]int) bool) {
		t.Helper()
		n := 20
		wait.Until(c.T, what, func() bool {
			replicas, leads, whole := countsOf(c.Nodes[0])
			for topic := range c.Nodes[0].Image().Topics() {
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
	admin := clientOf(c.Nodes[0])
	watch("the new broker to have its share", func(replicas, leads map[model.NodeID]int) bool {
		return replicas[4] == 6 && leads[4] >= 2 && controller.Task(c.Nodes[0].Image(), 4) == "" // 27 replicas on 4 brokers
	})
	if code := clientOf(c.Nodes[1]).
		alter(kmsg.ConfigResourceTypeBroker, "2", "ottla.rebalance.task", "drain"); code != 0 {
		t.Fatalf("drain: error %d", code)
	}
	watch("the drained broker to be empty", func(replicas, leads map[model.NodeID]int) bool {
		return replicas[2] == 0 && leads[2] == 0
	})
	admin.create("new", 9)
	if replicas, _, _ := countsOf(c.Nodes[0]); replicas[2] != 0 {
		t.Errorf("the drained broker was given %d new replicas", replicas[2])
	}
	c.Stop(c.Nodes[1])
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
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		admin := clientOf(c.Nodes[0])
		if code := admin.alter(kmsg.ConfigResourceTypeBroker, "", "ottla.rebalance.enable", "false"); code != 0 {
			t.Fatalf("switching it off: error %d", code)
		}
		c.assigned("r", []int32{1}, []int32{1}, []int32{1}, []int32{1})
		c.join(4)
		if v := controller.Task(c.Nodes[0].Image(), 4); v != "" {
			t.Errorf("a new broker's task is %q although it is switched off", v)
		}
		if code := clientOf(c.Nodes[3]).
			alter(kmsg.ConfigResourceTypeBroker, "4", "ottla.rebalance.task", "fill"); code != 0 {
			t.Fatalf("fill: error %d", code)
		}
		c.reassign("r", 2) // a manual reassignment, which also advances the metadata
		wait.Until(c.T, "the reassignment", func() bool {
			return slices.Equal(c.Nodes[0].ISR("r", 0), []model.NodeID{2})
		})
		time.Sleep(time.Minute) // time in which the balancer could act
		if replicas, _, _ := countsOf(c.Nodes[0]); replicas[4] != 0 || replicas[1] != 3 {
			t.Errorf("replicas were moved: %v", replicas)
		}
		if code := admin.alter(kmsg.ConfigResourceTypeBroker, "", "ottla.rebalance.enable", "true"); code != 0 {
			t.Fatalf("switching it on: error %d", code)
		}
		wait.Until(c.T, "the broker to have its share", func() bool {
			replicas, _, whole := countsOf(c.Nodes[0])
			return whole && replicas[4] == 1
		})
	})
}
