package cli

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/apply"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sys/ptr"
)

// warnOfValidation warns if changes to the schema validation of topics have no effect, or stop their producers.
func warnOfValidation(
	ctx context.Context, h command.Host, c *command.Cluster, changes []kadm.AlterConfig, topics []string,
) {
	changed := map[string]string{}
	for _, change := range changes {
		if slices.Contains(config.SchemaConfigs(), change.Name) {
			changed[change.Name] = ptr.Deref(change.Value)
		}
	}
	if len(changed) == 0 {
		return
	}
	client, err := c.Client()
	if err != nil {
		return // the change reports the same error
	}
	defer client.Close()
	cluster := &apply.Cluster{Client: client, Timeout: c.Timeout}
	if services, ok := h.Services.(command.ApplyServices); ok {
		services.AddServices(cluster, command.ApplyEndpoints{
			Registry: c.Endpoint("", local.RegistryURLEnv),
			Connect:  c.Endpoint("", local.ConnectURLEnv),
			Client:   c.Client,
		})
	}
	for _, topic := range topics {
		for _, warning := range cluster.ValidationWarnings(ctx, topic, changed) {
			h.Warn("topic %s: %s", topic, warning)
		}
	}
}
