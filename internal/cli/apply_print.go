package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/apply"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/text/human"
)

func printPlan(w io.Writer, p *plan.Plan) {
	signs := map[plan.Action]string{plan.Create: "+", plan.Update: "~", plan.Delete: "-"}
	counts := map[plan.Action]int{}
	losses := 0
	var text strings.Builder // one write, because a plan may have many thousand lines
	for _, change := range p.Changes {
		counts[change.Action]++
		fmt.Fprintf(&text, "%s %s\n", signs[change.Action], output.Escape(change.Key.String()))
		for _, detail := range change.Details {
			fmt.Fprintf(&text, "    %s\n", output.Escape(detailText(change.Action, detail)))
		}
		if change.Loss != "" {
			losses++
			fmt.Fprintf(&text, "    DELETES DATA: %s\n", change.Loss)
		}
	}
	printNotes(&text, p.Notes)
	switch {
	case len(p.Changes) > 0:
		fmt.Fprintf(&text, "%d to create, %d to update, %d to delete",
			counts[plan.Create], counts[plan.Update], counts[plan.Delete])
	case len(p.Notes) > 0:
		fmt.Fprintf(&text, "no changes, but %s", human.Count(len(p.Notes), "note", "notes"))
	default:
		text.WriteString("no changes")
	}
	if losses > 0 {
		fmt.Fprintf(&text, "; %s data", human.Count(losses, "change deletes", "changes delete"))
	}
	fmt.Fprintln(w, text.String())
}

func detailText(action plan.Action, d plan.Detail) string {
	value := func(text *string) string {
		switch {
		case text == nil:
			return "(not set)"
		case *text == "":
			return `""`
		}
		return *text
	}
	switch action {
	case plan.Create:
		return d.Property + ": " + value(d.To)
	case plan.Delete:
		return d.Property + ": " + value(d.From)
	}
	return d.Property + ": " + value(d.From) + " -> " + value(d.To)
}

func printNotes(w io.Writer, notes []plan.Note) {
	for _, note := range notes {
		fmt.Fprintln(w, output.Escape("note: "+note.Key.String()+": "+note.Text))
	}
}

// printOutcomes prints the changes that were not made.
func printOutcomes(w io.Writer, changes []*plan.Change, outcomes map[*plan.Change]apply.Outcome) {
	for _, change := range changes {
		outcome := outcomes[change]
		line := fmt.Sprintf("%s: %s %s", outcome.Status, change.Action, change.Key)
		if outcome.Err != nil {
			line += ": " + outcome.Err.Error()
		}
		if outcome.Status != apply.Done {
			fmt.Fprintln(w, output.Escape(line))
		}
	}
}

// planRow is a change or a note as -o prints it.
type planRow struct {
	Kind        string        `json:"kind"`
	Name        string        `json:"name"`
	Action      string        `json:"action"` // a plan.Action, or "note"
	Details     []plan.Detail `json:"details,omitempty"`
	DeletesData string        `json:"deletes_data,omitempty"`
	Status      string        `json:"status,omitempty"` // "planned" or an apply.Status
	Message     string        `json:"message,omitempty"`
}

func planRows(p *plan.Plan, outcomes map[*plan.Change]apply.Outcome) []planRow {
	rows := make([]planRow, 0, len(p.Changes)+len(p.Notes))
	for _, change := range p.Changes {
		row := planRow{
			Kind:        string(change.Kind),
			Name:        change.Name,
			Action:      string(change.Action),
			Details:     change.Details,
			DeletesData: change.Loss,
			Status:      "planned",
		}
		if outcome, executed := outcomes[change]; executed {
			row.Status = string(outcome.Status)
			if outcome.Err != nil {
				row.Message = outcome.Err.Error()
			}
		}
		rows = append(rows, row)
	}
	for _, note := range p.Notes {
		rows = append(rows, planRow{Kind: string(note.Kind), Name: note.Name, Action: "note", Message: note.Text})
	}
	return rows
}

// maxProblems is how many problems of a plan are printed. One cause, such as a missing broker, can affect every topic.
const maxProblems = 50

func problemsError(problems []plan.Problem) error {
	lines := []string{fmt.Sprintf("%s; nothing was changed", human.Count(len(problems), "problem", "problems"))}
	for _, problem := range problems[:min(len(problems), maxProblems)] {
		for line := range strings.SplitSeq(problem.Error(), "\n") { // an error of SQL shows its place on a further line
			lines = append(lines, "  "+output.Escape(line))
		}
	}
	if len(problems) > maxProblems {
		lines = append(lines, fmt.Sprintf("  and %d more", len(problems)-maxProblems))
	}
	return errors.New(strings.Join(lines, "\n"))
}
