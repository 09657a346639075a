package badrecord

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/data/change"
)

// IsUnordered reports whether the topic of a truncate event has several partitions. The target may then have rows of
// the others that are later than the event, and may get earlier ones after it.
func IsUnordered(ctx context.Context, task connect.SinkTask, event *connect.SinkRecord) (bool, error) {
	if isInEachPartition(event) {
		return true, nil
	}
	// Debezium writes the event to one partition, without a mark.
	counter, canCount := task.(connect.PartitionCounter)
	if !canCount {
		return false, nil
	}
	count, err := counter.CountPartitions(ctx, event.Origin.Topic)
	if err != nil {
		return false, fmt.Errorf("cannot check the truncate event in %v: %w", event.Origin, err)
	}
	return count > 1, nil
}

func isInEachPartition(event *connect.SinkRecord) bool {
	return slices.ContainsFunc(event.Headers, func(h connect.Header) bool { return h.Name == connect.PartitionsHeader })
}

// Truncations applies truncate events to a target that cannot simply be emptied, because other partitions, topics or
// applications write to it too. It reads the event's partition again, so that the sink can delete the rows of exactly
// the records before the event.
type Truncations struct {
	task    connect.SinkTask
	applied map[connect.TopicPartition]*connect.SinkRecord // the last event, before which no rows remain
}

// NewTruncations returns the Truncations of a task.
func NewTruncations(task connect.SinkTask) *Truncations {
	return &Truncations{task: task, applied: map[connect.TopicPartition]*connect.SinkRecord{}}
}

// A Remover deletes the rows of records from a target.
type Remover interface {
	// Remove deletes the row of a record, if it has written one, at the latest in Flush. It returns an obstacle, as
	// in Truncations.Apply, if it cannot find the row.
	Remove(ctx context.Context, r *connect.SinkRecord) (obstacle string, err error)
	Flush(ctx context.Context) error
}

// Apply removes the rows that precede an event. If truncated rows may remain, it returns the reason as a clause.
func (t *Truncations) Apply(ctx context.Context, event *connect.SinkRecord, rows Remover) (obstacle string, _ error) {
	isUnordered, err := IsUnordered(ctx, t.task, event)
	rereader, canReread := t.task.(connect.Rereader)
	switch {
	case err != nil:
		return "", err
	case isUnordered && (!isInEachPartition(event) || !canReread):
		return "the topic has several partitions, and the others may have later rows", nil
	case !canReread:
		return "the earlier records cannot be read again", nil
	}
	tp := event.Origin.TopicPartition
	var from int64
	last := t.applied[tp]
	if last != nil && last.Assignment.TopicID == event.Assignment.TopicID && last.Origin.Offset < event.Origin.Offset {
		from = last.Origin.Offset + 1
	}
	table, _ := tableOf(event)
	sawEarlierEvent := false
	logStart, err := rereader.Reread(ctx, tp, from, event.Origin.Offset, func(r *connect.SinkRecord) error {
		other, truncates := tableOf(r)
		switch {
		case r.Value == nil:
			return nil
		case other != table:
			obstacle = "the topic also has the rows of another table"
			return nil
		}
		sawEarlierEvent = sawEarlierEvent || truncates
		reason, err := rows.Remove(ctx, r)
		if reason != "" {
			obstacle = reason
		}
		return err
	})
	if err == nil {
		err = rows.Flush(ctx)
	}
	switch {
	case err != nil:
		return "", fmt.Errorf("cannot apply the truncate event in %v: %w", event.Origin, err)
	case logStart > from && !sawEarlierEvent:
		return "the topic no longer has the records of all rows", nil
	case obstacle == "":
		t.applied[tp] = event
	}
	return obstacle, nil
}

// table identifies the source of an envelope. It is zero for other records.
type table struct {
	server string
	hash   int64
}

func tableOf(r *connect.SinkRecord) (_ table, truncates bool) {
	var values cdc.Values
	fields := change.Scan(values, values.Items(r.Value))
	if !fields.IsEnvelope() {
		op, _ := fields.RowOp() // with an unknown operation, the field belongs to the user
		return table{}, op == change.Truncate
	}
	event, _ := change.ReadEnvelope(values, &fields) // an invalid event has a source too
	return table{server: event.Source.Server, hash: event.Source.TableHash}, event.Op == change.Truncate
}
