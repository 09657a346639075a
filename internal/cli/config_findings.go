package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/finding"
)

// warnOfFindings prints the findings on changes to an entity, and reports whether a user should confirm them.
func warnOfFindings(
	ctx context.Context, h command.Host, c *command.Cluster, e entity, changes []kadm.AlterConfig,
) (harmful bool) {
	if len(changes) == 0 {
		return false
	}
	var findings []finding.Finding
	_ = c.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error { // the change reports the same error
		findings = a.ConfigFindings(ctx, e.resource(), changes)
		return nil
	})
	h.WarnOf(e.String()+": ", findings)
	return finding.NeedsConfirmation(findings)
}

// withConfigHint adds the remedy to a rejection in Kafka's wording, which knows neither units nor Ottla's own configs.
func withConfigHint(err error, changes []kadm.AlterConfig) error {
	text := err.Error()
	reason := admin.ReasonOf(text)
	for _, change := range changes {
		_, isOfGroup := config.LookupGroup(change.Name)
		switch {
		case reason == admin.NotANumber && strings.Contains(text, " "+change.Name+": "):
			return fmt.Errorf("%w%s", err, config.UnitHint(change.Name))
		case reason == admin.UnknownConfig && isOfGroup && strings.Contains(text, ": "+change.Name):
			return fmt.Errorf("%w; a node runs Apache Kafka or Ottla 1.1, so upgrade all nodes first", err)
		}
	}
	return err
}
