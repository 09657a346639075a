package sql

import (
	"encoding/base64"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
)

// The operations that only the planner writes.
const (
	// opOnlyValue takes the number of rows of a scalar subquery, and the value of one.
	opOnlyValue = "only value"
	// opExactKey returns text that is equal only for identical arguments. Unlike =, it matches NULL with NULL and
	// tells 3 from 3.0, for which a subquery can have different results.
	opExactKey = "exact key"
)

var errManyRows = sqlstate.Errorf(sqlstate.CardinalityViolation, "more than one row from a scalar subquery")

func (c compiler) onlyValue(e *expr) eval {
	count := c.compile(e.args[0])
	result := c.compile(e.args[1])
	return func(row value.Row) value.Value {
		if count(row).N > 1 {
			return c.problems.report(e, errManyRows, becomesNull)
		}
		return result(row)
	}
}

func (c compiler) exactKey(e *expr) eval {
	args := c.all(e.args)
	var buf []byte
	return func(row value.Row) value.Value {
		buf = buf[:0]
		for _, arg := range args {
			buf = value.Append(buf, arg(row))
		}
		return value.String(base64.RawStdEncoding.EncodeToString(buf))
	}
}

// isPlannerOperation reports whether op is one of the above, or a function that only OVER computes.
func isPlannerOperation(op string) bool {
	return op == opOnlyValue || op == opExactKey || newPositional(op, nil, nil) != nil
}
