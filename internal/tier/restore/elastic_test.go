package restore_test

import (
	"testing"
	"testing/synctest"

	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/test/tiertest"
)

func TestARestoreToMoreNodesKeepsTheDefaultsOfReplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := tiertest.New(t, 1, nil)
		delete(old.Defaults, "default.replication.factor")
		old.Start(old.Nodes...)
		old.CreateTopic("t", 1, nil)
		backUp(old)

		c := replace(old, 3, nil)
		delete(c.Defaults, "default.replication.factor")
		plan, err := prepare(c, c.Nodes[0])
		check(t, err)
		topic, _ := plan.New.Topic("t")
		if p, _ := topic.Partition(0); len(p.Replicas) != 3 || !balance.PinsOf(plan.New, topic).Elastic() {
			t.Errorf("the topic has the replicas %v, or is not elastic", p.Replicas)
		}
		if !defaults.MinInsyncApplies(plan.New, nil, false) {
			t.Error("the restored cluster has a stated min.insync.replicas")
		}
	})
}
