package cli

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
)

func newTxn(h command.Host) *cobra.Command {
	return command.ClusterGroup(h, &cobra.Command{
		Use:   "txn",
		Short: "Inspect transactions and abort hanging ones",
		Long: "Inspects transactions and aborts hanging ones (KIP-664).\n\n" +
			"On a terminal, lists are printed as tables. In a pipe, they are tab-separated lines\nwithout a header. " +
			"With -o json every line is an object.",
	}, newTxnList, newTxnDescribe, newTxnExplain, newTxnFindHanging, newTxnAbort)
}

func newTxnList(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	var states []string
	var producers []int64
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List transactional IDs",
		Long:    "Lists transactional IDs. Columns: transactional ID, producer ID, state, coordinator.",
		Args:    command.Arguments(0, 0),
		RunE: c.RunAdmin(func(ctx context.Context, a *admin.Client, _ []string) error {
			items, err := a.ListTransactions(ctx, producers, states)
			return f.PrintPartial(h.Out, items, err)
		}),
	}
	cmd.Flags().StringSliceVar(&states, "state", nil,
		"list only transactions in these `states`: Ongoing, Empty, PrepareCommit, …")
	cmd.Flags().Int64SliceVar(&producers, "producer-id", nil, "list only transactions with these producer `ids`")
	f.AddFlag(cmd)
	return cmd
}

func newTxnDescribe(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	cmd := &cobra.Command{
		Use:   "describe ID…",
		Short: "Show the state, producer, start time and partitions of transactions",
		Long: "Shows transactions by transactional ID. Columns: transactional ID, state, producer ID,\n" +
			"producer epoch, timeout, start time, coordinator, partitions.",
		Example: "  ottla txn describe till-1",
		Args:    command.Arguments(1, -1),

		ValidArgsFunction: completeTxns(c),

		RunE: c.RunAdmin(func(ctx context.Context, a *admin.Client, ids []string) error {
			ctx, cancel := context.WithTimeout(ctx, c.Timeout) // one timeout for all arguments
			defer cancel()
			var errs []error
			var items []admin.Transaction
			for _, id := range ids {
				if t, err := a.DescribeTransaction(ctx, id); err != nil {
					errs = append(errs, err)
				} else {
					items = append(items, *t)
				}
			}
			return f.PrintPartial(h.Out, items, errors.Join(errs...))
		}),
	}
	f.AddFlag(cmd)
	return cmd
}

// completeTxns returns a shell completion function for transactional IDs.
func completeTxns(c *command.Cluster) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
		c.Timeout = min(c.Timeout, 2*time.Second) // keep shell completion responsive
		var ids []string
		_ = c.WithKadm(cmd.Context(), func(ctx context.Context, adm *kadm.Client) error {
			txns, err := adm.ListTransactions(ctx, nil, nil)
			ids = txns.TransactionalIDs()
			return err
		})
		return ids, cobra.ShellCompDirectiveNoFileComp
	}
}
