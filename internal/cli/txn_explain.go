package cli

import (
	"context"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/explain"
)

const txnExplainLong = `For a transactional ID, explains what its transaction blocks and since when, which producer
owns it, and when it will time out. For a partition, explains why read_committed consumers do
not receive new records. Nothing is changed.`

func newTxnExplain(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	cmd := &cobra.Command{
		Use:     "explain ID|TOPIC-PARTITION",
		Short:   "Explain why records are not yet visible to read_committed consumers",
		Long:    txnExplainLong,
		Example: "  ottla txn explain orders-0\n  ottla txn explain till-1",
		Args:    command.Arguments(1, 1),

		ValidArgsFunction: completeTxns(c),

		RunE: c.RunAdmin(func(ctx context.Context, a *admin.Client, args []string) error {
			found, err := explain.Transaction(ctx, a, args[0])
			if err != nil {
				return err
			}
			return command.PrintFindings(h.Out, f, command.AsExplanation, found)
		}),
	}
	f.AddFlag(cmd)
	return cmd
}
