package sink

import (
	"context"

	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// NeedsAllRows implements connect.TableSink. A sink that upserts or deletes keeps a copy of a table. If retention has
// deleted the start of a change capture topic, that copy would silently lack the rows that have not changed since, so
// the worker fails the task instead. A sink that only inserts or updates keeps no such copy, and may start anywhere.
func (s *sink) NeedsAllRows(context.Context, string) (bool, error) {
	return s.op == database.Upsert || s.deletes, nil
}
