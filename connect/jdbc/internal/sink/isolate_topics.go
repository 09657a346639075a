package sink

import "ottla.dev/ottla/connect/jdbc/internal/database"

// IsolatesTopics implements connect.IsolatingSink. If one table fails, the worker may then hold back only its topic,
// and pass the other records of the failed Put again. That is safe because a Put that fails has rolled its transaction
// back. The sink allows it only for upserts.
func (s *sink) IsolatesTopics() bool { return s.op == database.Upsert }
