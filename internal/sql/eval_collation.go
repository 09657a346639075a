package sql

import (
	"fmt"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/collation"
)

// The operations on text that has a collation; see bind_comparison.go. The second argument of the first three is a
// constant with Comparison.Rule. Their names are part of stored plans.
const (
	opCollationKey  = "collation key"  // of a text, or of each element of an array
	opCollationFold = "collation fold" // see collation.Collation.Fold; also for an array
	opKeyAndText    = "key and text"   // sorts like the key, and has the text too
	opTextAfterKey  = "text after key" // of a result of opKeyAndText
)

// newCollated returns one of the operations that take a rule.
func newCollated(op string) conversion {
	var c *collation.Collation
	var convert conversion
	convert = func(v, rule value.Value) (value.Value, error) {
		if c == nil {
			if c = collation.New(rule.S); c == nil {
				return value.Value{}, fmt.Errorf("this release does not know %s", rule.S)
			}
		}
		switch {
		case v.Kind == value.Array:
			var elements []value.Value
			for it := v.Items(); it.Next(); {
				element, _ := convert(it.Value(), rule) // the rule is known
				elements = append(elements, element)
			}
			return value.ArrayFrom(elements), nil
		case v.Kind != value.Text: // the comparison reports it
			return v, nil
		case op == opCollationFold:
			return value.String(c.Fold(v.S)), nil
		case op == opKeyAndText:
			return value.Binary(asString(append(collation.AppendTerminated(nil, c.AppendKey(nil, v.S)), v.S...))), nil
		}
		return value.Binary(asString(c.AppendKey(nil, v.S))), nil
	}
	return convert
}

func textAfterKey(v, _ value.Value) (value.Value, error) {
	if v.Kind != value.Bytea {
		return v, nil
	}
	return value.String(collation.AfterTerminated(v.S)), nil
}
