package iceberg

import (
	"slices"
	"strings"
)

// This file has the form of the sink's warnings about tables. The health checks read them from a task's status.

// The starts of the warnings that an operation on a table fails. The error follows.
const (
	WarnUnreachable = "cannot reach the catalog: "
	WarnRetrying    = "retrying after an error of the catalog: "
	WarnCommit      = "cannot commit: "
	WarnMaintenance = "maintenance failed: "
)

const tableWarningPrefix = "table "

// TableWarning returns a warning with the name of its table.
func TableWarning(table, text string) string { return tableWarningPrefix + table + ": " + text }

// ParseTableWarning is the inverse of TableWarning.
func ParseTableWarning(warning string) (table, text string, ok bool) {
	rest, prefixed := strings.CutPrefix(warning, tableWarningPrefix)
	table, text, separated := strings.Cut(rest, ": ")
	return table, text, prefixed && separated
}

// IsFailureWarning reports whether the text of a warning means that commits or maintenance fail.
func IsFailureWarning(text string) bool {
	starts := []string{WarnUnreachable, WarnRetrying, WarnCommit, WarnMaintenance}
	return slices.ContainsFunc(starts, func(start string) bool { return strings.HasPrefix(text, start) })
}
