package iceberg

import "context"

// NeedsAllRows implements connect.TableSink. A table with rows knows which records it has, and Resume checks those.
func (s *sink) NeedsAllRows(ctx context.Context, topic string) (bool, error) {
	if s.upserts == nil {
		return false, nil
	}
	tables, err := s.destinationsOf(ctx, topic)
	if err != nil {
		return false, err
	}
	for _, t := range tables {
		if err := t.refresh(ctx); err != nil {
			return false, err
		}
		if t.reads(topic) || (t.offsets.Sequence == 0 && !t.isEmpty()) { // the latter is taken over from Apache's sink
			return false, nil
		}
	}
	return true, nil
}
