package ui

import "ottla.dev/ottla/internal/text/finding"

// Findings shows an explanation: first what has a remedy, in the given tone, then the observations. All
// but the given number are folded away.
func Findings(found []finding.Finding, tone Tone, shown int) Node {
	var problems, others []Node
	for _, f := range found {
		if f.Fix == "" {
			others = append(others, Notice(Neutral, Prose(f.What)))
		} else {
			problems = append(problems, Notice(tone, Prose(f.What), E("p.sentence", Prose(f.Fix+"."))))
		}
	}
	all := append(problems, others...) //nolint:gocritic // problems is not used again
	if len(all) <= shown {
		return all
	}
	return []Node{
		all[:shown],
		E("details",
			E("summary.muted", Count(len(all)-shown, "more finding", "more findings")),
			E(".stack", all[shown:]),
		),
	}
}

// Visible returns the rows that the table shows, so that a page can load details of only those.
func (t Table[T]) Visible() []T {
	if t.URL == nil {
		return t.Rows
	}
	rows, _ := t.page(t.arrange())
	return rows
}

// Known formats an optional number.
func Known(n *int64, why string) Node {
	if n == nil {
		return Missing(why)
	}
	return Int(*n)
}

// FirstRows is like Rows for a list that may be long, such as a preview.
func FirstRows(label string, titles []string, rows [][]Node) Node {
	const limit = 200
	return []Node{
		Rows(label, titles, rows[:min(limit, len(rows))]),
		If(len(rows) > limit, E("p.muted", "These are the first ", limit, " of ", Int(len(rows)), " ", label, ".")),
	}
}
