package iceberg

// IsolatesTopics implements connect.IsolatingSink. It lets the worker pause only the topic of a record that cannot be
// written, so that a failing table does not stop the others. Only upserts support this: their Put reports how many
// records it has accepted before the error.
func (s *sink) IsolatesTopics() bool { return s.upserts != nil }
