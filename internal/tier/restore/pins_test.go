package restore

import (
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/image"
)

func TestPinsAreRestoredOnlyWithTheirAssignments(t *testing.T) {
	tracking := balance.Track(image.Empty())[0]
	pin := balance.PinRecord(model.UUID{1}, 0, true)
	old := []record.Metadata{tracking, pin, balance.JoiningNote(2).Set("true")}
	for brokers, want := range map[int][]record.Metadata{2: {tracking, pin}, 3: {tracking}} {
		c := converter{Agreement: &Agreement{}, old: image.Empty(), oldBrokers: []model.NodeID{1, 2}}
		c.Brokers = make([]model.NodeID, brokers)
		got := slices.DeleteFunc(slices.Clone(old), func(r record.Metadata) bool { return c.record(r) == nil })
		if !slices.Equal(got, want) {
			t.Errorf("with %d brokers, the restore keeps %v, want %v", brokers, got, want)
		}
	}
}
