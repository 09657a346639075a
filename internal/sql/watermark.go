package sql

import (
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/human"
	"ottla.dev/ottla/internal/sql/value"
)

// maxLead is how far a single record may move a partition's time beyond the wall clock.
const maxLead = value.Day

// latestRecord is the record with the highest time in a partition.
type latestRecord struct {
	partition    int32
	offset, time int64
	suspect      int64 // the time of the last record if it was too far ahead; otherwise engine.Start
}

// trust returns the time that counts for a record, and whether the record is the first of a series that
// is too far ahead. One record from the far future would make all others late, so such a time counts
// only if the next record of the partition confirms it.
func (l *latestRecord) trust(t, now int64) (trusted int64, suspect bool) {
	previous := l.suspect
	l.suspect = engine.Start
	if t <= max(now, l.time)+maxLead {
		return t, false
	}
	l.suspect = t
	// The first time of a series counts as Start, which moves nothing. After a further jump only the previous
	// time is confirmed.
	if previous == engine.Start || t-previous > maxLead {
		t = previous
	}
	return t, previous == engine.Start
}

func futureWarning(topic string, t int64, r *kgo.Record) string {
	return fmt.Sprintf(
		"topic %s: the time %s is more than a day in the future (partition %d, offset %d); "+
			"a single such record does not advance the watermark",
		topic,
		human.Time(t),
		r.Partition,
		r.Offset,
	)
}

// observe passes the time of a record to the clock.
func (in *input) observe(r *kgo.Record, t int64, now time.Time) {
	latest := in.latest[r.Partition]
	if latest == nil {
		latest = &latestRecord{partition: r.Partition, time: engine.Start, suspect: engine.Start}
		in.latest[r.Partition] = latest
	}
	given := t
	t, suspect := latest.trust(t, now.UnixMilli())
	if suspect && !in.distrusted {
		in.distrusted = true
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
