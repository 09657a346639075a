package s3

import (
	"context"
	"fmt"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/data/change"
)

// This file handles the tombstones that are not written.

const nullsProperty = "behavior.on.null.values"

// afterEvents stands for an unset behavior.on.null.values in a sink without keys. It skips the tombstones among change
// events, because the delete event before each one is in the archive. Any other tombstone is the only record of its
// delete, and fails the task.
const afterEvents = ""

// nullBehavior returns the value of behavior.on.null.values, or afterEvents.
func nullBehavior(cfg connect.Config) string {
	if cfg.String(nullsProperty) == afterEvents && cfg.Bool("store.kafka.keys") {
		return "write"
	}
	return cfg.String(nullsProperty)
}

// skipTombstone returns nil if a tombstone may be left out.
func (s *sink) skipTombstone(ctx context.Context, p *partition, r *connect.SinkRecord) error {
	switch {
	case s.onNull == "ignore" && s.reportNulls:
		return s.task.Reject(ctx, r, problem(nullsProperty, "the record is a tombstone, which is ignored"))
	case s.onNull == "ignore", s.onNull == afterEvents && isEnvelope(p.latestValue):
		return nil
	case s.onNull == afterEvents && p.latestValue == nil && r.Origin.Offset > 0:
		// The task may have started between a delete event and its tombstone. The next value decides, and Flush keeps
		// the offset from being committed until then.
		if p.undecided == nil {
			p.undecided = &r.Origin
		}
		return nil
	}
	return tombstoneError(r.Origin)
}

// noteValue records a value for skipTombstone. It fails if the value shows that a skipped tombstone was needed.
func (p *partition) noteValue(value any) error {
	if p.undecided != nil && !isEnvelope(value) {
		return tombstoneError(*p.undecided)
	}
	p.undecided = nil
	p.latestValue = value
	return nil
}

func isEnvelope(value any) bool {
	fields := change.Scan(cdc.Values{}, cdc.Values{}.Items(value))
	return fields.IsEnvelope()
}

func tombstoneError(at connect.Origin) error {
	return fmt.Errorf("the record %v is a tombstone; to archive deletes, set store.kafka.keys=true and %s=write, "+
		"or to leave them out, set %[2]s=ignore", at, nullsProperty)
}
