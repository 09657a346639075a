package restorecmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/metadata/operation"
)

// NewEndRehearsal returns `ottla restore end-rehearsal`.
func NewEndRehearsal(h command.Host, c *command.Cluster) *cobra.Command {
	var execute bool
	cmd := &cobra.Command{
		Use:   "end-rehearsal",
		Short: "Let a cluster that was restored with --rehearsal run connectors and backups",
		Long: `Turns the rehearsal of a restore into an ordinary cluster, without a restart. Its connectors and its
Iceberg catalog then use the same systems as the cluster that was backed up, so stop that one first.
This cannot be undone.`,
		Example: "  ottla restore end-rehearsal --execute",
		Args:    command.Arguments(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.WithClient(cmd.Context(), func(ctx context.Context, client *kgo.Client) error {
				return endRehearsal(ctx, h, client, execute)
			})
		},
	}
	command.ExecuteFlag(cmd, &execute)
	return cmd
}

func endRehearsal(ctx context.Context, h command.Host, client *kgo.Client, execute bool) error {
	switch err := backupop.CheckNoRehearsal(ctx, client); {
	case err == nil:
		fmt.Fprintln(h.Out, "the cluster is not a rehearsal")
		return nil
	case !errors.Is(err, backupop.ErrRehearsal):
		return err
	case !execute:
		fmt.Fprintln(h.Out, "end the rehearsal: start the connectors, the Iceberg catalog and backups")
		h.Warn("they use the same systems as the cluster that was backed up")
		h.PrintDryRun()
		return nil
	}
	if _, err := operation.Call[bool](ctx, client, backupop.EndRehearsal, struct{}{}); err != nil {
		return fmt.Errorf("cannot end the rehearsal: %w", err)
	}
	fmt.Fprintln(h.Out, "the rehearsal has ended; connectors, the Iceberg catalog and backups start")
	return nil
}
