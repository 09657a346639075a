package kafka

import (
	"testing"

	"ottla.dev/ottla/internal/sql"
)

func TestASampleIsBoundedInTotal(t *testing.T) {
	for _, c := range []struct {
		partitions int32
		seen       map[int32]int64
		want       int64
	}{{1, nil, 1000}, {33, nil, 3200}, {1000, nil, 3200}, {2, map[int32]int64{0: 1000, 1: 997}, 3}} {
		r := &reader{partitions: map[int32]*partition{}}
		r.Sampling = &sql.Sampling{Records: 3200, Seen: c.seen}
		for id := range c.partitions {
			r.newPartition(id).end = 1000
		}
		r.narrowToSample()
		var got int64
		for _, p := range r.partitions {
			got += p.end - p.start
		}
		if got != c.want {
			t.Errorf("%d partitions after %v: got %d offsets, want %d", c.partitions, c.seen, got, c.want)
		}
	}
}
