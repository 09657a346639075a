package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/text/human"
)

const acceptLossLong = `Brings a partition back into service although records are lost, for example after a disk
has corrupted its only complete replica. ` + "`ottla doctor`" + ` lists the partitions that need this.

Of the replicas that are running, the one with the most records becomes the leader, and
consumers skip the offsets that it lacks. Start every broker that can be started first:
replicas repair each other. While another running replica has records that this one lacks,
the command refuses to give them up without --discard-intact.

A partition whose only replica was on a lost disk starts empty. --broker selects all such
partitions of one broker.

After a node has returned from an older snapshot of its disk, replicas can have different
acknowledged records at the same offsets. The command prints both sides, and --keep chooses
one. Without arguments, --keep selects all partitions with such a conflict.

Without --execute the command only prints what would be lost. A partition that has a
complete leader and no conflict is left unchanged.`

// lossOptions holds the flags of accept-loss.
type lossOptions struct {
	execute       bool
	discardIntact bool
	broker        int32
	keep          string
}

func newTopicAcceptLoss(h command.Host, c *command.Cluster) *cobra.Command {
	var opts lossOptions
	cmd := &cobra.Command{
		Use:   "accept-loss TOPIC-PARTITION…",
		Short: "Accept the loss of records and make a partition available again",
		Long:  acceptLossLong,
		Example: "  ottla topic accept-loss orders-0\n  ottla topic accept-loss orders-0 --execute\n" +
			"  ottla topic accept-loss orders-{0..99}\n  ottla topic accept-loss --broker 2\n" +
			"  ottla topic accept-loss --keep leader",
		Args: func(cmd *cobra.Command, names []string) error {
			if cmd.Flags().Changed("broker") {
				return command.Arguments(0, 0)(cmd, names)
			}
			if cmd.Flags().Changed("keep") {
				return checkKeep(opts.keep)
			}
			return command.Arguments(1, -1)(cmd, names)
		},
		RunE: func(cmd *cobra.Command, names []string) error {
			if cmd.Flags().Changed("broker") {
				return c.WithAdmin(cmd.Context(), func(ctx context.Context, a *admin.Client) error {
					return acceptLostDirs(ctx, h, a, opts)
				})
			}
			parts, err := parsePartitions(names)
			if len(names) == 0 {
				parts, err = listConflicts(cmd.Context(), h, c)
			}
			if err != nil {
				return err
			}
			var errs []error
			for _, tp := range parts {
				errs = append(errs, c.WithAdmin(cmd.Context(), func(ctx context.Context, a *admin.Client) error {
					return acceptLoss(ctx, h, a, tp, opts)
				}))
			}
			return errors.Join(errs...)
		},
	}
	cmd.Flags().BoolVar(&opts.execute, "execute", false, "accept the loss instead of only printing it")
	cmd.Flags().BoolVar(&opts.discardIntact, "discard-intact", false,
		"also give up records that another running replica still has")
	cmd.Flags().Int32Var(&opts.broker, "broker", 0,
		"instead of named partitions, all whose only replica is in a missing log directory of this broker")
	cmd.Flags().StringVar(&opts.keep, "keep", "",
		"in a conflict, continue with the records of this `broker`, or of the leader with \"leader\"")
	cmd.MarkFlagsMutuallyExclusive("broker", "keep")
	return cmd
}

func parsePartitions(names []string) (parts []model.TopicPartition, _ error) {
	for _, name := range names {
		topic, p, ok := admin.ParsePartition(name)
		if !ok {
			return nil, command.UsageErrorf("invalid partition %q: expected TOPIC-PARTITION, as in orders-0", name)
		}
		parts = append(parts, model.TopicPartition{Topic: topic, Partition: p})
	}
	return parts, nil
}

