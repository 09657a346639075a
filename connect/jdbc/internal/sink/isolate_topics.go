package sink

import "ottla.dev/ottla/connect/jdbc/internal/database"

// IsolatesTopics implements connect.IsolatingSink. A Put that fails has rolled its transaction back.
func (s *sink) IsolatesTopics() bool { return s.op == database.Upsert }
