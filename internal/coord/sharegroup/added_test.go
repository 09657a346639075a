package sharegroup

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord/share"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
)

// starts checks the start offsets that the running task requests, as partition=offset, and returns
// their number.
func (h *harness) starts(want string) int {
	h.Helper()
	var got []string
	if h.task != nil {
		for _, r := range h.task.Requests {
			got = append(got, fmt.Sprintf("%d=%d", r.Of.Partition, r.Start))
		}
	}
	if strings.Join(got, " ") != want {
		h.Fatalf("the task initializes %q, want %q", got, want)
	}
	return len(got)
}

// started returns a harness whose group has state in both partitions, and no members.
func started(t *testing.T) *harness {
	h := newHarness(t)
	h.heartbeat("a", "[]")
	h.finish(h.starts("0=-1 1=-1"), nil)
	h.advance(time.Minute)
	return h
}

func (h *harness) reset(partition int32, offset int64) {
	h.do(&kmsg.AlterShareGroupOffsetsRequest{GroupID: "g", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{
		Topic:      "t",
		Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{Partition: partition, StartOffset: offset}},
	}}})
}

// recreate replaces the topic with one that has one partition.
func (h *harness) recreate() {
	old, _ := h.env.Image.Topic("t")
	removal := record.NewRemoveTopicRecord()
	removal.TopicID = old.ID
	h.change(removal)
	h.failOver()
	topic := record.NewTopicRecord()
	topic.Name = "t"
	topic.TopicID = model.UUID{15: old.ID[15] + 1}
	first := record.NewPartitionRecord()
	first.TopicID = topic.TopicID
	first.PartitionID = 0
	h.change(topic, first)
}

func TestAnAddedPartitionStartsAtItsFirstRecord(t *testing.T) {
	t.Run("without members", func(t *testing.T) {
		h := started(t)
		h.change(partition(2))
		h.advance(0)
		h.finish(h.starts("2=0"), nil)
		h.advance(time.Minute)
		h.starts("")
		h.heartbeat("a", "[0 1 2]")
	})
	t.Run("after a failure and a failover", func(t *testing.T) {
		h := started(t)
		h.change(partition(2))
		h.advance(0)
		h.finish(h.starts("2=0"), kerr.CoordinatorNotAvailable)
		h.advance(0)
		h.starts("")
		h.advance(time.Second)
		h.starts("2=0")
		h.failOver()
		h.advance(0)
		h.starts("2=0")
	})
	t.Run("during the first initialization, which partly fails", func(t *testing.T) {
		h := newHarness(t)
		h.heartbeat("a", "[]")
		h.change(partition(2))
		h.do(&TaskResult{Task: h.task, Results: []*share.Response{{}, {Err: kerr.CoordinatorNotAvailable}}})
		h.failOver()
		h.advance(0)
		h.starts("1=-1 2=0")
	})
	t.Run("in a topic that is known from a reset of one partition", func(t *testing.T) {
		h := newHarness(t)
		h.reset(0, 7)
		h.finish(h.starts("0=7"), nil)
		h.advance(time.Minute)
		h.starts("")
		h.change(partition(2))
		h.heartbeat("a", "[0]")
		h.starts("1=-1 2=0")
	})
}

func TestARecreatedTopicStartsAtItsFirstRecord(t *testing.T) {
	h := started(t)
	h.recreate()
	h.recreate()
	h.advance(time.Minute)
	h.starts("")
	h.heartbeat("a", "[]")
	h.finish(h.starts("0=0"), nil)
	h.advance(time.Minute)

	// Deleting the offsets makes the topic new to the group again.
	h.do(&kmsg.DeleteShareGroupOffsetsRequest{
		GroupID: "g",
		Topics:  []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: "t"}},
	})
	h.finish(1, nil)
	h.heartbeat("a", "[]")
	h.starts("0=-1")
}

func TestAGroupWhoseTopicWasDeletedCanBeDeleted(t *testing.T) {
	h := started(t)
	h.recreate()
	h.do(&kmsg.DeleteGroupsRequest{Groups: []string{"g"}})
	h.finish(0, nil)
	h.failOver()
	h.heartbeat("a", "[]")
	h.starts("0=-1")
}
