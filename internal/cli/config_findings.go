package cli

import (
	"context"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/configcheck"
)

// warnOfFindings prints the findings on changes to an entity, and reports whether a user should confirm them.
func warnOfFindings(
	ctx context.Context, h command.Host, c *command.Cluster, e entity, changes []kadm.AlterConfig,
) (harmful bool) {
	if len(changes) == 0 {
		return false
	}
	var findings []configcheck.Finding
	_ = c.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error { // the change reports the same error
		findings = a.ConfigFindings(ctx, e.resource(), changes)
		return nil
	})
	printFindings(h, e.String(), findings)
	return configcheck.NeedsConfirmation(findings)
}

func printFindings(h command.Host, subject string, findings []configcheck.Finding) {
	for _, f := range findings {
		command.Warning(h.Err, "%s: %s", subject, f.Text)
	}
}
