package cli

import (
	"context"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/apply"
	"ottla.dev/ottla/internal/client/review"
	"ottla.dev/ottla/internal/host/serviceaddr"
)

// warnOfValidation warns if changes to the schema validation of topics have no effect, or stop their producers.
func warnOfValidation(
	ctx context.Context, h command.Host, c *command.Cluster, changes []kadm.AlterConfig, topics []string,
) {
	if !review.ChangesValidation(changes) {
		return
	}
	_ = c.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error { // the change reports the same error
		h.WarnOf("", review.Validation(ctx, validationServices(h, c, a, changes), changes, topics))
		return nil
	})
}

// validationServices returns what review.Validation asks, or nil if the changes leave validation alone.
func validationServices(
	h command.Host, c *command.Cluster, a *admin.Client, changes []kadm.AlterConfig,
) *apply.Cluster {
	if !review.ChangesValidation(changes) {
		return nil
	}
	cluster := &apply.Cluster{Client: a.Kafka(), Timeout: c.Timeout}
	if services, ok := h.Services.(command.ApplyServices); ok {
		services.AddServices(cluster, command.ApplyEndpoints{
			Registry: c.Endpoint("", serviceaddr.RegistryURLEnv),
			Connect:  c.Endpoint("", serviceaddr.ConnectURLEnv),
			Client:   c.Client,
		})
	}
	return cluster
}
