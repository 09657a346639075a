package opensearch

import "context"

// NeedsAllRows implements connect.TableSink.
func (s *sink) NeedsAllRows(_ context.Context, topic string) (bool, error) {
	t, _ := s.builder.forTopic(topic) // an invalid index is an error of each record
	return t.id == idKey, nil
}
