package gap

import (
	"math"
	"time"
)

// Leap has the first values of a cluster's counters after a restore or a failover. They are beyond all that an earlier
// cluster can have used: the lost one, and any that has replaced it before.
type Leap struct {
	Offset      int64 `json:"offset"` // of every partition, except those of the internal topics
	LeaderEpoch int64 `json:"leader_epoch"`
	ProducerID  int64 `json:"producer_id"`
	SchemaID    int64 `json:"schema_id"`
}

// A Reading has the values that the counters of some cluster had at a time.
type Reading struct {
	Leap
	At time.Time
}

// A counter is assumed to grow by at most one in each tick on average. The margin allows for bursts and wrong clocks.
type counter struct {
	tick   time.Duration
	margin int64
}

func (c counter) bound(value int64, elapsed time.Duration) int64 {
	return value + int64(max(elapsed, 0)/c.tick) + c.margin
}

// maxLeap32 leaves some values to a counter of 32 bits, whatever IDs were imported and whatever the clock shows.
const maxLeap32 = math.MaxInt32 - 10_000_000

// LeapBeyond returns values that no cluster with one of the readings can have reached by now.
//
// Not every earlier leap is known: a restore's store may have been read-only, or a copy. So all also count from a
// common origin, which puts a later one ahead of an earlier one. At these rates, offsets stay exact in a float64 for
// 285 years, and schema IDs and leader epochs last for 67.
func LeapBeyond(readings []Reading, now time.Time) (leap Leap) {
	offsets := counter{tick: time.Microsecond, margin: MinSize}
	producerIDs := counter{tick: time.Microsecond, margin: 3 << 32} // a restore without a Leap adds 2 << 32
	epochs := counter{tick: time.Second, margin: 10_000}
	schemaIDs := counter{tick: time.Second, margin: 10_000}
	origin := Reading{At: time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)}
	for _, r := range append([]Reading{origin}, readings...) {
		elapsed := now.Sub(r.At)
		leap.Offset = max(leap.Offset, offsets.bound(r.Offset, elapsed))
		leap.LeaderEpoch = max(leap.LeaderEpoch, epochs.bound(r.LeaderEpoch, elapsed))
		leap.ProducerID = max(leap.ProducerID, producerIDs.bound(r.ProducerID, elapsed))
		leap.SchemaID = max(leap.SchemaID, schemaIDs.bound(r.SchemaID, elapsed))
	}
	leap.SchemaID = min(leap.SchemaID, maxLeap32)
	leap.LeaderEpoch = min(leap.LeaderEpoch, maxLeap32)
	return leap
}
