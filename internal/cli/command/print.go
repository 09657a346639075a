package command

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
)

// Output is the -o flag of a command.
type Output struct{ output.Format }

// AddFlag adds the -o flag to cmd.
func (f *Output) AddFlag(cmd *cobra.Command) {
	cmd.Flags().VarP(&f.Format, "output", "o",
		"output `format`: text, wide, json, yaml, or a layout such as '{topic} {partition}'")
}

// ExecuteFlag adds --execute to a command that previews its changes by default.
func ExecuteFlag(cmd *cobra.Command, execute *bool) {
	cmd.Flags().BoolVar(execute, "execute", false, "apply the plan instead of only printing it")
}

// PrintDryRun reports that a command only previewed its changes.
func (h Host) PrintDryRun() {
	fmt.Fprintln(h.Err, "dry run: nothing was changed; add --execute to apply")
}

// WarnDeadLetters warns if a share group cannot use a dead-letter topic, which brokers accept all the same.
func WarnDeadLetters(ctx context.Context, h Host, a *admin.Client, group, topic string) {
	h.WarnOf("", a.DeadLetterProblems(ctx, group, topic))
}

// OutputFlag adds the -o flag to cmd.
func OutputFlag(cmd *cobra.Command) *output.Format {
	f := new(Output)
	f.AddFlag(cmd)
	return &f.Format
}
