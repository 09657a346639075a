package gap

import (
	"math"
	"time"
)

// A cluster is restored from a backup in which the highest schema ID is 40. The lost cluster ran for another hour, and
// may have given ID 41 to a schema that clients have cached. The restored cluster must not use 41 for another schema,
// and the same holds for offsets, leader epochs and producer IDs. The lost cluster cannot be asked how far it got, so
// this file computes an upper bound from the elapsed time and a generous rate for each counter.

// Leap has the first values of a cluster's counters after a restore or a failover. They are beyond every value that the
// lost cluster, or an earlier replacement of it, can have used.
type Leap struct {
	Offset      int64 `json:"offset"` // of every partition outside the internal topics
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

// maxLeap32 caps the leap of a 32-bit counter. It leaves ten million values for use, even after very high IDs were
// imported or with a clock that is far ahead.
const maxLeap32 = math.MaxInt32 - 10_000_000

// LeapBeyond returns values that no cluster with one of the readings can have reached by now.
func LeapBeyond(readings []Reading, now time.Time) (leap Leap) {
	// At these rates, offsets stay exact in a float64 for 285 years, and schema IDs and leader epochs last for 67.
	offsets := counter{tick: time.Microsecond, margin: MinSize}
	producerIDs := counter{tick: time.Microsecond, margin: 3 << 32} // a restore without a Leap adds 2 << 32
	epochs := counter{tick: time.Second, margin: 10_000}
	schemaIDs := counter{tick: time.Second, margin: 10_000}
	// An earlier restore may have left no reading, because its store was read-only or a copy. So every leap also counts
	// from a fixed date, which puts a later leap ahead of an earlier leap.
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
