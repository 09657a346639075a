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
	flags.StringVar(&c.history, "history", "", "`id` of the history to restore, if the store has several")
	flags.BoolVar(&c.request.Rehearsal, "rehearsal", false,
		"start no connector and write no restore point in the new cluster, until 'restore end-rehearsal'")
	flags.StringVar(&c.retire, "retire", "",
		"stop offering and reporting the history with this `id`; its restore points stay")
	for _, other := range []string{"as", "list", "verify", "abandon", "release", "topic", "history", "rehearsal"} {
		cmd.MarkFlagsMutuallyExclusive("retire", other)
	}
	cmd.MarkFlagsMutuallyExclusive("rehearsal", "as")
}

func (c *restoreCommand) printHistory(p *restore.Plan) {
	printFact(c.Out, "History", restore.DescribeHistory(p.Manifest.History))
	if p.Rehearsal {
		printFact(c.Out, "Rehearsal",
			"the new cluster runs no connector or Iceberg catalog, and writes no restore point",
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
	fmt.Fprintf(c.Out, "retire history %s; its points stay, and --history still selects them\n",
		restore.DescribeHistory(last.History))
	if !c.execute {
		c.Host.PrintDryRun()
		return nil
	}
	return restore.Retire(ctx, c.request.Store, last)
}
