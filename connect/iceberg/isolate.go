package iceberg

// IsolatesTopics implements connect.IsolatingSink.
func (s *sink) IsolatesTopics() bool { return s.upserts != nil }
