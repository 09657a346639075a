package cli

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/explain"
)

const groupExplainLong = `Explains why a group makes no progress, and suggests a fix. It detects a group without members,
a rebalance and the members that delay it, idle members, lag without commits, offsets pending
in a transaction, records that are not visible yet, and consumers that are slower than the producers.

The group is sampled twice (--for sets the interval) and nothing is changed. A member is stalled
if it has records to read, and has advanced no offset for much longer than it usually takes to commit.
The commit times and the members of a classic group's last generation are stored only in
__consumer_offsets. The command reads that topic if necessary, and reports it if access is denied.`

func newGroupExplain(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	var over time.Duration
	cmd := &cobra.Command{
		Use:     "explain GROUP",
		Short:   "Explain why a group makes no progress",
		Long:    groupExplainLong,
		Example: "  ottla group explain billing",
		Args:    command.Arguments(1, 1),

		ValidArgsFunction: completeGroups(c, 1),

		RunE: func(cmd *cobra.Command, args []string) error {
			if over < 0 {
				return command.UsageErrorf("invalid --for %v: must not be negative", over)
			}
			return c.WithAdmin(cmd.Context(), func(ctx context.Context, a *admin.Client) error {
				found, err := explain.Group(ctx, a, args[0], over)
				if err != nil {
					return err
				}
				return command.PrintFindings(h.Out, f, command.AsExplanation, found)
			})
		},
	}
	cmd.Flags().DurationVar(&over, "for", 2*time.Second, "`time` between the two samples")
	f.AddFlag(cmd)
	return cmd
}
