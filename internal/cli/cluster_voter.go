package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/text/human"
)

const voterLong = `

A node that is listed in its controller.quorum.voters, or has controller.quorum.auto.join.enable=true,
becomes a voter again when it restarts; change its properties too. Change one voter at a time, and
end with an odd number. Without --execute, the change is only described.`

func newClusterVoter(h command.Host, c *command.Cluster) *cobra.Command {
	cmd := command.Group(&cobra.Command{
		Use:     "voter",
		Aliases: []string{"voters"},
		Short:   "List, add and remove the voters of the controller quorum",
	})
	var f command.Output
	list := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the voters and observers of the metadata log",
		Long: "Lists the replicas of the metadata log. Columns: node, role (leader, follower or observer),\n" +
			"directory ID, end offset, lag in records, endpoints.",
		Args: command.Arguments(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return withQuorum(cmd.Context(), c, func(_ context.Context, _ *admin.Client, q *admin.Quorum) error {
				return f.Print(h.Out, q.Replicas)
			})
		},
	}
	f.AddFlag(list)
	cmd.AddCommand(list, newVoterAdd(h, c), newVoterRemove(h, c))
	return cmd
}

// withQuorum is WithAdmin for commands that start by describing the quorum.
func withQuorum(
	ctx context.Context, c *command.Cluster, f func(context.Context, *admin.Client, *admin.Quorum) error,
) error {
	return command.WithRead(ctx, c, (*admin.Client).DescribeQuorum, f)
}

func newVoterAdd(h command.Host, c *command.Cluster) *cobra.Command {
	var execute bool
	cmd := &cobra.Command{
		Use:   "add ID LISTENER://HOST:PORT…",
		Short: "Make a running controller a voter",
		Long: "Makes a running controller a voter. The endpoints are its advertised controller listeners." +
			voterLong,
		Example: "  ottla cluster voter add 4 CONTROLLER://node-4:9093 --execute",
		Args:    command.Arguments(2, -1),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := command.ParseNodeID(args[0])
			if err != nil {
				return err
			}
			listeners, err := admin.ParseEndpoints(args[1:])
			if err != nil {
				return err
			}
			return withQuorum(cmd.Context(), c, func(ctx context.Context, a *admin.Client, q *admin.Quorum) error {
				r, err := q.Candidate(id)
				if err != nil {
					return err
				}
				return changeVoter(h, execute, [2]string{"would add", "added"}, r, len(q.Voters())+1, func() error {
					return a.AddVoter(ctx, r, listeners)
				})
			})
		},
	}
	command.ExecuteFlag(cmd, &execute)
	return cmd
}

func newVoterRemove(h command.Host, c *command.Cluster) *cobra.Command {
	var execute bool
	cmd := &cobra.Command{
		Use:   "remove ID",
		Short: "Remove a voter from the quorum",
		Long: "Removes a voter from the quorum. If the controller is running, it becomes an observer.\n" +
			"A majority of the remaining voters must be running." +
			voterLong,
		Example: "  ottla cluster voter remove 2 --execute",
		Args:    command.Arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := command.ParseNodeID(args[0])
			if err != nil {
				return err
			}
			return withQuorum(cmd.Context(), c, func(ctx context.Context, a *admin.Client, q *admin.Quorum) error {
				r, err := q.Voter(id)
				if err != nil {
					return err
				}
				if err := q.CheckRemoval(id); err != nil {
					return err
				}
				return changeVoter(h, execute, [2]string{"would remove", "removed"}, r, len(q.Voters())-1,
					func() error {
						return a.RemoveVoter(ctx, r.ID, r.Directory)
					})
			})
		},
	}
	command.ExecuteFlag(cmd, &execute)
	return cmd
}

// changeVoter applies or previews a change that leaves the quorum with a number of voters. verbs are
// the words for the preview and for the result.
func changeVoter(
	h command.Host, execute bool, verbs [2]string, r admin.QuorumReplica, voters int, apply func() error,
) error {
	verb := verbs[0]
	if execute {
		if err := apply(); err != nil {
			return fmt.Errorf("voter %d: %w", r.ID, err)
		}
		verb = verbs[1]
	}
	fmt.Fprintf(h.Out, "%s voter %d (directory %s): a quorum of %d tolerates %s\n",
		verb, r.ID, r.DirectoryID, voters, human.Count((voters-1)/2, "failure", "failures"))
	if !execute {
		h.PrintDryRun()
	}
	return nil
}
