package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/text/human"
)

func newClusterHealth(h Host, c *cluster) *cobra.Command {
	var f form
	cmd := &cobra.Command{
		Use:   "health",
		Short: "Check the health of a cluster",
		Long: `Prints one line per problem in a cluster: its level (bad or warn), and a description with the
node, the cause and the fix.

The exit code is 0 if there are no problems or only warnings, and 3 if a problem is bad:

  - a disk that is full, stalled, read-only or has failed
  - a partition without a leader or below min.insync.replicas
  - a partition or coordinator whose writes have failed or stalled for 15 seconds
  - a live broker that does not respond within a quarter of --timeout, or has lost the controller
  - a controller quorum without a majority, or one that has voters down and would lose its
    majority with one more failure`,
		Args: arguments(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.withHealth(cmd.Context(), func(_ context.Context, _ *admin.Client, s *admin.Cluster) error {
				found := s.Health()
				if len(found) == 0 && f.IsText() {
					fmt.Fprintf(h.Out, h.wording().Pick("the cluster is healthy: %s, %s\n", "all is well: %s, %s\n"),
						human.Count(len(s.Brokers), "broker", "brokers"),
						human.Count(len(s.Partitions), "partition", "partitions"))
					return nil
				}
				err := printProblems(h.Out, f, found)
				if err == nil && admin.AnyBad(found) {
					return exitError{
						3,
						fmt.Errorf("the cluster is unhealthy: found %s",
							human.Count(len(found), "problem", "problems")),
					}
				}
				return err
			})
		},
	}
	f.flag(cmd)
	return cmd
}

func newRestartCheck(h Host, c *cluster) *cobra.Command {
	var f form
	cmd := &cobra.Command{
		Use:   "restart-check BROKER",
		Short: "Check whether a node can be stopped safely",
		Long: `Checks whether a node can be stopped now without a partition losing its leader or rejecting
writes, and without the controller quorum losing its majority. Prints one line per obstacle.

The exit code is 0 if the node can be stopped and 3 if not. A rolling restart script should
wait for 0 before it stops each node.`,
		Example: "  until ottla cluster restart-check 2; do sleep 1; done; systemctl restart ottla",
		Args:    arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.withHealth(cmd.Context(), func(_ context.Context, _ *admin.Client, s *admin.Cluster) error {
				id, err := s.ParseNodeID(args[0])
				if err != nil {
					return err
				}
				found := s.RestartCheck(id)
				if len(found) == 0 && f.IsText() {
					fmt.Fprintf(h.Out, "node %d may be stopped\n", id)
					return nil
				}
				err = printProblems(h.Out, f, found)
				if err == nil && len(found) > 0 {
					return exitError{3, fmt.Errorf("node %d should not be stopped now", id)}
				}
				return err
			})
		},
	}
	f.flag(cmd)
	return cmd
}
