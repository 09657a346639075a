package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/text/human"
)

const reassignLong = `Reassigns partitions of a topic to other brokers, changes their replication factor, or cancels
a reassignment. Also works with Apache Kafka clusters.

Without --execute, only the plan is printed: topic, partition, current and target replicas.
The first replica is the preferred leader.

--file reads the target replicas of any partitions from the JSON of kafka-reassign-partitions.sh,
and --export prints a plan in that format.`

func newClusterReassign(h Host, c *cluster) *cobra.Command {
	var f moveFlags
	var spec admin.ReassignSpec
	var file string
	var export bool
	cmd := &cobra.Command{
		Use:   "reassign {TOPIC | --file FILE}",
		Short: "Reassign a topic's partitions or change their replication factor",
		Long:  reassignLong,
		Example: `  ottla cluster reassign orders --replication-factor 3 --execute
  ottla cluster reassign orders --partition 0,1 --to 2,3,1 --execute
  ottla cluster reassign orders --cancel --execute
  ottla cluster reassign --file reassignment.json --execute`,
		Args: arguments(0, 1),

		ValidArgsFunction: c.completeTopics(1),

		RunE: func(cmd *cobra.Command, args []string) error {
			if export && f.execute {
				return usageError{errors.New("--export only prints the plan, and cannot be combined with --execute")}
			}
			planner, err := reassignPlanner(h, spec, file, args, cmd.Flags().Changed)
			if err != nil {
				return err
			}
			return c.withState(cmd.Context(), func(ctx context.Context, a *admin.Client, s *admin.Cluster) error {
				plan, err := planner(s)
				if err != nil {
					return err
				}
				if export {
					_, err := h.Out.Write(admin.FormatReassignment(plan.Moves))
					return err
				}
				return reassign(ctx, h, a, f, plan)
			})
		},
	}
	cmd.Flags().Int32SliceVar(&spec.Partitions, "partition", nil, "reassign only these `partitions`")
	cmd.Flags().Int32SliceVar(&spec.To, "to", nil, "target `brokers`, with the preferred leader first")
	cmd.Flags().IntVar(
		&spec.ReplicationFactor,
		"replication-factor",
		0,
		"target `number` of replicas; new ones go to unused racks and the brokers with the fewest replicas",
	)
	cmd.Flags().BoolVar(
		&spec.Cancel, "cancel", false, "cancel an ongoing reassignment and restore the original replicas",
	)
	cmd.Flags().StringVarP(&file, "file", "f", "", "Kafka's reassignment JSON `file`; - reads standard input")
	cmd.Flags().BoolVar(&export, "export", false, "print the plan as Kafka's reassignment JSON")
	f.flags(cmd)
	return cmd
}

// reassignPlanner checks the arguments of reassign, and returns the function that makes the plan.
func reassignPlanner(
	h Host, spec admin.ReassignSpec, file string, args []string, changed func(flag string) bool,
) (func(*admin.Cluster) (*admin.Reassignment, error), error) {
	if file == "" {
		if len(args) == 0 {
			return nil, usageError{errors.New("missing argument: specify a topic or --file")}
		}
		given := slices.DeleteFunc([]string{"to", "replication-factor", "cancel"}, func(name string) bool {
			return !changed(name)
		})
		if len(given) != 1 {
			return nil, usageError{errors.New("specify exactly one of --to, --replication-factor, --cancel")}
		}
		spec.Topic = args[0]
		return func(s *admin.Cluster) (*admin.Reassignment, error) { return s.PlanReassignment(spec) }, nil
	}
	if len(args) > 0 || changed("to") || changed("replication-factor") || changed("partition") {
		return nil, usageError{
			errors.New("--file cannot be combined with a topic, --partition, --to or --replication-factor"),
		}
	}
	read := os.ReadFile
	if file == "-" {
		read = func(string) ([]byte, error) { return io.ReadAll(h.In) }
	}
	text, err := read(file)
	if err != nil {
		return nil, fmt.Errorf("--file: %w", err)
	}
	targets, err := admin.ParseReassignment(text)
	if err != nil {
		return nil, fmt.Errorf("--file %s: %w", file, err)
	}
	return func(s *admin.Cluster) (*admin.Reassignment, error) { return s.PlanTargets(targets, spec.Cancel) }, nil
}

// reassign prints a plan and, with --execute, applies it.
func reassign(ctx context.Context, h Host, a *admin.Client, f moveFlags, plan *admin.Reassignment) error {
	if len(plan.Moves) == 0 && plan.Running > 0 {
		fmt.Fprintf(h.Err, "the reassignment of %s is already running\n",
			human.Count(plan.Running, "partition", "partitions"))
	} else if err := printMoves(ctx, h, a, f.form, plan.Moves); err != nil {
		return err
	}
	if !f.execute {
		printDryRun(h)
		return nil
	}
	if err := a.StartReassignment(ctx, plan); err != nil || f.detach {
		return err
	}
	bar := output.NewBar(h.Err)
	defer bar.End()
	return a.AwaitReassignment(ctx, plan, showMoves(bar))
}
