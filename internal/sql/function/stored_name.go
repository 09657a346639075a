package function

import "strings"

// This file names the operations of stored plans. When the results of a function change, the stored plans that call it
// must keep the old ones (released.go). So the old function keeps the plain name in plans, and the new one has a suffix.

const (
	// releasedSuffix ends the name of an old function in an Index; see released.go.
	releasedSuffix = " as released"
	// revisedSuffix ends the name of a call in a stored plan if the plain name means an old function.
	revisedSuffix = " 2"
	// unspelledSuffix and spelledSuffix are the same two for the functions that now keep the spelling of json.
	unspelledSuffix = " without spelling"
	spelledSuffix   = " 3"
)

// StoredName returns the name that a call has in a stored plan.
func (x Index) StoredName(op string) string {
	if x[op+unspelledSuffix] != nil {
		return op + spelledSuffix
	}
	if x[op+releasedSuffix] != nil {
		return op + revisedSuffix
	}
	return op
}

// FromStored returns the operation that a name in a stored plan means.
func (x Index) FromStored(name string) string {
	if x[name+releasedSuffix] != nil {
		return name + releasedSuffix
	}
	if op, ok := strings.CutSuffix(name, spelledSuffix); ok && x[op+unspelledSuffix] != nil {
		return op
	}
	op := strings.TrimSuffix(name, revisedSuffix) // stored plans also have it on functions that have no old form
	switch {
	case x[op+unspelledSuffix] != nil:
		return op + unspelledSuffix
	case x[op] != nil:
		return op
	}
	return name
}

// CalledAs returns the name by which a query has called an operation.
func CalledAs(op string) string {
	return strings.TrimSuffix(strings.TrimSuffix(op, releasedSuffix), unspelledSuffix)
}
