package cdc

import (
	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
)

// A row may have an exactvalue.Value for a value that its field cannot hold, such as NaN in a decimal. The Value stays
// in the row while the emitter filters and masks columns, and moves to the record's header last.

// CarriesExact reports whether a value that its field cannot hold gets a stand-in and an exact value. Otherwise the user
// has chosen that such a value fails the task, or is replaced without a trace.
func CarriesExact(cfg connect.Config) bool { return reactionTo(ChangedValues, cfg) == reactWarn }

// detachExact moves the exact values of a change from one of its records to the header.
func detachExact(c *Change, r *connect.Record) {
	if hasExact(c.After) || hasExact(c.Before) {
		exactvalue.Detach(r)
	}
}

func hasExact(row []any) bool {
	for _, value := range row {
		if _, isExact := value.(exactvalue.Value); isExact {
			return true
		}
	}
	return false
}
