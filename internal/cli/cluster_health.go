package cli

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

const healthLong = `Prints one line per problem in a cluster: its level (bad or warn), and a description with the
node, the cause and the fix.

With --all, it lists every component and its state: listeners, certificates, coordinators,
services, connectors, tasks, views, Iceberg tables and the backup schedule. Other problems are
then printed to standard error.

A check that cannot run is skipped, with a warning that names the cause or the missing right. The
checks need Describe and DescribeConfigs on the cluster and on all topics.

The exit code is 0 if there are no problems or only warnings, and 3 if a problem is bad:

  - a disk that is full, stalled, read-only or has failed
  - a partition without a leader or below min.insync.replicas
  - a partition or coordinator whose writes have failed or stalled for 15 seconds
  - a live broker that does not respond within a quarter of --timeout, or has lost the controller
  - a broker whose advertised address is shared, or leads to another node
  - a controller quorum without a majority, or one that has voters down and would lose its
    majority with one more failure
  - a component that has failed, such as a listener at its connection limit, an
    expired certificate, the group coordinator or a connector`

func newClusterHealth(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	var all bool
	cmd := &cobra.Command{
		Use:     "health",
		Short:   "Check the health of a cluster",
		Long:    healthLong,
		Example: "  ottla cluster health\n  ottla cluster health --all",
		Args:    command.Arguments(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.WithHealth(cmd.Context(), func(_ context.Context, _ *admin.Client, s *admin.Cluster) (err error) {
				found := health.Problems(s)
				switch {
				case all:
					err = printParts(h, f, s)
				case len(found) == 0 && f.IsText():
					fmt.Fprintf(h.Out, "the cluster is healthy: %s, %s\n", s.CountBrokers(),
						human.Count(len(s.Partitions), "partition", "partitions"))
				default:
					err = command.PrintFindings(h.Out, f, command.AsProblems, found)
				}
				if err == nil && finding.AnyBad(found) {
					problems := human.Count(len(found), "problem", "problems")
					return command.ExitError(3, fmt.Errorf("the cluster is unhealthy: found %s", problems))
				}
				return err
			})
		},
	}
	f.AddFlag(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "list every component, including the healthy ones")
	return cmd
}

// partRow is a line of `ottla cluster health --all`.
type partRow struct {
	State  condition.State    `json:"state"`
	Kind   condition.PartKind `json:"kind"`
	Name   string             `json:"name"`
	Nodes  []int32            `json:"nodes"` // that report it
	Detail string             `json:"detail"`
	Fix    string             `json:"fix" show:"wide"`
}

// printParts prints what should run, and warns of the problems that are not about a part.
func printParts(h command.Host, f command.Output, s *admin.Cluster) error {
	rows := []partRow{}
	for _, e := range s.PartList() {
		rows = append(rows, partRow{e.State, e.Kind, e.Name, e.Nodes, cmp.Or(e.Cause, e.Detail), e.Fix})
	}
	if err := f.Print(h.Out, rows); err != nil {
		return err
	}
	if len(rows) == 0 {
		h.Warn("no node lists its components; Apache Kafka does not")
	}
	for _, p := range health.ProblemsWithoutParts(s) {
		fmt.Fprintf(h.Err, "%s: %s\n", p.Level, output.Escape(p.String()))
	}
	return nil
}

func newRestartCheck(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	cmd := &cobra.Command{
		Use:   "restart-check BROKER",
		Short: "Check whether a node can be stopped safely",
		Long: `Checks whether a node can be stopped now without a partition losing its leader or rejecting
writes, and without the controller quorum losing its majority. The nodes that would take over
must have working listeners and certificates, and the node's own keystores must still load. A
failed service, connector or view is no obstacle. Prints one line per obstacle.

The exit code is 0 if the node can be stopped and 3 if not. A rolling restart script should
wait for 0 before it stops each node.`,
		Example: "  until ottla cluster restart-check 2; do sleep 1; done; systemctl restart ottla",
		Args:    command.Arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.WithHealth(cmd.Context(), func(_ context.Context, _ *admin.Client, s *admin.Cluster) error {
				id, err := s.ParseNodeID(args[0])
				if err != nil {
					return err
				}
				found := health.RestartCheck(s, id)
				if len(found) == 0 && f.IsText() {
					fmt.Fprintf(h.Out, "node %d may be stopped\n", id)
					return nil
				}
				err = command.PrintFindings(h.Out, f, command.AsProblems, found)
				if err == nil && len(found) > 0 {
					return command.ExitError(3, fmt.Errorf("node %d should not be stopped now", id))
				}
				return err
			})
		},
	}
	f.AddFlag(cmd)
	return cmd
}
