package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
)

func newClusterFeature(h command.Host, c *command.Cluster) *cobra.Command {
	cmd := command.Group(&cobra.Command{
		Use:     "feature",
		Aliases: []string{"features"},
		Short:   "List and change feature levels, such as metadata.version",
	})
	var f command.Output
	list := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the features",
		Long: "Lists the features. Columns: name, the cluster's level, the lowest and highest level that one of\n" +
			"the brokers supports, and the name of the level of metadata.version.",
		Args: command.Arguments(0, 0),
		RunE: c.RunAdmin(func(ctx context.Context, a *admin.Client, _ []string) error {
			features, err := a.Features(ctx)
			if err != nil {
				return err
			}
			return f.Print(h.Out, features)
		}),
	}
	f.AddFlag(list)
	cmd.AddCommand(list, newFeatureSet(h, c))
	return cmd
}

func newFeatureSet(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	var downgrade, execute bool
	cmd := &cobra.Command{
		Use:   "set FEATURE=LEVEL…",
		Short: "Change feature levels",
		Long: "Changes feature levels. Level 0 disables a feature, and metadata.version also takes a release\n" +
			"such as 4.1. An upgrade of metadata.version usually cannot be undone.\n\n" +
			"Without --execute, the controller only validates the changes.",
		Example: "  ottla cluster feature set metadata.version=4.4 group.version=1 --execute",
		Args:    command.Arguments(1, -1),
		RunE: c.RunAdmin(func(ctx context.Context, a *admin.Client, args []string) error {
			features, err := a.Features(ctx)
			if err != nil {
				return err
			}
			changes, err := admin.PlanFeatures(features, args)
			if err != nil {
				return err
			}
			for _, m := range changes {
				if m.To < m.From && !downgrade {
					return fmt.Errorf("%s is at level %d, so level %d is a downgrade; add --downgrade to allow it",
						m.Name, m.From, m.To)
				}
			}
			if err := a.UpdateFeatures(ctx, changes, !execute); err != nil {
				return err
			}
			err = f.Print(h.Out, changes)
			if !execute {
				h.PrintDryRun()
			}
			return err
		}),
	}
	cmd.Flags().BoolVar(&downgrade, "downgrade", false, "allow lower levels, if no metadata is lost")
	command.ExecuteFlag(cmd, &execute)
	f.AddFlag(cmd)
	return cmd
}
