package sql

import (
	"encoding/base64"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
)

// The operations that the planner adds when it rewrites a subquery as a join. Queries cannot call them.
const (
	// opOnlyValue returns the value of a scalar subquery. (SELECT id FROM u) is planned as count(*) and min(id), which
	// are the two arguments. A count above 1 is an error, but only for an outer row that evaluates the subquery.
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
		// For an outer row without a match, the count is NULL, whose N is 0, and the result is NULL too.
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
		// The encoded values are arbitrary bytes, and base64 makes them valid text.
		return value.String(base64.RawStdEncoding.EncodeToString(buf))
	}
}

// isPlannerOperation reports whether op is an operation of this file, or a function that exists only with OVER. Stored
// plans may contain them.
func isPlannerOperation(op string) bool {
	return op == opOnlyValue || op == opExactKey || newPositional(op, nil, nil) != nil
}
