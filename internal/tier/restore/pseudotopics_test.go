package restore_test

import (
	"bytes"
	"maps"
	"slices"
	"testing"
	"testing/synctest"

	"ottla.dev/ottla/internal/kafka/erased"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/erasure"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/stale"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/tier/point"
	"ottla.dev/ottla/internal/tier/restore"
)

// planOfOneTopic backs up a cluster whose topic t has one record, and plans its restore.
func planOfOneTopic(t *testing.T) *restore.Plan {
	old := tiertest.New(t, 1, nil)
	old.Start(old.Nodes...)
	old.CreateTopic("t", 1, nil)
	writer := begin(old, "writer", "value", "t")
	check(t, writer.EndTransaction(old.Context(), true))
	backUp(old)
	c := replace(old, 1, nil)
	return must(restore.NewPlan(c.Context(), request(c, c.Nodes[0])))
}

// addToPoint plans a restore again, with further records in the metadata of its point.
func addToPoint(t *testing.T, plan *restore.Plan, added []record.Metadata) {
	t.Helper()
	records := slices.Concat(slices.Collect(plan.Old.Records()), added)
	check(t, plan.Rederive(t.Context(), must(image.Load(0, 1, slices.Values(records)))))
}

func exampleOf(kind pseudotopic.Kind, topic model.UUID) image.ConfigResource {
	suffixes := map[pseudotopic.Suffix]string{
		pseudotopic.TopicID:     topic.String(),
		pseudotopic.Principal:   "User:ann",
		pseudotopic.StandbyName: "dr",
	}
	return image.PseudoTopicFor(kind, suffixes[kind.Row().Suffix])
}

func TestARestoreTreatsEachKindAsItsFateSays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const probe = "ottla.probe" // no step of a restore writes this key
		plan := planOfOneTopic(t)
		topic, _ := plan.Old.Topic("t")
		first := erasure.Partition{TopicID: topic.ID, Ranges: []erased.Range{{First: 0, End: 1}}}
		added := erasure.Erasure{ID: "e", Partitions: []erasure.Partition{first}}.ConfigRecords(plan.Old)
		for kind := range pseudotopic.All() {
			added = append(added, exampleOf(kind, topic.ID).Record(probe, new("1")))
		}
		addToPoint(t, plan, added)
		backup, _, _ := point.EncodeMetadata(plan.Old)

		for kind, row := range pseudotopic.All() {
			res := exampleOf(kind, topic.ID)
			restored := plan.New.Config(res)
			var obeys bool
			switch row.Restore {
			case pseudotopic.Kept:
				obeys = maps.Equal(restored, plan.Old.Config(res))
			case pseudotopic.Filtered:
				obeys = restore.HasFilter(kind) // TestPinsAreRestoredOnlyWithTheirAssignments and others test them
			case pseudotopic.Rebuilt:
				obeys = len(restored) > 0 && restored[probe] == ""
			case pseudotopic.Dropped, pseudotopic.NotBackedUp:
				obeys = len(restored) == 0
			}
			if !obeys {
				t.Errorf("%s has the fate %d, but the restore leaves it with %v", res.Name, row.Restore, restored)
			}
			if restore.HasFilter(kind) && row.Restore != pseudotopic.Filtered {
				t.Errorf("%s has a filter that is never called", res.Name)
			}
			isBackedUp := bytes.Contains(backup, []byte(res.Name))
			if isBackedUp == (row.Restore == pseudotopic.NotBackedUp) {
				t.Errorf("%s has the fate %d; is it in a backup? %v", res.Name, row.Restore, isBackedUp)
			}
		}
	})
}

// A topic that was out of date at the backup is still out of date after the restore. Without its mark, SQL would return
// its old rows, and no connector marks it again if the connector was deleted or a cut-over has set the mark.
func TestARestoreKeepsTheMarksOfStaleTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		plan := planOfOneTopic(t)
		want := stale.Marks{"t": {Connector: "shop", Namespace: "public", Table: "t", Cause: stale.Suspended}}
		addToPoint(t, plan, stale.Records(plan.Old, want))
		if got := stale.All(plan.New); !maps.Equal(got, want) {
			t.Errorf("the restored cluster has the marks %v, want %v", got, want)
		}
	})
}
