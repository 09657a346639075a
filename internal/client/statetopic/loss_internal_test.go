package statetopic

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The records are those of docs/formats/state.md.
func TestLossRecordsOfVersion1(t *testing.T) {
	var m Marks
	write := func(value string) { m.Apply(&kgo.Record{Key: []byte("ottla-state-loss"), Value: []byte(value)}) }

	write(`"partition 0 was truncated"`)
	if gap := m.Gap("t", 0); gap == nil || gap.Witnessed != "partition 0 was truncated" {
		t.Errorf("after a loss: %v", gap)
	}
	write(`7`)
	if gap := m.Gap("t", 7); gap != nil {
		t.Errorf("after it was accepted: %v", gap)
	}
	if gap := m.Gap("t", 8); gap == nil || gap.Removed != 8 {
		t.Errorf("after another removal: %v", gap)
	}
}
