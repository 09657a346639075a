package sink

import "context"

// NeedsAllRows implements connect.TableSink.
func (s *sink) NeedsAllRows(_ context.Context, name string) (bool, error) {
	t, err := s.topic(name)
	return err == nil && (t.handler != nil || t.onNull != nil), err
}
