package sink

import (
	"context"

	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// NeedsAllRows implements connect.TableSink.
func (s *sink) NeedsAllRows(context.Context, string) (bool, error) {
	return s.op == database.Upsert || s.deletes, nil
}
