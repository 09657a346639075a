package restore_test

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/tier/restore"
)

const sourcePassword = "hunter2"

// backedUpStandby has the mirror topic t with five records, which has not reached a gap of its source yet.
func backedUpStandby(t *testing.T) *tiertest.Cluster {
	c := tiertest.Start(t, 1, nil)
	c.CreateTopic("t", 1, nil)
	c.CreateTopic(model.StandbyTopic, 1, nil)
	c.Produce("t", 0, 0, 5)
	topic, _ := c.Running().Image().Topic("t")
	b := c.Running().Broker()
	check(t, b.ChangeMirror(c.Context(), mirror.Change{ReadOnly: []model.UUID{topic.ID}}))
	check(t, b.ChangeMirror(c.Context(), mirror.Change{
		Define: &mirror.Standby{Name: "dr", Client: map[string]string{"sasl.password": sourcePassword}},
		Adopt:  []model.UUID{topic.ID},
		Gaps: []mirror.PartitionGaps{{
			TopicIDPartition: model.TopicIDPartition{ID: topic.ID},
			Gaps:             []mirror.Range{{First: 9, End: 2 * gap.MinSize}},
		}},
	}))
	backUp(c)
	return c
}

func TestRestoredMirrorIsAnOrdinaryTopic(t *testing.T) {
	for _, rehearsal := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := replace(backedUpStandby(t), 1, nil)
			plan := must(prepare(c, c.Nodes[0], func(r *restore.Request) { r.Rehearsal = rehearsal }))
			got := slices.Concat(plan.DroppedStandbys(), plan.MadeWritable())
			if !slices.Equal(got, []string{"dr", "t"}) {
				t.Errorf("the plan lists %v", got)
			}
			c.Start(c.Nodes...)
			img := c.Running().Image()
			for res := range img.Configs() {
				if mirror.IsResource(res) {
					t.Errorf("%v was restored", res)
				}
			}
			if _, found := img.Topic(model.StandbyTopic); found {
				t.Error("the checkpoints were restored")
			}
			c.Produce("t", 0, 5, 6)
			c.Expect("t", 0, 0, 6)
			if n := gapsOf(c, "t").Count(0, c.Offset("t", 0, tiertest.Latest)); n != 6 {
				t.Errorf("the gaps leave %d offsets", n)
			}
		})
	}
}

func TestTopicRestoreOfAMirror(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := backedUpStandby(t)
		topic := must(restore.OpenTopic(c.Context(), c.Store, newestReader(c).Point, "", "t"))
		check(t, topic.LeaveGap(c.Context(), c.Store))
		c.CreateTopic("copy", 1, topic.Configs)
		created, _ := c.Running().Image().Topic("copy")
		leader := func(context.Context, int32) (kmsg.Requestor, error) { return c.Client(), nil }
		check(t, topic.CopyTo(c.Context(), restore.Target{Name: "copy", ID: created.ID, Leader: leader}, nil))
		c.Produce("copy", 0, 5, 6)
		c.Expect("copy", 0, 0, 6)
	})
}

func TestNeitherStoreNorConfigRequestsRevealAStandby(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := backedUpStandby(t)
		for _, key := range c.ObjectKeys() {
			if data, _ := c.Store.Bytes(key); bytes.Contains(data, []byte(sourcePassword)) {
				t.Errorf("%s has the password", key)
			}
		}
		listed := must(kmsg.NewPtrListConfigResourcesRequest().RequestWith(c.Context(), c.Client()))
		if names := fmt.Sprint(listed.ConfigResources); strings.Contains(names, "standby:") {
			t.Errorf("listed %s", names)
		}
		described := must(c.Admin().DescribeTopicConfigs(c.Context(), "standby:dr"))
		if described[0].Err == nil || len(described[0].Configs) > 0 {
			t.Errorf("described %+v", described)
		}
	})
}
