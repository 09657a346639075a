package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/worker/store"
)

// keepHistory implements SourceRecord.NeedsHistory by changing a compacted topic to keep all records. Say an update
// event omits a large column that has not changed. Compaction would keep only that event, and remove the earlier event
// that has the column's value.
//
// It is enough to change the topic just before the incomplete record is written: until then, the earlier record is the
// last of its key, which compaction keeps. The caller holds s.mu.
func (s *source) keepHistory(ctx context.Context, t *topic) (*RecordError, error) {
	if t.hasHistory || store.TopicConfig(ctx, s.admin, t.name, "cleanup.policy") == "delete" {
		t.hasHistory = true
		return nil, nil
	}
	responses, err := s.admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{
		{Name: "cleanup.policy", Value: new("delete")},
		{Name: "retention.ms", Value: new("-1")},
		{Name: "retention.bytes", Value: new("-1")},
	}, t.name)
	if err == nil {
		response, missing := responses.On(t.name, nil)
		err = cmp.Or(missing, response.Err)
	}
	if err == nil {
		s.Env.Log.Warn("the topic now keeps all records instead of being compacted, because a record lacks "+
			"values of earlier ones", "topic", t.name)
		t.hasHistory = true
		return nil, nil
	}
	err = fmt.Errorf("the record lacks values of earlier ones, which compaction would remove; run `ottla config set "+
		"topic %s cleanup.policy=delete retention.ms=-1 retention.bytes=-1`, because the task cannot: %w", t.name, err)
	// A denial is an error of this record, which the connector or errors.tolerance may handle. Any other error fails
	// the task, which then tries again.
	if errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.PolicyViolation) {
		return &RecordError{Stage: "KAFKA_PRODUCE", Class: s.Spec.Connector.Class, Err: err}, nil
	}
	return nil, err
}
