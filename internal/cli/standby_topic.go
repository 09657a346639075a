package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/standby/settings"
)

// explainReadOnly words the POLICY_VIOLATION of a write, since the Kafka client drops the broker's message.
func explainReadOnly(ctx context.Context, client *kgo.Client, topic string, err error) error {
	states, _ := standbyctl.New(client, admin.Options{}).States(ctx) // without them, the error stays as it is
	switch t := states[topic]; t.State {
	case mirror.Mirroring:
		return admin.WithMessage(err, fmt.Sprintf(
			"topic %s is read-only, because the standby %s copies it from another cluster (POLICY_VIOLATION)\n"+
				"Write to that cluster, or switch over with `ottla standby promote %[2]s`", topic, t.Standby,
		))
	case mirror.ReadOnly:
		return admin.WithMessage(err, fmt.Sprintf(
			"topic %s is read-only, because a standby is taking it over (POLICY_VIOLATION)\n"+
				"Write to the standby's cluster, or run `ottla standby release` if that is lost", topic,
		))
	default:
		return admin.TopicError(topic, err)
	}
}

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
					command.Warning(
						h.Err,
						"standby %s will set %s of %s back to the source's value; change it there, or first "+
							"add `--topic-config %[2]s=VALUE` with `%[4]s standby create %[1]s`",
						t.Standby,
						change.Name,
						topic,
						h.Name(),
					)
				}
			}
		}
		return err
	})
}
