package web

import (
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/text/finding"
)

// WithFindings puts the findings on a change of configs at the top of the preview, and returns the plan.
func (p *Plan) WithFindings(findings []finding.Finding) *Plan {
	notices := ui.Map(findings, func(f finding.Finding) ui.Node {
		switch f.Level {
		case finding.Note:
			return ui.Notice(ui.Info, "Note", ui.Prose(f.String()))
		case finding.Bad:
			return ui.Notice(ui.Bad, "Deletes data", ui.Prose(f.String()))
		}
		return ui.Notice(ui.Warn, "Warning", ui.Prose(f.String()))
	})
	p.Preview = []ui.Node{notices, p.Preview}
	p.Danger = p.Danger || finding.NeedsConfirmation(findings)
	return p
}
