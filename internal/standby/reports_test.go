package standby

import (
	"encoding/json"
	"hash/maphash"
	"maps"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/standby/copier"
)

func TestAPollTransfersOnlyTheReportsOfChangedTopics(t *testing.T) {
	const topics = 5
	const partitions = 4
	var reports []copier.Report
	for i := range topics * partitions {
		id := model.TopicIDPartition{ID: model.UUID{15: byte(i / partitions)}, Partition: int32(i % partitions)}
		reports = append(reports, copier.Report{ID: id, Validated: true})
	}
	seed := maphash.MakeSeed()
	omits := true
	var known knownReports
	poll := func(after string, wantSent int) {
		t.Helper()
		resp := pollResponse{Reports: slices.Clone(reports)}
		if omits {
			resp.omitKnown(seed, known.digests())
		}
		encoded, err := json.Marshal([]pollResponse{resp})
		if err != nil {
			t.Fatal(err)
		}
		var received []pollResponse
		if err := json.Unmarshal(encoded, &received); err != nil {
			t.Fatal(err)
		}
		if sent := len(received[0].Reports); sent != wantSent {
			t.Errorf("after %s, a poll transfers %d reports, want %d", after, sent, wantSent)
		}
		known = known.restore(received)
		got := merge(received...).reports
		if want := merge(pollResponse{Reports: reports}).reports; !maps.Equal(got, want) {
			t.Errorf("after %s, the coordinator has %v, want %v", after, got, want)
		}
	}
	poll("the start", len(reports))
	poll("no change", 0)
	reports[0].High++
	poll("a write", partitions)
	slices.Reverse(reports)
	poll("a change of the order", 0)
	reports = reports[partitions+1:]
	poll("the loss of a topic and a partition", partitions-1)
	seed = maphash.MakeSeed()
	poll("a restart", len(reports))
	omits = false
	reports = reports[1:]
	poll("a return to the release without digests", len(reports))
}
