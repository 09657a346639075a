package erasure

import (
	"maps"
	"math"
	"slices"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/erased"
	"ottla.dev/ottla/internal/kafka/model"
)

func TestAnIDHasNoRoomForText(t *testing.T) {
	at := time.Date(2027, time.January, 9, 13, 40, 0, 0, time.UTC)
	if got, valid := NewID(at, 0x3fa9).Time(); !valid || !got.Equal(at) {
		t.Errorf("got %v, %t", got, valid)
	}
	for _, id := range []ID{"", "ann@example.test", "20270109T134000Z", "20270109T134000Z-00003fa9 ann"} {
		if _, valid := id.Time(); valid {
			t.Errorf("%q is valid", id)
		}
	}
}

// The values are those of docs/formats/ottla.md. Every later release must read them.
func TestStoredValues(t *testing.T) {
	var p Partition
	values := []string{"5:100,7+2", "compact:200", "tombstones:5:199"}
	for _, value := range values {
		p.addStored(value)
	}
	want := []erased.Range{erased.Record(5, 100), {Epoch: 5, First: 108, End: 111}}
	if !slices.Equal(p.Ranges, want) || p.CompactBelow != 200 || !slices.Equal(p.storedValues(), values) ||
		!slices.Equal(p.Tombstones, []erased.Range{erased.Record(5, 199)}) {
		t.Errorf("got %+v", p)
	}
}

func TestALargeErasureIsStoredWhole(t *testing.T) {
	e := Erasure{ID: NewID(time.Unix(0, 0), 1)}
	want := map[int32]int64{}
	for index := range int32(MaxPartitions + 2) {
		p := Partition{Index: index, Ranges: []erased.Range{erased.Record(model.NoEpoch, 0)}}
		for i := model.Offset(1); index == 1 && i < 2*MaxRanges; i++ { // the ranges have the longest encoding
			const step = math.MaxInt64 / (2 * MaxRanges)
			p.Ranges = append(p.Ranges, erased.Range{Epoch: 1, First: i * step, End: i*step + step/2})
		}
		p.Tombstones = p.Ranges[:min(len(p.Ranges), MaxRanges+1)]
		e.Partitions = append(e.Partitions, p)
		want[index] = p.Set().Len() + int64(len(p.Tombstones))
	}
	if e.Check() == nil {
		t.Error("one request takes it")
	}
	got := map[int32]int64{}
	for _, part := range e.Split() {
		if err := part.Check(); err != nil {
			t.Fatal(err)
		}
		for _, p := range part.Partitions {
			var stored Partition
			for _, value := range p.storedValues() {
				stored.addStored(value)
				if len(value) > math.MaxInt16 {
					t.Fatalf("a value has %d bytes", len(value))
				}
			}
			if !slices.Equal(stored.Set().Ranges(), p.Ranges) {
				t.Fatalf("partition %d has changed", p.Index)
			}
			got[p.Index] += stored.Set().Len() + int64(len(stored.Tombstones))
		}
	}
	if !maps.Equal(got, want) {
		t.Error("the parts do not add up to the erasure")
	}
}
