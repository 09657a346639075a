package controller

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/erased"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/erasure"
)

func TestAnErasureIsStoredOnceOrRefused(t *testing.T) {
	w := upgradedWithTopics(t, nil, "people", model.OffsetsTopic)
	add := func(topic string, partition int32) (records int, refusal string) {
		p := erasure.Partition{Index: partition, Ranges: []erased.Range{erased.Record(0, 7)}}
		if found, exists := w.img.Topic(topic); exists {
			p.TopicID = found.ID
		}
		value, _ := json.Marshal(erasure.Erasure{ID: erasure.NewID(w.now, 1), Partitions: []erasure.Partition{p}})
		result := addErasure(Env{Image: w.img}, value)
		if err := w.commit(result); err != nil {
			t.Fatal(err)
		}
		response := result.Response.(*kmsg.AssignReplicasToDirsResponse)
		response.UnknownTags.Each(func(_ uint32, value []byte) { refusal = string(value) })
		return len(result.Records), refusal
	}
	wantRefusal := func(topic string, partition int32, want string) {
		t.Helper()
		if records, got := add(topic, partition); records > 0 || !strings.Contains(got, want) {
			t.Errorf("%s-%d: %d records and %s, want %q", topic, partition, records, got, want)
		}
	}
	wantRefusal("missing", 0, "does not exist")
	wantRefusal("people", 1, "has no partition 1")
	wantRefusal(model.OffsetsTopic, 0, "internal topic")
	for _, want := range []int{1, 0} {
		if records, got := add("people", 0); records != want || got != "{}" {
			t.Errorf("%d records and %s, want %d", records, got, want)
		}
	}
	w.registerWith("2") // it is fenced, but can return
	wantRefusal("people", 0, "the nodes [2] run Apache Kafka")
}
