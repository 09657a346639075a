package cli

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
)

// form is the -o flag of a command.
type form struct{ output.Format }

// flag adds the -o flag to cmd.
func (f *form) flag(cmd *cobra.Command) {
	cmd.Flags().VarP(
		&f.Format, "output", "o", "output `format`: text, wide, json, yaml, or a layout such as '{topic} {partition}'",
	)
}

// printFindings prints each finding, followed by its fix on an indented line.
func printFindings(w io.Writer, f form, all []admin.Finding) error {
	if !f.IsText() {
		return f.Print(w, all)
	}
	for _, x := range all {
		fmt.Fprintln(w, x.What)
		if x.Fix != "" {
			fmt.Fprintf(w, "  → %s\n", x.Fix)
		}
	}
	return nil
}

// problemRow is an admin.Problem as it is printed: the fix follows the description in one column.
type problemRow struct {
	Level admin.Level `json:"level"`
	What  string      `json:"what" head:"problem"`
}

func printProblems(w io.Writer, f form, problems []admin.Problem) error {
	rows := make([]problemRow, len(problems))
	for i, p := range problems {
		rows[i] = problemRow{p.Level, p.String()}
	}
	return f.Print(w, rows)
}

// executeFlag adds --execute to a command that previews its changes by default.
func executeFlag(cmd *cobra.Command, execute *bool) {
	cmd.Flags().BoolVar(execute, "execute", false, "apply the plan instead of only printing it")
}

// printDryRun reports that a command only previewed its changes.
func printDryRun(h Host) {
	fmt.Fprintln(h.Err, "dry run: nothing was changed; add --execute to apply")
}
