// Package finding defines the result of a check: what is the matter, how much it matters, and what to do about it.
//
// Health checks, explanations of groups and transactions, the conditions of a node, and the checks of configs and ACLs
// all return a [Finding]. A full disk that a node reports therefore reaches `ottla doctor` and the console without a
// conversion. [Fold] shortens a list for a reader, and [Ottla] builds the command that a fix names.
package finding

import "slices"

// Level says how much a finding matters. The values are in JSON and in the labels of metrics, and must not change.
type Level string

// The levels, in ascending order. The findings of an explanation have no level, because they may describe normal
// operation.
const (
	// Note means that a change does less or more than the user may expect, but is probably right.
	Note Level = "note"
	// Warn means that everything works, but with less redundancy or headroom than intended, or that a change looks like
	// a mistake.
	Warn Level = "warn"
	// Risk means that a change can lock out nodes, end the backups, or give a right to everyone.
	Risk Level = "risk"
	// Bad means that something does not work, or that a change can delete records.
	Bad Level = "bad"
)

// AtLeast reports whether l matters as much as other, or more.
func (l Level) AtLeast(other Level) bool { return l.rank() >= other.rank() }

func (l Level) rank() int {
	order := []Level{"", Note, Warn, Risk, Bad}
	if !slices.Contains(order, l) { // a newer node has sent it
		l = Warn
	}
	return slices.Index(order, l)
}

// Kind identifies a cause, so that code need not read the text of a finding. Package condition has the kinds that
// nodes report.
type Kind string

// The kinds that only say that a check did not run. Scripts know only the levels bad and warn in the output of a health
// check, so these findings are warnings.
const (
	// Skipped means that an error has kept the check from running.
	Skipped Kind = "skipped"
	// Denied means that the user lacks a right that the check needs.
	Denied Kind = "denied"
)

// A Finding is one result of a check. Nodes send its JSON to commands, and commands print it.
type Finding struct {
	// Kind is empty unless some code or an alert rule selects the finding.
	Kind  Kind  `json:"kind,omitempty"`
	Level Level `json:"level,omitempty"`
	// Subject is the name of the config, principal, group or table that the finding is about, if a caller needs it.
	Subject string `json:"subject,omitempty"`
	// What describes the object and the cause.
	What string `json:"what"`
	// Fix is the suggested action, if there is one. Each command in it is the text of a Command.
	Fix string `json:"fix,omitempty"`
	// About is what a check of the cluster has examined, if the console has a page for it.
	About Object `json:"-"`
}

// An Object is a thing in a cluster. Name is "" for all things of the type.
type Object struct{ Type, Name string }

// The types of objects. Each condition.PartKind is one too.
const (
	Group       = "group"
	Transaction = "transaction"
	Schema      = "schema"
	Quorum      = "quorum"
)

// AllAbout sets About in each of the findings, and returns them.
func AllAbout(o Object, all []Finding) []Finding {
	for i := range all {
		all[i].About = o
	}
	return all
}

// String returns the description, followed by the fix.
func (f Finding) String() string {
	if f.Fix == "" {
		return f.What
	}
	return f.What + "; " + f.Fix
}

// IsSkipped reports whether f only says that a check did not run.
func (f Finding) IsSkipped() bool { return f.Kind == Skipped || f.Kind == Denied }

// AnyBad reports whether any of the findings has the level Bad.
func AnyBad(all []Finding) bool {
	return slices.ContainsFunc(all, func(f Finding) bool { return f.Level == Bad })
}

// NeedsConfirmation reports whether a user who can be asked should confirm a change that has these findings.
func NeedsConfirmation(all []Finding) bool {
	return slices.ContainsFunc(all, func(f Finding) bool { return f.Level.AtLeast(Warn) })
}
