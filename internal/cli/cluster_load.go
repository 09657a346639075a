package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/text/human"
)

// This file is `ottla cluster rebalance --by-load`.

const byLoadLong = `

With --by-load, the plan evens out traffic and bytes instead of numbers. It moves leaderships
first, because they copy nothing, and leaves the partitions alone that an operator has assigned.
The first column gives the type of each row:

  broker  ID, and three pairs of figures, before and after the moves: the bytes per second of
          producers and consumers that it leads, the bytes per second that it writes to all its
          replicas, and the bytes that it stores
  move    topic, partition, current and target replicas; the first replica is the leader`

// loadPlan is the output of the command.
type loadPlan struct {
	Brokers []brokerLoad `json:"brokers" show:"rows=broker"`
	Moves   []admin.Move `json:"moves" show:"rows=move"`
}

type brokerLoad struct {
	Broker       int32           `json:"broker"`
	Led          output.ByteRate `json:"led" head:"leads/s"`
	LedAfter     output.ByteRate `json:"led_after" head:"then"`
	Written      output.ByteRate `json:"written" head:"writes/s"`
	WrittenAfter output.ByteRate `json:"written_after" head:"then"`
	Stored       output.Bytes    `json:"stored" head:"stores"`
	StoredAfter  output.Bytes    `json:"stored_after" head:"then"`
}

// rebalanceByLoad prints a plan by load and, with --execute, applies it.
func rebalanceByLoad(ctx context.Context, h command.Host, a *admin.Client, s *admin.Cluster, f moveFlags) error {
	plan, err := a.AwaitLoadPlan(ctx, s, func() {
		fmt.Fprintln(h.Err, "waiting for the brokers to measure their load, which takes up to two minutes")
	})
	if err != nil {
		return err
	}
	if err := printLoadPlan(ctx, h, a, f.Output, plan); err != nil {
		return err
	}
	if !f.execute {
		h.PrintDryRun()
		return nil
	}
	// Without moves, the task still returns the leaderships to the preferred replicas, which the plan assumes.
	if len(plan.Moves) == 0 && slices.Equal(plan.Before, plan.After) {
		return nil
	}
	if err := a.StartRebalance(ctx, &plan.Rebalance); err != nil || f.detach {
		return err
	}
	line := output.NewProgress(h.Err)
	loads, err := a.AwaitLoadRebalance(ctx, plan, showMoves(line))
	line.End()
	if errors.As(err, new(admin.UnfinishedError)) {
		return command.ExitError(3, err)
	}
	if err == nil {
		fmt.Fprintln(h.Err, loadResult(loads))
	}
	return err
}

func printLoadPlan(
	ctx context.Context, h command.Host, a *admin.Client, f command.Output, plan *admin.LoadRebalance,
) error {
	size, sizeErr := a.MeasureMoves(ctx, plan.Moves)
	printed := loadPlan{Moves: append([]admin.Move{}, plan.Moves...)}
	rate := func(b balance.BrokerLoad, r balance.Resource) output.ByteRate {
		return output.ByteRate(int64(b.Usage[r]))
	}
	for i, before := range plan.Before {
		after := plan.After[i]
		printed.Brokers = append(printed.Brokers, brokerLoad{
			Broker:       int32(before.Broker),
			Led:          rate(before, balance.Led),
			LedAfter:     rate(after, balance.Led),
			Written:      rate(before, balance.Written),
			WrittenAfter: rate(after, balance.Written),
			Stored:       output.Bytes(before.Usage[balance.Stored]),
			StoredAfter:  output.Bytes(after.Usage[balance.Stored]),
		})
	}
	if err := f.Print(h.Out, []loadPlan{printed}); err != nil {
		return err
	}
	fmt.Fprintf(h.Err, "the traffic is the average of %s\n", human.Count(plan.Minutes, "minute", "minutes"))
	switch {
	case len(plan.Moves) == 0:
		fmt.Fprintln(h.Err, "no partition needs to move")
	case sizeErr == nil && size == (admin.MoveBytes{}):
		fmt.Fprintln(h.Err, "the moves copy nothing")
	default:
		printMoveSize(h, size, sizeErr)
	}
	for _, text := range plan.Warnings {
		h.Warn("%s", text)
	}
	return nil
}

// loadResult describes the load after the moves. The controller plans with its latest samples and skips the moves that
// have become impossible, so the result can differ from the preview.
func loadResult(loads []balance.BrokerLoad) string {
	remaining := balance.Deviations(loads)
	if len(remaining) == 0 {
		return fmt.Sprintf("the moves have ended: each broker is within %.0f%% of its fair share",
			100*balance.Tolerance)
	}
	return fmt.Sprintf("the moves have ended, but broker %d %s; run the command again to see why",
		remaining[0].Broker, remaining[0].Describe())
}
