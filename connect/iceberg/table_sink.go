package iceberg

import "context"

// NeedsAllRows implements connect.TableSink. It reports whether the sink is starting its copy of a topic from nothing.
// If retention has already deleted the snapshot at the start of a change capture topic, such a copy would silently lack
// every row that has not changed since, so the worker has to know.
//
// Without upserts, the sink only appends records and keeps no copy by key. And a table that has records of the topic
// stores their offsets, by which the sink detects a gap itself when a partition is assigned.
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
		// A table with snapshots but no stored offsets was filled by another writer, such as Apache's sink.
		if t.hasReceived(topic) || (t.offsets.Sequence == 0 && !t.isEmpty()) {
			return false, nil
		}
	}
	return true, nil
}

// TakesTruncations reports whether the worker passes truncate events on although a transform has unwrapped the rows.
func (s *sink) TakesTruncations(string) bool { return s.upserts != nil }
