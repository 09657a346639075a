package admin

import "slices"

// Level is the severity of a Problem.
type Level string

// The levels, in the order in which they sort.
const (
	Bad  Level = "bad"  // something does not work
	Warn Level = "warn" // everything works, but with less redundancy or headroom than intended
)

// Problem is the result of a failed health check.
type Problem struct {
	Level Level  `json:"level"`
	What  string `json:"what"`
	Fix   string `json:"fix,omitempty"` // the suggested action, if there is one
}

// String returns the description, followed by the fix.
func (p Problem) String() string {
	if p.Fix == "" {
		return p.What
	}
	return p.What + "; " + p.Fix
}

// AnyBad reports whether any of the problems has the level Bad.
func AnyBad(problems []Problem) bool {
	return slices.ContainsFunc(problems, func(p Problem) bool { return p.Level == Bad })
}

// Finding is one observation in the explanation of a group or transaction. Unlike a Problem,
// it may describe normal operation.
type Finding struct {
	What string `json:"what"`
	Fix  string `json:"fix,omitempty"` // the suggested action, if there is one
}
