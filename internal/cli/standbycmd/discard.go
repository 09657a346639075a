package standbycmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

const standbyDiscardLong = `Ends a rehearsal (ottla standby failover --rehearse). The topics lose what was written to them in this
cluster, and the standby continues its copy. The command waits until the groups that read the topics
here have no members. It neither changes nor needs the source.

With --accept-loss it also undoes a real failover, as after a false alarm. The source must work then.`

func newStandbyDiscard(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	var pair standbyctl.Pair
	var req standbyop.DiscardRequest
	cmd := &cobra.Command{
		Use:     "discard NAME",
		Short:   "Discard a rehearsed failover, and resume copying",
		Long:    standbyDiscardLong,
		Example: "  ottla standby discard main --execute",
		Args:    command.Arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withStandby(cmd.Context(), c, func(ctx context.Context, standby *standbyctl.Cluster) error {
				progress := newStandbyProgress(h)
				pair.Name = args[0]
				pair.Standby = standby
				pair.Observe = progress.show
				plan, err := pair.Discard(ctx, req)
				progress.end()
				if err != nil {
					return err
				}
				return printDiscard(h, f, plan, req)
			})
		},
	}
	cmd.Flags().BoolVar(&req.AcceptLoss, "accept-loss", false, "discard a failover that was no rehearsal")
	cmd.Flags().DurationVar(&pair.Wait, "wait", defaultStandbyWait, "maximum `time` to wait for groups")
	command.ExecuteFlag(cmd, &req.Execute)
	f.AddFlag(cmd)
	return cmd
}

// discardRow is a topic in the plan of `standby discard`.
type discardRow struct {
	Name       string `json:"topic"`
	Partitions int32  `json:"partitions"`
	Written    *int64 `json:"written" head:"offsets written here"`
}

func printDiscard(h command.Host, f command.Output, plan standbyop.DiscardPlan, req standbyop.DiscardRequest) error {
	isNeeded := plan.Rehearsal || len(plan.Topics) > 0
	if isNeeded && !req.Execute {
		defer h.PrintDryRun()
	}
	if !f.IsText() {
		return f.Print(h.Out, []standbyop.DiscardPlan{plan})
	}
	if !isNeeded {
		fmt.Fprintln(h.Out, "nothing to discard: no topic of the standby has failed over")
		return nil
	}
	rows := make([]discardRow, len(plan.Topics))
	for i, t := range plan.Topics {
		rows[i] = discardRow(t)
	}
	if err := f.Print(h.Out, rows); err != nil {
		return err
	}
	for _, reason := range plan.Waiting {
		fmt.Fprintf(h.Out, "would wait: %s\n", output.Escape(reason))
	}
	if !plan.Rehearsal && !req.AcceptLoss {
		h.Warn("this failover was no rehearsal, so --execute needs --accept-loss")
	}
	fmt.Fprintf(h.Out, "%s what was written here, and %s the copy\n",
		tense(req.Execute, "discard", "discarded"), tense(req.Execute, "resume", "resumed"))
	if req.Execute {
		fmt.Fprintln(h.Out,
			"delete the local state of the applications that ran here, such as Kafka Streams' state.dir")
	}
	return nil
}