// acceptLostDirs is acceptLoss for each partition that awaits a log directory of a broker.
func acceptLostDirs(ctx context.Context, h command.Host, a *admin.Client, opts lossOptions) error {
	parts, err := a.AwaitingDirs(ctx, opts.broker)
	if err != nil {
		return err
	}
	if len(parts) == 0 {
		fmt.Fprintf(h.Out, "no loss to accept: no partition waits for a log directory of broker %d\n", opts.broker)
	}
	var errs []error
	for _, tp := range parts {
		errs = append(errs, acceptLoss(ctx, h, a, tp, opts))
	}
	return errors.Join(errs...)
}

func acceptLoss(ctx context.Context, h command.Host, a *admin.Client, tp model.TopicPartition, opts lossOptions) error {
	plan, err := a.PlanLoss(ctx, tp)
	if err != nil {
		return err
	}
	if plan.Conflict != nil {
		return settleConflict(ctx, h, a, plan.Conflict, opts)
	}
	if plan.Needed && opts.keep != "" {
		return fmt.Errorf(
			"%s: nothing was changed, because the partition has no conflict; run the command without --keep", tp)
	}
	if !plan.Needed {
		fmt.Fprintf(h.Out,
			"%s: no loss to accept: the leader, broker %d, reports none, and other replicas repair themselves from it\n",
			tp, plan.Leader)
		return nil
	}
	printLoss(h, plan)
	if err := checkSurplus(h, plan, opts); err != nil {
		return err
	}
	if !opts.execute {
		fmt.Fprintln(h.Err, "nothing was changed; add --execute to accept the loss")
		return nil
	}
	leader, err := a.AcceptLoss(ctx, plan)
	if err == nil {
		fmt.Fprintf(h.Out, "%s: loss accepted; broker %d is the leader\n", tp, leader)
	}
	return err
}

// checkSurplus warns of the intact records that the plan gives up, and returns an error if it is to be
// executed without consent to that.
func checkSurplus(h command.Host, plan *admin.Loss, opts lossOptions) error {
	tp := plan.Best.TopicPartition
	for i, n := range plan.Surplus {
		if n > 0 {
			fmt.Fprintf(h.Err, "%s: broker %d has %s that broker %d lacks\n",
				tp, plan.Replicas[i].Broker, human.Count(int(n), "intact offset", "intact offsets"), plan.Best.Broker)
		}
	}
	if slices.Max(plan.Surplus) == 0 || !opts.execute || opts.discardIntact {
		return nil
	}
	return fmt.Errorf("%s: nothing was changed, because intact records would be lost; retry when the replicas "+
		"have exchanged them, or copy the partition's directories and add --discard-intact", tp)
}

// printLoss prints which records are lost if the plan is accepted.
func printLoss(h command.Host, plan *admin.Loss) {
	best := plan.Best
	tp := plan.Best.TopicPartition
	if best.DirMissing {
		fmt.Fprintf(h.Out, "%s: its log directory on broker %d is missing; all local records are lost, "+
			"and their offsets will be reused\n", tp, best.Broker)
		return
	}
	fmt.Fprintf(h.Out, "%s: the replica on broker %d is used; its end offset is %d\n", tp, best.Broker, best.Reached())
	if len(best.Lost) > 0 {
		fmt.Fprintf(h.Out, "%s: offsets %s are lost and will be skipped\n", tp, best.LostOffsets())
	}
	for _, r := range plan.Replicas {
		if r.Reached() > best.Reached() {
			fmt.Fprintf(h.Out, "%s: offsets %d to %d of broker %d are given up and will be reused\n",
				tp, best.Reached(), r.Reached()-1, r.Broker)
		}
	}
	for _, id := range plan.Unavailable {
		fmt.Fprintf(h.Out, "%s: the replica on broker %d is unavailable and may have more records\n", tp, id)
	}
	if len(plan.Unavailable) > 0 {
		fmt.Fprintf(h.Err, "%s: a replica that returns later sets aside the records that broker %d lacks\n",
			tp, best.Broker)
	}
}
