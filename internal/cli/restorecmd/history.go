package restorecmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/metadata/history"
	"ottla.dev/ottla/internal/tier/restore"
)

// historyFlags adds the flags about histories, after all others.
func (c *restoreCommand) historyFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&c.history, "history", "", "`id` of the history (one cluster's backups), if the store has several")
	flags.BoolVar(&c.request.Rehearsal, "rehearsal", false,
		"start no connector and write no backup in the new cluster, until 'restore end-rehearsal'")
	flags.StringVar(&c.retire, "retire", "",
		"stop offering and reporting the history with this `id`; its backups stay")
	for _, other := range []string{"as", "list", "verify", "abandon", "release", "topic", "history", "rehearsal"} {
		cmd.MarkFlagsMutuallyExclusive("retire", other)
	}
	cmd.MarkFlagsMutuallyExclusive("rehearsal", "as")
}

func (c *restoreCommand) printHistory(p *restore.Plan) {
	// A person needs the history only after choosing it, or if the backup is of a cluster that was itself restored.
	if c.history != "" || p.Manifest.History.Parent != "" {
		printFact(c.Out, "History", restore.DescribeHistory(p.Manifest.History))
	}
	if p.Rehearsal {
		printFact(c.Out, "Rehearsal",
			"the new cluster runs no connector or Iceberg catalog, and writes no backup",
			fmt.Sprintf("`%s restore end-rehearsal` ends that", c.Name()))
	}
}

func (c *restoreCommand) retireHistory(ctx context.Context) error {
	found, err := c.survey(ctx)
	if err != nil {
		return err
	}
	last, err := found.Choose(restore.Selector{History: history.ID(c.retire)})
	if err != nil {
		return err
	}
	fmt.Fprintf(c.Out, "retire history %s; its backups stay, and --history still selects them\n",
		restore.DescribeHistory(last.History))
	if !c.execute {
		c.Host.PrintDryRun()
		return nil
	}
	return restore.Retire(ctx, c.request.Store, last)
}
