package sql

import (
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/text/human"
)

// The watermark of a live query follows the highest event times in the partitions, and closes the windows before it.
// One record from a producer whose clock is two hours ahead would close all windows up to then, and make every correct
// record late. So this file caps a record's time at the wall clock before it counts for the watermark. It also
// remembers which record has set the watermark, so that a warning of late rows can name it.

// maxLead is how far a time may be ahead of the wall clock, in milliseconds, before its clock is taken to be wrong.
const maxLead = 60_000

// latestRecord is the record with the highest time in a partition.
type latestRecord struct {
	partition    int32
	offset, time int64
	ahead        bool // the last record was too far ahead
}

// watermarkTime returns the time that a record with the event time t contributes to the watermark. A time in the future
// counts as the present. suspect is true for the first record of a series that is more than maxLead ahead.
func (l *latestRecord) watermarkTime(t, now int64) (trusted int64, suspect bool) {
	wasAhead := l.ahead
	l.ahead = t > now+maxLead
	// A single outlier does not count at all. Even the present may be far ahead of the other records, as during a
	// backfill.
	if l.ahead && !wasAhead {
		return engine.Start, true
	}
	return min(t, now), false
}

func futureWarning(topic string, t int64, r *kgo.Record) string {
	return fmt.Sprintf("topic %s: the time %s is more than a minute in the future (partition %d, offset %d); "+
		"the watermark does not pass the wall clock, so its windows stay open until then",
		topic, human.Time(t), r.Partition, r.Offset)
}

// observe passes the time of a record to the clock.
func (in *input) observe(r *kgo.Record, t int64, now time.Time) {
	latest := in.latest[r.Partition]
	if latest == nil {
		latest = &latestRecord{partition: r.Partition, time: engine.Start}
		in.latest[r.Partition] = latest
	}
	given := t
	t, suspect := latest.watermarkTime(t, now.UnixMilli())
	if suspect && !in.warnedOfFuture {
		in.warnedOfFuture = true
		in.run.Warn(futureWarning(in.topic, given, r))
	}
	if t > latest.time {
		latest.offset = r.Offset
		latest.time = t
		in.clock.Observe(r.Partition, t)
	}
}

// findOrigin notes the record that has just set the watermark.
func (in *input) findOrigin() {
	in.origin.partition = -1
	for id, latest := range in.latest {
		// If several partitions have that time, take the lowest, so that the warning does not depend on the map's
		// order.
		if engine.Add(latest.time, -in.run.Grace.Milliseconds()) == in.watermark &&
			(in.origin.partition < 0 || id < in.origin.partition) {
			in.origin = *latest
		}
	}
}

// describeWatermark returns a clause for the warning of late rows, or "" if there is no watermark.
func (in *input) describeWatermark() string {
	if in.watermark == engine.Start {
		return ""
	}
	text := fmt.Sprintf("; the watermark of %s is %s, set by ", in.topic, human.Time(in.watermark))
	if in.origin.partition < 0 {
		return text + "the wall clock while all partitions were idle (use --idle 0 if the records' times lag behind it)"
	}
	return text + fmt.Sprintf("partition %d, offset %d", in.origin.partition, in.origin.offset)
}
