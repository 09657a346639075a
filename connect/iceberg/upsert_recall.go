package iceberg

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"ottla.dev/ottla/connect"
)

// To order the changes of a key across partitions, the task remembers each key's version, the time and partition of its
// last change. Versions expire, and are not stored in the table, because few changes ever need them. Say a task
// restarts at 12:00 and gets a change from 11:50 in partition 0. Partition 1 may have changed the same key at 11:55. To
// find out, the task recalls the versions since 11:50: it reads these records from Kafka again.
//
// Each commit stores a short timeline per partition, which maps times to offsets and so shows where to start reading.

// A checkpoint records that no change before Offset in a partition is later than Time.
type checkpoint struct {
	Offset int64 `json:"offset"`
	Time   int64 `json:"time"`
}

// A timeline is the checkpoints of a partition, in ascending order. The first precedes all changes.
type timeline []checkpoint

func (l timeline) last() checkpoint { return l[len(l)-1] }

// before returns the last checkpoint before which no change is later than a time.
func (l timeline) before(at int64) checkpoint {
	for _, c := range slices.Backward(l) {
		if c.Time <= at {
			return c
		}
	}
	return l[0]
}

// extended returns a timeline with another checkpoint. It keeps fewer checkpoints the older they are, so that
// their number is logarithmic, and a recall goes back at most ageRatio times as far as it must.
func (l timeline) extended(end checkpoint) timeline {
	const ageRatio = 8
	end.Time = max(end.Time, l.last().Time)
	// Ages below a second count as equal, so that frequent commits do not add checkpoints.
	age := func(c checkpoint) int64 { return max(end.Time-c.Time, int64(time.Second)) }
	kept := timeline{l[0]}
	// A truncated log uses its offsets again.
	kept[0].Offset = min(kept[0].Offset, end.Offset)
	rest := slices.DeleteFunc(slices.Clone(l[1:]), func(c checkpoint) bool { return c.Offset >= end.Offset })
	rest = append(rest, end)
	for i, c := range rest[:len(rest)-1] {
		next := rest[i+1]
		// Drop c if its neighbors are close enough in age, or if next has the same time.
		if c.Time < next.Time && age(kept.last())/ageRatio > age(next) {
			kept = append(kept, c)
		}
	}
	return append(kept, end)
}

// extendTimelines adds the staged changes to the state. Repeating it has no effect.
func (u *upserter) extendTimelines() {
	for _, src := range u.table.sources {
		if src.buffered == 0 || src.revoked {
			continue
		}
		l := u.state.Timelines[src.key]
		if len(l) == 0 {
			l = timeline{{Offset: src.first}}
		}
		u.state.Timelines[src.key] = l.extended(checkpoint{Offset: src.seen.Next, Time: src.latest})
	}
}

// recall makes sure that the task has the versions that can supersede the current record.
// at is the record's time. versions.forgotten has, for each partition, the checkpoint before which the task has no
// versions.
func (u *upserter) recall(ctx context.Context, at int64) error {
	v := &u.versions
	if at >= v.forgottenTime {
		return nil
	}

	// Only a change in another partition can supersede the record.
	needed := false
	for key, forgotten := range v.forgotten {
		needed = needed || (forgotten.Time > at && key != u.task.partition.key)
	}
	if !needed {
		return nil
	}

	// The record's own partition counts too, because it may have had the last change of a key.
	for key, forgotten := range v.forgotten {
		if forgotten.Time <= at {
			continue
		}
		from := u.state.Timelines[key].before(at)
		if err := u.reread(ctx, key, from, forgotten); err != nil {
			return fmt.Errorf("cannot read %s again to order a late change: %w", partitionOfKey(key), err)
		}
		v.forgotten[key] = from
	}
	v.forgottenTime = at
	return nil
}

