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

// Versions are not stored in the table, because few changes ever need them. If a change is older than versions
// that the task does not have, the task recalls those: it reads their records from Kafka again.

// A checkpoint says that the table's changes before an offset of a partition are not later than a time.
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
	age := func(c checkpoint) int64 { return max(end.Time-c.Time, int64(time.Second)) }
	kept := timeline{l[0]}
	// A truncated log uses its offsets again.
	kept[0].Offset = min(kept[0].Offset, end.Offset)
	rest := slices.DeleteFunc(slices.Clone(l[1:]), func(c checkpoint) bool { return c.Offset >= end.Offset })
	rest = append(rest, end)
	for i, c := range rest[:len(rest)-1] {
		next := rest[i+1]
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
func (u *upserter) recall(ctx context.Context, at int64) error {
	v := &u.versions
	if at >= v.forgottenTime {
		return nil
	}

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
		return nil // the topic was created again, and its records follow all of the former one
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
		invalidKinds := restoreKinds(r)
		c, invalid := parseChange(r, u.task.cdcField)
		// As in follow, the tombstone after a delete is no change. For the first record, that delete is out of range.
		afterDelete := reflect.DeepEqual(deleted, r.Key) || (u.state.Events && r.Origin.Offset == from.Offset)
		deleted = nil
		if c.op == opDelete && !c.tombstone {
			deleted = r.Key
		}
		if invalidKinds != nil || invalid != nil || (c.tombstone && afterDelete) {
			return nil
		}
		if !u.task.concerns(u.table, r, &c) && !u.leftAllTables(ctx, r, &c) {
			return nil
		}
		return u.recallChange(ctx, &c, version{time: c.time, partition: number})
	})
	if err != nil {
		return err
	}

	offsets, err := s.countOffsets(ctx, tp, from.Offset, to.Offset)
	// With the start of the range in place, only compaction has removed records, which harms only change events.
	harmless := logStart <= from.Offset && !u.state.Events
	if err != nil || records >= offsets || harmless {
		return err
	}

	// Without its configuration, as after its deletion, a topic counts as one that is not compacted.
	topic, _ := u.task.compactionOf(ctx, tp.Topic)
	lost := u.versions.lost
	if logStart > from.Offset && !topic.OnlyCompacts {
		lost[key] = max(lost[key], firstTime)
	}
	// Compaction keeps the last change of each key, except for old tombstones. A key without one has a row
	// according to the topic, but not in the database that wrote the change events.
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
	if former, _ := u.formerKey(c, key); former != nil { // after an error, the record was rejected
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
