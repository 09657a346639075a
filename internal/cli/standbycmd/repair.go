package standbycmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

func newStandbyResync(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	var req standbyop.ResyncRequest
	var file savedRecords
	cmd := &cobra.Command{
		Use:   "resync NAME",
		Short: "Make stopped partitions follow the source again, discarding what only the standby has",
		Long: `A partition stops if the source loses records, or deletes its topic, because the standby may then have
the only copy. The plan lists the offsets that are discarded. Their committed records are first saved
in a file, which ottla produce -i records reads; with --all, that needs --save. A topic that the
source has deleted is deleted here.`,
		Example: "  ottla standby resync main\n  ottla standby resync main --topics orders --all --execute",
		Args:    command.Arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if req.All && len(req.Topics) == 0 {
				return command.UsageErrorf("--all needs --topics, since it discards their whole copy")
			}
			if req.All && file.path == "" {
				file.declined = true
			}
			if err := file.choose(args[0], "resync"); err != nil {
				return err
			}
			defer file.discard()
			return withStandby(cmd.Context(), c, func(ctx context.Context, standby *standbyctl.Cluster) error {
				pair := standbyctl.Pair{Name: args[0], Standby: standby}
				if !file.declined {
					pair.Saver = &file
				}
				plan, err := pair.Resync(ctx, req)
				file.report(h.Err)
				if err != nil {
					return err
				}
				return printResync(h, f, plan, req.Execute)
			})
		},
	}
	topicsFlag(cmd, &req.Topics)
	cmd.Flags().BoolVar(&req.All, "all", false,
		"copy all partitions of --topics again, also those that are not stopped")
	file.addFlags(cmd, "the committed records that only the standby has")
	command.ExecuteFlag(cmd, &req.Execute)
	f.AddFlag(cmd)
	return cmd
}

// tense returns the form of a verb for a plan, or for what has been done.
func tense(executed bool, would, did string) string {
	if executed {
		return did
	}
	return "would " + would
}

func printResync(h command.Host, f command.Output, plan standbyop.ResyncPlan, executed bool) error {
	if len(plan.Partitions)+len(plan.Dropped) == 0 {
		fmt.Fprintln(h.Err, "no partition is stopped")
	} else if !executed {
		defer h.PrintDryRun()
	}
	if !f.IsText() {
		return f.Print(h.Out, []standbyop.ResyncPlan{plan})
	}
	for _, d := range plan.Partitions {
		what := "nothing"
		if d.End > d.First {
			what = fmt.Sprintf("the offsets %d to %d", d.First, d.End-1)
		}
		fmt.Fprintf(h.Out, "%s-%d: %s %s\n", d.Topic, d.Partition, tense(executed, "discard", "discarded"), what)
	}
	for _, topic := range plan.Dropped {
		fmt.Fprintf(h.Out, "%s topic %s\n", tense(executed, "delete", "deleted"), topic)
	}
	return nil
}

func newStandbyDelete(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	var req standbyop.DeleteRequest
	var yes bool
	cmd := &cobra.Command{
		Use:   "delete NAME",
		Short: "Delete a standby and its login to the source",
		Long: `Promoted topics stay, but later writes to the source are no longer reported, and ottla standby failback
needs the standby. Standby topics must be promoted first, or deleted with --delete-topics. The source
is not changed. After a failover, the command asks for confirmation, or in a script needs --yes.`,
		Example: "  ottla standby delete main --execute",
		Args:    command.Arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			req.Name = args[0]
			return withStandby(cmd.Context(), c, func(ctx context.Context, standby *standbyctl.Cluster) error {
				if err := guardFailback(ctx, h, standby, req.Name, req.Execute && !yes); err != nil {
					return err
				}
				plan, err := standby.Delete(ctx, req)
				if err != nil {
					return err
				}
				if !req.Execute {
					defer h.PrintDryRun()
				}
				if !f.IsText() {
					return f.Print(h.Out, []standbyop.DeletePlan{plan})
				}
				verb := tense(req.Execute, "delete", "deleted")
				for _, topic := range plan.Topics {
					fmt.Fprintf(h.Out, "%s topic %s\n", verb, topic)
				}
				fmt.Fprintf(h.Out, "%s standby %s\n", verb, req.Name)
				return nil
			})
		},
	}
	cmd.Flags().BoolVar(&req.DeleteTopics, "delete-topics", false, "also delete the standby topics")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation of giving up the failback")
	command.ExecuteFlag(cmd, &req.Execute)
	f.AddFlag(cmd)
	return cmd
}

// guardFailback warns if the deletion of a standby rules out a failback, and returns nil if the command may go on.
func guardFailback(ctx context.Context, h command.Host, standby *standbyctl.Cluster, name string, ask bool) error {
	status, err := standby.Status(ctx, name)
	hasFailedOver := slices.ContainsFunc(status.Topics, func(t standbyop.TopicStatus) bool { return t.Failover })
	if err != nil || !hasFailedOver || status.Definition.Rehearsal {
		return err
	}
	h.Warn("standby %s has failed over; without it, `%s standby failback` can neither save what only the "+
		"source has, nor return the topics there", name, h.Name())
	switch {
	case !ask:
		return nil
	case h.Interactive():
		return command.Confirm(ctx, h.In, h.Err)
	}
	return errors.New("nothing was changed; add --yes to give up the failback")
}

func newStandbyRelease(h command.Host, c *command.Cluster) *cobra.Command {
	var patterns []string
	var execute, force bool
	cmd := &cobra.Command{
		Use:   "release",
		Short: "Let topics that a switch-over has left read-only accept writes again",
		Long: `Undoes the first step of a switch-over or failback that will not be completed, for example because the
standby was lost. Here the connection flags name the cluster with the read-only topics: the source.

A switch-over that is still waiting then fails. If a command has promoted the topics or was about to,
you need --force: make sure first that the other cluster takes no writes.`,
		Example: "  ottla standby release -b east-1:9092 --execute",
		Args:    command.Arguments(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return withStandby(cmd.Context(), c, func(ctx context.Context, source *standbyctl.Cluster) error {
				return releaseTopics(ctx, h, source, patterns, execute, force)
			})
		},
	}
	topicsFlag(cmd, &patterns)
	cmd.Flags().BoolVar(&force, "force", false, "also release topics that the other cluster may have promoted")
	command.ExecuteFlag(cmd, &execute)
	return cmd
}

func releaseTopics(
	ctx context.Context, h command.Host, source *standbyctl.Cluster, patterns []string, execute, force bool,
) error {
	topics, err := source.ReadOnlyTopics(ctx, patterns)
	if err != nil {
		return err
	}
	if len(topics) == 0 {
		fmt.Fprintln(h.Err, "nothing to release: a switch-over has left no such topic read-only")
		return nil
	}
	h.Warn(
		"the other cluster may already accept writes to these topics; `%s standby status` there shows that", h.Name())
	if !execute {
		defer h.PrintDryRun()
	} else if err := source.Release(ctx, topics, force); err != nil {
		return err
	}
	fmt.Fprintf(h.Out, "%s %s writable\n", tense(execute, "make", "made"), strings.Join(topics, ", "))
	return nil
}
