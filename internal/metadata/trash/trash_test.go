package trash

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

func apply(t *testing.T, img *image.Image, recs ...record.Metadata) *image.Image {
	t.Helper()
	next, _, err := img.Apply(img.Offset()+1, 1, recs)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

func TestAnEntryHoldsALargeTopic(t *testing.T) {
	const partitions = 3000
	id := model.UUID{1}
	recs := []record.Metadata{
		&record.TopicRecord{Name: "orders", TopicID: id},
		&record.ConfigRecord{ResourceType: image.TopicConfig, ResourceName: "orders", Name: "a", Value: new("")},
	}
	for number := range int32(partitions) {
		p := record.NewPartitionRecord()
		p.TopicID = id
		p.PartitionID = number
		p.Replicas = []int32{1, 2, 3}
		p.EligibleLeaderReplicas = []int32{2}
		p.LeaderEpoch = number
		recs = append(recs, p)
	}
	img := apply(t, image.Empty(), recs...)
	topic, _ := img.TopicByID(id)
	now := time.UnixMilli(1_000_000)
	recs = Keep(img, topic, now, time.Hour)
	for _, r := range recs {
		if value := r.(*record.ConfigRecord).Value; len(*value) > record.MaxString {
			t.Fatalf("a value has %d bytes", len(*value))
		}
	}
	img = apply(t, img, append(recs, &record.RemoveTopicRecord{TopicID: id})...)

	e, _ := Find(img, id)
	got, err := e.Partitions()
	if err != nil || len(got) != partitions {
		t.Fatalf("%d partitions, %v", len(got), err)
	}
	if last := got[partitions-1]; last.LeaderEpoch != partitions-1 || !slices.Equal(last.InSync, []model.NodeID{2}) {
		t.Errorf("the last partition is %+v", last)
	}
	if !maps.Equal(e.Configs(), map[string]string{"a": ""}) || !e.Deadline.Equal(now.Add(time.Hour)) {
		t.Errorf("configs %v, deadline %v", e.Configs(), e.Deadline)
	}
	if !Kept(img, id) || Gone(img, id) {
		t.Error("the topic is not kept")
	}
	if img = apply(t, img, e.Remove()...); !Gone(img, id) || len(slices.Collect(All(img))) > 0 {
		t.Error("the entry is still there")
	}
}

func TestPlanChoosesACompleteReplica(t *testing.T) {
	holder := func(id model.NodeID, end model.Offset, suspect bool) Holder {
		return Holder{Broker: id, Copies: []Copy{{End: end, Suspect: suspect}}}
	}
	three := Partition{Replicas: []model.NodeID{1, 2, 3, 4}, InSync: []model.NodeID{1, 2, 3}, Leader: 2}
	single := Partition{Replicas: []model.NodeID{1}, InSync: []model.NodeID{1}, Leader: 1}
	tests := []struct {
		name      string
		partition Partition
		holders   []Holder
		leader    model.NodeID
		isr       []model.NodeID
		message   string // of the warning, or of the error if there is no leader
	}{
		{
			name:      "the last leader",
			partition: three,
			holders:   []Holder{holder(1, 9, false), holder(2, 9, false), holder(4, 20, false)},
			leader:    2,
			isr:       []model.NodeID{1, 2},
		},
		{
			name:      "the longest follower",
			partition: three,
			holders:   []Holder{holder(1, 8, false), holder(2, 9, true), holder(3, 9, false)},
			leader:    3,
			isr:       []model.NodeID{1, 3},
			message:   "acks=1",
		},
		{
			name:      "only a replica that was behind",
			partition: three,
			holders:   []Holder{{Broker: 1}, {Broker: 2}, holder(3, 9, true), holder(4, 20, false)},
			message:   "erased to free disk space",
		},
		{name: "a broker is down", partition: single, message: "broker 1 was in sync but is not available"},
		{
			name:      "a suspect sole replica",
			partition: single,
			holders:   []Holder{holder(1, 9, true)},
			leader:    1,
			isr:       []model.NodeID{1},
			message:   "may have lost records",
		},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			plan, err := NewPlan([]Partition{test.partition}, test.holders)
			if test.isr == nil {
				if err == nil || !strings.Contains(err.Error(), test.message) {
					t.Fatalf("error %v, want %q", err, test.message)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if s := plan.Starts[0]; s.NewLeader != test.leader || !slices.Equal(s.NewISR, test.isr) {
				t.Errorf("leader %d and ISR %v, want %d and %v", s.NewLeader, s.NewISR, test.leader, test.isr)
			}
			warnings := strings.Join(plan.Warnings, "\n")
			if !strings.Contains(warnings, test.message) || test.message == "" && warnings != "" {
				t.Errorf("warnings %q, want %q", warnings, test.message)
			}
		})
	}
}
