// Package warnlist bounds the warnings in the status of a connector's task.
//
// A task with a thousand tables can have a warning for each, and its status is a single record in the status topic.
// If the status simply ended after ten warnings, an operator would take the other tables to be healthy. A list that
// omits warnings therefore ends with a line that counts them.
//
// Use [Limit] for conditions, which the task can list again at any time, and [Recent] for events, which it sees once.
package warnlist

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/text/human"
)

// The usual endings of the line with which Limit counts the omitted warnings.
const (
	InLog    = "warnings are in the worker's log" // only for a caller that has logged every warning
	NotShown = "warnings are not shown"
)

// Limit returns the first limit warnings, followed by the line "N more " + ending if it omits some. It never omits a
// single warning, because the count would take a line too. It does not modify warnings.
func Limit(warnings []string, limit int, ending string) []string {
	omitted := len(warnings) - limit
	if omitted <= 1 {
		return warnings
	}
	return append(slices.Clip(warnings[:limit]), fmt.Sprintf("%d more %s", omitted, ending))
}

// maxRecent is the number of warnings that a Recent keeps.
const maxRecent = 20

// Recent keeps the newest warnings about events. A task can run for months, so a full list drops its oldest warning:
// otherwise no new event would ever reach the status. The zero value is empty. It is not safe for concurrent use.
type Recent struct {
	warnings []string // oldest first
	dropped  int
}

// Add adds a warning unless the list has it, and reports whether it did. The caller must log each added warning,
// because List refers to the log for dropped warnings.
func (r *Recent) Add(warning string) (added bool) {
	if slices.Contains(r.warnings, warning) {
		return false
	}
	if len(r.warnings) == maxRecent {
		r.warnings = slices.Delete(r.warnings, 0, 1)
		r.dropped++
	}
	r.warnings = append(r.warnings, warning)
	return true
}

// List returns a copy of the warnings, oldest first, followed by a line that counts the dropped warnings, if any.
func (r *Recent) List() []string {
	list := slices.Clone(r.warnings)
	if r.dropped > 0 {
		list = append(list, human.Count(r.dropped, "earlier warning is", "earlier warnings are")+" in the worker's log")
	}
	return list
}
