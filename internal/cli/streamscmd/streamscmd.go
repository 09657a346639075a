// Package streamscmd implements the command `ottla streams`, which manages applications of the streams
// library. Its subcommand reset previews and deletes an application's group and internal topics.
//
// It is separate from package cli, which receives it through command.Host, so that the core build links
// none of it.
package streamscmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/engine/runtime"
)

const resetLong = `Resets a streams application, so that its next run processes its inputs from the beginning with
empty state. It deletes the application's group, with the committed offsets, and its internal
topics, ID-*-changelog and ID-*-repartition. Input and output topics stay as they are, so results
are written a second time. Instances discard their local state when they next start.

After an input has got more partitions, a reset is not enough: the old and the new records of a key
are in different partitions, so the program must also call Repartition before its steps with state.

Without --execute, the command only prints what it would delete. The deletion cannot be undone.
All instances must be stopped.`

// New returns the command.
func New(h command.Host) *cobra.Command {
	parent := command.Group(&cobra.Command{Use: "streams", Short: "Manage stream processing applications"})
	cmd := &cobra.Command{
		Use: "reset ID", Short: "Reset an application to the beginning of its inputs", Long: resetLong,
		Example: "  ottla streams reset turnover\n  ottla streams reset turnover --execute",
		Args:    command.Arguments(1, 1), ValidArgsFunction: cobra.NoFileCompletions,
	}
	r := &reset{host: h, connection: command.ConnectionFlags(cmd), format: command.OutputFlag(cmd)}
	cmd.Flags().BoolVar(&r.execute, "execute", false, "apply the plan instead of only printing it")
	command.YesFlag(cmd, &r.yes)
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return r.run(cmd.Context(), args[0]) }
	parent.AddCommand(cmd)
	return parent
}

type reset struct {
	host       command.Host
	connection *command.Connection
	format     *output.Format
	execute    bool
	yes        bool
}

// A deletion is one row of the output.
type deletion struct {
	Type string `json:"type"`
	Name string `json:"name"`
}

// apply has a timeout of its own, which starts when the user has answered.
func (r *reset) apply(ctx context.Context, cl *kgo.Client, id string, plan runtime.ResetPlan) error {
	warning := fmt.Sprintf("application %s loses its offsets and its state, and will write its results again; "+
		"this cannot be undone", id)
	if err := r.host.WarnAndConfirm(ctx, []string{warning}, r.yes); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, r.connection.Timeout())
	defer cancel()
	_, err := admin.Retry(ctx, func() (struct{}, error) { return struct{}{}, runtime.Reset(ctx, cl, plan) })
	return r.connection.Explain(err)
}

func (r *reset) run(ctx context.Context, id string) error {
	if !output.IsPlainName(id) {
		return command.UsageErrorf("invalid application ID %q: expected letters, digits, '.', '_' and '-'", id)
	}
	cl, err := r.connection.Client()
	if err != nil {
		return err
	}
	defer cl.Close()
	planCtx, cancel := context.WithTimeout(ctx, r.connection.Timeout())
	defer cancel()
	var plan runtime.ResetPlan
	err = admin.RetryListing(planCtx, func() (err error) {
		plan, err = runtime.PlanReset(planCtx, cl, id)
		return err
	})
	if err != nil {
		return r.connection.Explain(err)
	}
	for _, topic := range slices.Sorted(maps.Keys(plan.Kept)) {
		r.host.Warn(
			"topic %s is not deleted, because it may belong to the application %s; if it does not, delete it with `%s topic delete`",
			topic, plan.Kept[topic], r.host.Name())
	}
	for _, topic := range plan.Grown {
		r.host.Warn("topic %s: %s", topic, runtime.GrownWarning)
	}
	var rows []deletion
	if plan.Group {
		rows = append(rows, deletion{"group", id})
	}
	for _, topic := range plan.Topics {
		rows = append(rows, deletion{"topic", topic})
	}
	if len(rows) == 0 {
		return fmt.Errorf("application %q not found: it has no group and no internal topics", id)
	}
	if r.execute {
		if err := r.apply(ctx, cl, id, plan); err != nil {
			return err
		}
	}
	err = r.format.Print(r.host.Out, rows)
	if len(plan.Inputs) > 0 {
		fmt.Fprintf(r.host.Err, "after the reset, the application reads from the beginning: %s\n",
			strings.Join(plan.Inputs, ", "))
	}
	if !r.execute {
		r.host.PrintDryRun()
	}
	return err
}
