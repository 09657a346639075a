package commands

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

func TestAListWithoutOneOfItsCoordinatorsIsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 3, memcluster.Props{
			"offsets.topic.num.partitions": "3", "offsets.topic.replication.factor": "1",
		})
		c.CreateTopic("orders", 1, nil)
		var offsets kadm.Offsets
		offsets.AddOffset("orders", 0, 0, -1)
		wait.For(t, "the commit", func() error { return c.Admin().CommitAllOffsets(t.Context(), "billing", offsets) })
		c.Stop(c.Leader(model.OffsetsTopic, model.CoordinatorPartition("billing", 3)))
		settle()
		groups, err := admin.New(c.Client(), admin.Options{}).ListGroups(t.Context())
		if err == nil || !strings.Contains(err.Error(), "has no leader") {
			t.Errorf("the list is %v, with the error %v", groups, err)
		}
	})
}
