package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
)

func newTxnFindHanging(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	var topics []string
	var older time.Duration
	cmd := &cobra.Command{
		Use:   "find-hanging",
		Short: "Find hanging transactions",
		Long: `Finds transactions that are open in a partition but that no coordinator will complete. They
block read_committed consumers indefinitely. Columns: topic, partition, producer ID, producer
epoch, start offset, time of the last record, reason.

` + "`ottla txn abort`" + ` aborts a hanging transaction.`,
		Args: command.Arguments(0, 0),
		RunE: c.RunAdmin(func(ctx context.Context, a *admin.Client, _ []string) error {
			hanging, err := a.FindHanging(ctx, topics, older)
			return f.PrintPartial(h.Out, hanging, err)
		}),
	}
	cmd.Flags().StringArrayVar(&topics, "topic", nil, "search only this `topic` (may be repeated)")
	cmd.Flags().DurationVar(&older, "older-than", 0,
		"list only transactions that have been idle for this `duration`, as in 15m")
	f.AddFlag(cmd)
	return cmd
}

const abortLong = `Aborts a transaction immediately. This cannot be undone.

Given a transactional ID, the coordinator aborts the open transaction and fences the producer,
whose next request fails. Given a partition and --start-offset, an abort marker is written to
that partition only. This is rejected if a coordinator still tracks the transaction, because
only part of the transaction would be aborted.`

func newTxnAbort(h command.Host, c *command.Cluster) *cobra.Command {
	var start int64
	cmd := &cobra.Command{
		Use:     "abort ID | abort TOPIC-PARTITION --start-offset OFFSET",
		Short:   "Abort a transaction",
		Long:    abortLong,
		Example: "  ottla txn abort till-1\n  ottla txn abort orders-0 --start-offset 1234",
		Args:    command.Arguments(1, 1),

		ValidArgsFunction: completeTxns(c),

		RunE: func(cmd *cobra.Command, args []string) error {
			if !cmd.Flags().Changed("start-offset") {
				return c.WithAdmin(cmd.Context(), func(ctx context.Context, a *admin.Client) error {
					t, err := a.AbortTransaction(ctx, args[0])
					if err == nil {
						fmt.Fprintf(h.Out,
							"aborted the transaction of %s, open since %s; producer %d epoch %d is fenced\n",
							t.ID, t.Started, t.Producer, t.Epoch)
					}
					return err
				})
			}
			topic, p, ok := admin.ParsePartition(args[0])
			if !ok {
				return command.UsageErrorf(
					"invalid partition %q: --start-offset requires TOPIC-PARTITION, as in orders-0", args[0])
			}
			return c.WithAdmin(cmd.Context(), func(ctx context.Context, a *admin.Client) error {
				o, err := a.AbortHanging(ctx, topic, p, start)
				if err == nil {
					fmt.Fprintf(h.Out,
						"aborted the transaction of producer %d epoch %d in %s-%d, which started at offset %d\n",
						o.Producer, o.Epoch, topic, p, start)
				}
				return err
			})
		},
	}
	cmd.Flags().Int64Var(&start, "start-offset", 0, "start `offset` of the hanging transaction")
	return cmd
}
