package sql

import (
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
)

// This file evaluates the conversions that bind_text.go adds for enums and char(n). An enum's value is its label, so
// ORDER BY priority over ('low', 'high') first maps the labels to the positions 0 and 1, and max(priority) maps the
// highest position back. The labels are a constant of the plan, so a label that the source database adds later has no
// position.

// The operations on enums and chars. Their names are part of stored plans.
const (
	opEnumPosition = "enum position" // of a label in the enum that a constant names
	opEnumLabel    = "enum label"    // at a position of that enum
	opPadded       = "padded"        // text and a length; see value.Padded
)

// errLabel ends even a query that is not strict, because no position would be right for the row.
var errLabel = sqlstate.Errorf(sqlstate.InvalidTextRepresentation, "unknown label of an enum")

const labelAdvice = "its place in the order is unknown; if the enum has a new label, create the view or the declared " +
	"table again, or else cast the column to text"

// labelsOf returns the labels of the enum that a constant names, or none if the plan is invalid.
func labelsOf(name value.Value) []string {
	enum, _ := value.ParseType(name.S)
	return enum.Labels()
}

func newEnumPosition() conversion {
	var positions map[string]int64
	return func(label, name value.Value) (value.Value, error) {
		// name is the enum's type with all its labels. It is a constant, so the first row's value serves for all rows.
		if positions == nil {
			positions = map[string]int64{}
			for i, known := range labelsOf(name) {
				positions[known] = int64(i)
			}
		}
		position, known := positions[label.S]
		if !known {
			return value.Value{}, errLabel
		}
		return value.Int(position), nil
	}
}

func newEnumLabel() conversion {
	var labels []string
	return func(position, name value.Value) (value.Value, error) {
		if labels == nil {
			labels = labelsOf(name)
		}
		if position.N < 0 || position.N >= int64(len(labels)) {
			return value.Value{}, errLabel
		}
		return value.String(labels[position.N]), nil
	}
}

func pad(text, length value.Value) (value.Value, error) {
	return value.String(value.Padded(text.S, value.CharType(int(length.N)).Precision)), nil
}
