package command

import (
	"context"
	"fmt"
	"io"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/text/finding"
)

// A FindingLayout is the form in which PrintFindings shows a finding.
type FindingLayout int

const (
	// AsProblems is a table with the level of each finding, and its description followed by its fix.
	AsProblems FindingLayout = iota
	// AsExplanation is the description of each finding, with its fix on an indented line.
	AsExplanation
)

// problemRow and explanationRow have the fields that -o json prints in the two layouts.
type (
	problemRow struct {
		Level finding.Level `json:"level"`
		What  string        `json:"what" head:"problem"`
	}
	explanationRow struct {
		What string `json:"what"`
		Fix  string `json:"fix,omitempty"`
	}
)

// PrintFindings prints findings, the worst first. On a terminal, many findings of one kind become one line with a count.
// A pipe gets all of them, because a script may look for a particular partition.
func PrintFindings(w io.Writer, f Output, layout FindingLayout, all []finding.Finding) error {
	shown := finding.WorstFirst(all)
	if f.IsText() && output.IsTerminal(w) {
		shown = finding.Fold(all)
	}
	err := layout.print(w, f, shown)
	if len(shown) < len(all) {
		fmt.Fprintf(w, "-o json prints all %d findings.\n", len(all))
	}
	return err
}

func (l FindingLayout) print(w io.Writer, f Output, all []finding.Finding) error {
	switch {
	case l == AsProblems:
		rows := make([]problemRow, len(all))
		for i, x := range all {
			rows[i] = problemRow{x.Level, x.String()}
		}
		return f.Print(w, rows)
	case !f.IsText():
		rows := make([]explanationRow, len(all))
		for i, x := range all {
			rows[i] = explanationRow{x.What, x.Fix}
		}
		return f.Print(w, rows)
	}
	for _, x := range all {
		fmt.Fprintln(w, x.What)
		if x.Fix != "" {
			fmt.Fprintf(w, "  → %s\n", x.Fix)
		}
	}
	return nil
}

// WarnOf prints the findings on a change as warnings, each after prefix. It folds none, because the user is about to
// decide on all of them.
func (h Host) WarnOf(prefix string, all []finding.Finding) {
	for _, f := range all {
		h.Warn("%s", output.Escape(prefix+f.String()))
	}
}

// ConfirmFindings prints the findings on a change. After a probable mistake, it asks a user at a terminal whether to go
// on.
func (h Host) ConfirmFindings(ctx context.Context, all []finding.Finding, isConfirmed bool) error {
	h.WarnOf("", all)
	if isConfirmed || !finding.NeedsConfirmation(all) {
		return nil
	}
	return h.Confirm(ctx)
}
