package s3

import (
	"context"
	"fmt"
	"reflect"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/data/change"
)

// This file decides which tombstones are written.

const nullsProperty = "behavior.on.null.values"

// afterEvents stands for an unset behavior.on.null.values in a sink without keys. It skips a tombstone that follows a
// delete event with the old row. Any other tombstone is the only record of which key was deleted, so its key is written.
const afterEvents = ""

// nullBehavior returns the value of behavior.on.null.values, or afterEvents.
func nullBehavior(cfg connect.Config) string {
	if cfg.String(nullsProperty) == afterEvents && cfg.Bool("store.kafka.keys") {
		return "write"
	}
	return cfg.String(nullsProperty)
}

func (s *sink) mayWriteTombstones() bool { return s.onNull == "write" || s.onNull == afterEvents }

// skipsTombstone reports whether a tombstone is left out.
func (s *sink) skipsTombstone(ctx context.Context, p *partition, r *connect.SinkRecord) (bool, error) {
	switch {
	case s.onNull == "ignore" && s.reportNulls:
		return true, s.task.Reject(ctx, r, problem(nullsProperty, "the record is a tombstone, which is ignored"))
	case s.onNull == "fail":
		return false, fmt.Errorf("the record %v is a tombstone; to archive deletes, remove %s, or to leave them out, "+
			"set %[2]s=ignore", r.Origin, nullsProperty)
	case s.onNull != afterEvents:
		return s.onNull == "ignore", nil
	}
	// The task may have started between a delete event and its tombstone.
	if rereader, canReread := s.task.(connect.Rereader); canReread && !p.hasLatest {
		const lookBehind = 16 // the marker of a transaction may be between the two
		from := max(r.Origin.Offset-lookBehind, 0)
		tp := r.Origin.TopicPartition
		_, err := rereader.Reread(ctx, tp, from, r.Origin.Offset, func(earlier *connect.SinkRecord) error {
			p.noteLatest(earlier)
			return nil
		})
		if err != nil {
			return false, fmt.Errorf("cannot read the record before the tombstone in %v: %w", r.Origin, err)
		}
	}
	fields := change.Scan(cdc.Values{}, cdc.Values{}.Items(p.latestValue))
	before, _ := field(p.latestValue, "before") // MongoDB's events have none by default
	isDelete := fields.IsEnvelope() && fields.Code == change.Deleted && before != nil
	return isDelete && reflect.DeepEqual(p.latestKey, r.Key), nil
}

// noteLatest keeps a record for skipsTombstone.
func (p *partition) noteLatest(r *connect.SinkRecord) {
	p.hasLatest = true
	p.latestKey = r.Key
	p.latestValue = r.Value
}

// orderAround gives an index to each file that is open at a tombstone. Its offsets tell whether a key was written before
// or after its delete. Any other file is wholly before or after the tombstone, as its name shows.
func (s *sink) orderAround(p *partition) {
	if s.indexer.always || s.indexer.never {
		return
	}
	for _, f := range p.files {
		f.indexed = f.indexed || f.existing == nil
	}
}
