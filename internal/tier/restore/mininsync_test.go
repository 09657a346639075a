package restore_test

import (
	"slices"
	"testing"
	"testing/synctest"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

func TestFewerNodesGetALowerMinInsync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		props := tiertest.Props{"min.insync.replicas": "2", "transaction.state.log.min.isr": "2"}
		old := tiertest.Start(t, 3, props)
		old.CreateTopic("own", 1, tiertest.Props{"min.insync.replicas": "2"})
		old.CreateTopic("all", 1, tiertest.Props{"min.insync.replicas": "3"})
		old.CreateTopic("tiered", 1, tiertest.Tiered())
		old.Produce("tiered", 0, 0, 50)
		wait.Until(old.T, "an upload", func() bool { return old.Offset("tiered", 0, tiertest.LatestTiered) > 0 })
		old.CreateTopic("one", 1, tiertest.Props{"min.insync.replicas": "1"})
		begin(old, "id", "value", "own")
		backUp(old)

		c := replace(old, 2, props)
		plan, err := prepare(c, c.Nodes[0])
		check(t, err)
		want := map[string]string{"own": "1", "all": "2", "one": "1", model.TierTopic: "1", model.TxnTopic: "1"}
		for topic, value := range want {
			configs := plan.New.Config(image.ConfigResource{Type: image.TopicConfig, Name: topic})
			if got := configs["min.insync.replicas"]; got != value {
				t.Errorf("%s has min.insync.replicas=%s, want %s", topic, got, value)
			}
		}
		lowered := plan.LoweredMinInsync()
		if !slices.Contains(lowered, "tiered") || !slices.Contains(lowered, "own") || slices.Contains(lowered, "one") {
			t.Errorf("the plan reports the topics %q", lowered)
		}
	})
}
