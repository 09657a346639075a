package cli

import (
	"context"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/aclcheck"
)

const accessYesUsage = "do not ask for confirmation after a warning"

// confirmAccess prints the findings on a change of ACLs or passwords. After a probable mistake, it asks a user at a
// terminal whether to go on.
func confirmAccess(ctx context.Context, h command.Host, findings []aclcheck.Finding, isConfirmed bool) error {
	warnOfAccess(h, findings)
	if isConfirmed || !aclcheck.NeedsConfirmation(findings) {
		return nil
	}
	return h.Confirm(ctx)
}

func warnOfAccess(h command.Host, findings []aclcheck.Finding) {
	for _, f := range findings {
		h.Warn("%s", output.Escape(f.Text))
	}
}
