package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/text/human"
)

// This file is the part of `ottla topic accept-loss` for partitions whose replicas have different committed records.

// keepLeader is the value of --keep that selects each partition's leader.
const keepLeader = "leader"

// checkKeep validates the value of --keep.
func checkKeep(value string) error {
	if _, err := strconv.ParseUint(value, 10, 31); err != nil && value != keepLeader {
		return command.UsageErrorf("invalid --keep %q: expected a broker's ID, or %s", value, keepLeader)
	}
	return nil
}

// listConflicts returns the partitions that --keep selects without arguments.
func listConflicts(ctx context.Context, h command.Host, c *command.Cluster) (parts []model.TopicPartition, err error) {
	err = c.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		parts, err = a.Conflicts(ctx)
		return err
	})
	if err == nil && len(parts) == 0 {
		fmt.Fprintln(h.Out, "no loss to accept: no running replica has a conflict with its leader")
	}
	return parts, err
}

// settleConflict prints both sides of a conflict, and continues with the side that the flags choose.
func settleConflict(ctx context.Context, h command.Host, a *admin.Client, c *admin.Conflict, opts lossOptions) error {
	tp := c.Leader.TopicPartition
	for _, r := range c.Holders {
		fmt.Fprintf(h.Out, "%s: broker %d has %s; the leader, broker %d, has %s instead\n", tp,
			r.Broker, describeOffsets(*r.ConflictFrom, r.End), c.Leader.Broker,
			describeOffsets(*r.ConflictFrom, c.Leader.End))
	}
	if opts.keep == "" {
		choose := fmt.Sprintf("choose a side with --keep %d or --keep %s", c.Holders[0].Broker, keepLeader)
		if opts.execute {
			return errors.New(tp.String() + ": nothing was changed; " + choose)
		}
		fmt.Fprintln(h.Err, "nothing was changed; "+choose)
		return nil
	}

	broker := c.Leader.Broker
	if id, err := strconv.ParseInt(opts.keep, 10, 32); err == nil {
		broker = int32(id)
	}
	side, ok := c.Side(broker)
	if !ok {
		return fmt.Errorf("%s: nothing was changed, because broker %d has the records of neither side", tp, broker)
	}
	fmt.Fprintf(h.Out, "%s: the replica on broker %d is used; the other replicas move their differing records to "+
		"%s/set-aside, which keeps them for up to a week\n", tp, side.Broker, tp)
	if !opts.execute {
		fmt.Fprintln(h.Err, "nothing was changed; add --execute to accept the loss")
		return nil
	}
	if err := a.Keep(ctx, side); err != nil {
		return err
	}
	fmt.Fprintf(h.Out, "%s: loss accepted; broker %d is the leader\n", tp, side.Broker)
	return nil
}

func describeOffsets(from, end model.Offset) string {
	if end <= from {
		return "no records"
	}
	return fmt.Sprintf("%s (offsets %d to %d)", human.Count(int(end-from), "record", "records"), from, end-1)
}