// reread recalls the versions between two checkpoints of a partition, and notes if some are lost.
func (u *upserter) reread(ctx context.Context, key string, from, to checkpoint) error {
	if from.Offset >= to.Offset {
		return nil
	}
	s := u.task.sink
	tp := partitionOfKey(key)
	if p := s.resumed[tp]; p != nil && p.key != key {
		return nil // the topic was recreated, so all records of the former topic are older
	}
	worker, ok := s.task.(connect.Rereader)
	if !ok {
		return errors.New("the worker does not support that")
	}

	number := u.task.partitionOf(tp).number
	var records int64
	var deleted any // the key of the previous record, if that was a delete with a value
	firstTime := to.Time
	logStart, err := worker.Reread(ctx, tp, from.Offset, to.Offset, func(r *connect.SinkRecord) error {
		records++
		if records == 1 {
			fields := scanChange(r.Value)
			firstTime = min(firstTime, timeOf(r, &fields))
		}
		invalidKinds := restoreValues(r)
		c, invalid := parseChange(r, u.task.cdcField)
		// As in upsertTask.setCurrent, the tombstone after a delete event is no change of its own. If the first record
		// is a tombstone, its delete event precedes the range.
		afterDelete := reflect.DeepEqual(deleted, r.Key) || (u.state.Events && r.Origin.Offset == from.Offset)
		deleted = nil
		if c.op == opDelete && !c.tombstone {
			deleted = r.Key
		}
		if invalidKinds != nil || invalid != nil || (c.tombstone && afterDelete) {
			return nil
		}
		// Records of other tables do not count, except for a change that has moved its row out of all tables.
		if !u.task.wasRoutedTo(u.table, r, &c) && !u.leftAllTables(ctx, r, &c) {
			return nil
		}
		return u.recallChange(ctx, &c, version{time: c.time, partition: number})
	})
	if err != nil {
		return err
	}

	// If the range has fewer records than offsets, work out up to which time changes may be missing.
	offsets, err := s.countOffsets(ctx, tp, from.Offset, to.Offset)
	// With the start of the range in place, only compaction has removed records, which harms only change events.
	harmless := logStart <= from.Offset && !u.state.Events
	if err != nil || records >= offsets || harmless {
		return err
	}

	// If the configuration cannot be read, as for a deleted topic, the topic counts as not compacted.
	topic, _ := u.task.compactionOf(ctx, tp.Topic)
	lost := u.versions.lost
	// Retention has deleted the start of the range, with changes up to the time of the first remaining record.
	if logStart > from.Offset && !topic.OnlyCompacts {
		lost[key] = max(lost[key], firstTime)
	}
	// Compaction keeps the last change of each key, except for tombstones older than delete.retention.ms. For plain
	// records that is harmless, because the topic defines the rows. But a late change event could bring back a row that
	// the database has deleted.
	if topic.Compacts && u.state.Events {
		lost[key] = max(lost[key], min(to.Time, time.Now().Add(-topic.DeleteRetention).UnixNano()))
	}
	return nil
}

func (u *upserter) recallChange(ctx context.Context, c *change, v version) error {
	key, err := u.changedKey(ctx, c)
	if key == nil || err != nil {
		return err
	}
	// An update of the ID columns has also deleted the former key. An error means that the record was rejected when it
	// was first read.
	if former, _ := u.formerKey(c, key); former != nil {
		if err := u.versions.addRecalled(former, v); err != nil {
			return err
		}
	}
	return u.versions.addRecalled(key, v)
}

// checkRecalled fails if a change that Kafka no longer has may supersede the current record.
func (u *upserter) checkRecalled(at int64) error {
	if u.hasPassed() { // the record does not change this table
		return nil
	}
	for key, lostTime := range u.versions.lost {
		if at < lostTime && key != u.task.partition.key {
			return u.table.failOrMark(lossOrder, fmt.Sprintf("a change in %s is older than changes that the table has "+
				"from %s, and that partition no longer has the records that show whether they have the same key",
				u.task.partition.id, partitionOfKey(key)))
		}
	}
	return nil
}
