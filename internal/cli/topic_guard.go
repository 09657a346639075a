package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
)

// deletionLong describes the topicGuard in the help of a command that deletes topics, records or offsets.
const deletionLong = "The command first says what would be lost, and who uses it. On a terminal it then asks for\n" +
	"confirmation; in a script it goes on."

// configGuardLong describes the topicGuard in the help of a command that changes configs.
const configGuardLong = "The command warns if the change has no effect, can delete records, turns off a safeguard\n" +
	"such as backups, or harms an internal topic. On a terminal it asks before a harmful change; in a\n" +
	"script it goes on."

// A topicGuard holds the flags of a command that can delete records or harm an internal topic.
type topicGuard struct {
	yes       bool
	internal  bool // allows added partitions in an internal topic
	splitKeys bool // allows them in a compacted topic with records
}

func (g *topicGuard) flags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&g.yes, "yes", false, "do not ask for confirmation of a harmful change")
}

// resizeFlags is flags for a command that can add partitions.
func (g *topicGuard) resizeFlags(cmd *cobra.Command) {
	g.flags(cmd)
	cmd.Flags().BoolVar(&g.internal, "internal", false, "allow adding partitions to an internal topic")
	cmd.Flags().BoolVar(&g.splitKeys, "split-keys", false,
		"allow adding partitions to a compacted topic with records, whose deleted keys can then come back")
}

// check warns of what a change would cost, and returns nil if the command may go on. It has a client of
// its own, so that the time that the user takes does not count against the timeout of the change.
func (g *topicGuard) check(
	ctx context.Context, h command.Host, c *command.Cluster, change admin.TopicChange, topics ...string,
) error {
	var risks []admin.TopicRisk
	err := c.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		if risks, err = a.TopicRisks(ctx, change, topics...); err != nil {
			return err
		}
		return g.checkKeys(ctx, a, change, topics, risks)
	})
	if err != nil {
		return err
	}
	warnOfCopiedConfigs(ctx, h, c, change.Configs, topics)
	warnOfValidation(ctx, h, c, change.Configs, topics)
	for _, risk := range risks {
		if risk.Resize && !g.internal {
			return fmt.Errorf("%s; use --internal to add them anyway", risk)
		}
	}
	for _, risk := range risks {
		h.Warn("%s", risk)
	}
	harmful := len(risks) > 0
	for _, topic := range topics {
		harmful = warnOfFindings(ctx, h, c, entity{kmsg.ConfigResourceTypeTopic, topic}, change.Configs) || harmful
	}
	return g.confirm(ctx, h, harmful)
}

// checkKeys refuses to add partitions to a compacted topic with records. An internal topic has its own risk and flag.
func (g *topicGuard) checkKeys(
	ctx context.Context, a *admin.Client, change admin.TopicChange, topics []string, risks []admin.TopicRisk,
) error {
	for _, topic := range topics {
		isInternal := slices.ContainsFunc(risks, func(r admin.TopicRisk) bool { return r.Resize && r.Topic == topic })
		if g.splitKeys || isInternal {
			continue
		}
		splits, err := a.SplitsKeys(ctx, change, topic)
		if err != nil {
			return fmt.Errorf("cannot tell whether the topic has records; --split-keys skips this check: %w", err)
		}
		if splits {
			return fmt.Errorf("topic %s has records, and is compacted or its configs are hidden; %s. Copy it to a new "+
				"topic with more partitions, or use --split-keys to add them anyway", topic, admin.SplitKeysEffect)
		}
	}
	return nil
}

// checkDeletion is check for the deletion of topics or records. review returns the warnings on what users lose.
func (g *topicGuard) checkDeletion(
	ctx context.Context, h command.Host, c *command.Cluster, change admin.TopicChange, topics []string,
	review func(context.Context, *admin.Client) ([]string, error),
) error {
	var warnings []string
	err := c.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		risks, err := a.TopicRisks(ctx, change, topics...)
		if err != nil {
			return err
		}
		for _, risk := range risks {
			warnings = append(warnings, risk.String())
		}
		losses, err := review(ctx, a)
		warnings = append(warnings, losses...)
		return err
	})
	if err != nil {
		return err
	}
	return h.WarnAndConfirm(ctx, warnings, g.yes)
}

// checkConfigs is check for changes to the configs of any entity.
func (g *topicGuard) checkConfigs(
	ctx context.Context, h command.Host, c *command.Cluster, e entity, changes []kadm.AlterConfig,
) error {
	if e.kind != kmsg.ConfigResourceTypeTopic {
		return g.confirm(ctx, h, warnOfFindings(ctx, h, c, e, changes))
	}
	return g.check(ctx, h, c, admin.TopicChange{Configs: changes}, e.name)
}

func (g *topicGuard) confirm(ctx context.Context, h command.Host, harmful bool) error {
	if g.yes || !harmful {
		return nil
	}
	return h.Confirm(ctx)
}
