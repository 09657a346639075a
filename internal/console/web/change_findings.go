package web

import (
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/kafka/configcheck"
)

// WithFindings puts the findings on a change of configs at the top of the preview, and returns the plan.
func (p *Plan) WithFindings(findings []configcheck.Finding) *Plan {
	notices := ui.Map(findings, func(f configcheck.Finding) ui.Node {
		switch f.Severity {
		case configcheck.Note:
			return ui.Notice(ui.Info, "Note", ui.Prose(f.Text))
		case configcheck.DataLoss:
			return ui.Notice(ui.Bad, "Deletes data", ui.Prose(f.Text))
		}
		return ui.Notice(ui.Warn, "Warning", ui.Prose(f.Text))
	})
	p.Preview = []ui.Node{notices, p.Preview}
	p.Danger = p.Danger || configcheck.NeedsConfirmation(findings)
	return p
}
