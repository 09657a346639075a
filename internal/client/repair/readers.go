package repair

import (
	"context"

	"ottla.dev/ottla/internal/metadata/stale"
)

// Readers is how a source reports to the readers of a topic that the topic is out of date. The worker's
// connect.SourceTask implements it, with the rights of the task's producer.
type Readers interface {
	// StaleTopics is stale.ListOperation, and MarkStale is stale.ChangeOperation.
	StaleTopics(ctx context.Context) (stale.Marks, error)
	MarkStale(ctx context.Context, changes stale.Marks) error
	// HaveRecords reports for each of the topics that exists whether it has ever had a record.
	HaveRecords(ctx context.Context, topics []string) (map[string]bool, error)
	WritableTopics(ctx context.Context) ([]string, error)
}
