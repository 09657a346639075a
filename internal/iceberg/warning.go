package iceberg

import "ottla.dev/ottla/internal/text/finding"

// The sink reports each problem of a table twice in its task's status: as a warning for people, and as a finding for
// the health checks and commands. The finding's subject is the table, and its level is Bad if commits or maintenance
// fail.

// The kinds of the sink's findings that mean that a table lacks records of its topics.
const (
	// Incomplete means that the sink has skipped or missed changes; see IncompleteProperty.
	Incomplete finding.Kind = "incomplete"
	// RolledBack means that another engine has rolled the table back to before the connector's offsets.
	RolledBack finding.Kind = "rollback"
)

// TableWarning returns the warning that accompanies a finding of the sink.
func TableWarning(f finding.Finding) string { return "table " + f.Subject + ": " + f.What }
