package task

import (
	"context"
	"errors"
	"slices"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/repair"
	"ottla.dev/ottla/internal/text/warnlist"
)

// If a user drops a table in a sink's target while its topic is idle, the lag stays 0 and the copy looks current. Only
// the sink can notice that. This file puts its findings into the task's status.

// maxTargetWarnings limits the warnings about a target's tables. Details.Tables has all of them.
const maxTargetWarnings = 20

var _ repair.TargetReporter = (*sink)(nil)

// ConsumedTopics implements repair.TargetReporter.
func (s *sink) ConsumedTopics(ctx context.Context, topics []string) ([]string, error) {
	topics = slices.DeleteFunc(slices.Clone(topics), func(topic string) bool { return !s.Spec.Selects(topic) })
	if len(topics) == 0 {
		return nil, nil
	}
	if !s.hasConsumer.Load() {
		return nil, errors.New("the task is starting")
	}
	_, ids, err := topicIDs(ctx, s.client(), topics)
	return slices.DeleteFunc(topics, func(topic string) bool {
		id, isKnown := ids[topic]
		return isKnown && id == ""
	}), err
}

// ReportTarget implements repair.TargetReporter.
func (s *sink) ReportTarget(tables []connectstatus.Table) {
	m := s.Meter
	m.mu.Lock()
	defer m.mu.Unlock()
	m.target = tables
}

func targetWarnings(tables []connectstatus.Table) (warnings []string) {
	for _, t := range tables {
		warnings = append(warnings, t.String())
	}
	return warnlist.Limit(warnings, maxTargetWarnings, "tables are missing in the target")
}
