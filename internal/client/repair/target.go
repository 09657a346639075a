package repair

import (
	"context"

	"ottla.dev/ottla/internal/client/connectstatus"
)

// TargetReporter is how a sink reports the tables that its target has lost. The worker's connect.SinkTask implements
// it. Any goroutine may call the methods, also outside Put.
type TargetReporter interface {
	// ConsumedTopics filters topics: a topic remains if it exists and the connector's config selects it.
	ConsumedTopics(ctx context.Context, topics []string) ([]string, error)
	// ReportTarget replaces the tables of the last call in the task's status. Each is also shown as a warning.
	ReportTarget(tables []connectstatus.Table)
}
