package worker

import (
	"context"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/worker/task"
)

// skipSecretTopics keeps a sink's topics.regex from selecting a secret topic. The sink may run as a super user, and
// would then export the passwords of all connectors. The worker's own config topic counts even in a cluster that has no
// marks, such as Apache Kafka.
func (rt *runtime) skipSecretTopics(ctx context.Context, p *prepared, consumer task.Client) error {
	if !p.IsSink() || p.TopicsRegex == nil {
		return nil
	}
	cl, err := consumer.Open()
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	marks, err := admin.ReadSecretTopics(ctx, cl)
	if err != nil {
		return err
	}
	p.Exclude(marks.Skipped([]string{p.Common.String("topics.regex")}, rt.settings.String("config.storage.topic")))
	return nil
}
