package cli

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/standby/settings"
)

// warnOfCopiedConfigs warns of the changes to mirror topics that their standby will undo.
func warnOfCopiedConfigs(
	ctx context.Context, h command.Host, c *command.Cluster, changes []kadm.AlterConfig, topics []string,
) {
	copied := slices.DeleteFunc(slices.Clone(changes), func(change kadm.AlterConfig) bool {
		return !settings.IsCopiedConfig(change.Name)
	})
	if len(copied) == 0 {
		return
	}
	// A cluster that does not report the states has no mirrors, or fails the change too.
	_ = c.WithClient(ctx, func(ctx context.Context, client *kgo.Client) error {
		standby := standbyctl.New(client, admin.Options{Timeout: c.Timeout})
		states, err := standby.States(ctx)
		for _, topic := range topics {
			t := states[topic]
			if t.State != mirror.Mirroring {
				continue
			}
			status, _ := standby.Status(ctx, t.Standby) // the user may lack the right, and is then warned of all
			for _, change := range copied {
				if _, isOwn := status.Definition.TopicConfigs[change.Name]; !isOwn {
					h.Warn("standby %s will set %s of %s back to the source's value; change it there, or first "+
						"add `--topic-config %[2]s=VALUE` with `%[4]s standby create %[1]s`",
						t.Standby, change.Name, topic, h.Name())
				}
			}
		}
		return err
	})
}
