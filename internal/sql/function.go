package sql

import (
	"math"
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
)

// This file connects compiled expressions to package function, which implements scalar functions such as lower and
// round. The rules that all functions share are applied here: lower(NULL) is NULL without a call, a costly call is
// checked against the query's limits first, and an error is reported as a problem of the query and yields NULL.

type (
	implementation = function.Implementation
	// settingError reports an invalid pattern, format or unit.
	settingError = function.ArgumentError
)

// opKeyPart is an operation that only stored plans of version 1 contain; see keyPart.
const opKeyPart = "key part"

// Functions returns the names of all functions, for completion.
func Functions() []string {
	return slices.Sorted(slices.Values(append(function.NewIndex().Names(), "dense_rank", "rank", "row_number")))
}

// isFunction reports whether call can compile an operation.
func isFunction(functions function.Index, op string) bool {
	return op == opKeyPart || functions[op].IsScalar()
}

// call compiles a call of a function.
func (c compiler) call(e *expr) eval {
	if c.version1 { // its functions have other results, which neither shortcut knows
		return c.callWith(e, c.all(e.args), nil)
	}
	if members := c.members(e); members != nil {
		return members
	}
	return c.callWith(e, c.all(e.args), c.shared.lastCallOf(e))
}

// callWith is call for compiled arguments. All of them are checked for NULL before any is converted, so a NULL result
// hides a wrong kind in another argument. last may be nil.
func (c compiler) callWith(e *expr, args []eval, last *lastCall) eval {
	var scalar function.Scalar
	var run implementation = keyPart
	if e.op != opKeyPart {
		scalar = c.functions[e.op].Compile(len(e.args)) // a new instance, which may cache its last setting
		run = scalar.Call
	}
	if c.version1 {
		run = asVersion1(function.CalledAs(e.op), run)
	}
	// Let the query warn if a member such as j->'nmae' is missing from every object.
	run = c.problems.watch(e, run)

	// All rows share this slice, so that a call allocates nothing for its arguments.
	values := make([]value.Value, len(e.args))
	integers := rangeOf(e.typ)
	remembers := false // the current call
	compute := func() value.Value {
		v, err := run(values)
		// Functions compute with 64 bits, so abs of the lowest integer overflows only by this check.
		if err == nil && integers.overflows(v, values...) {
			err = errIntegerRange
		}
		if err != nil {
			return c.problems.report(e, err, becomesNull, values...)
		}
		if remembers {
			last.succeed(v)
		}
		return c.problems.limitBuilt(e, v)
	}
	return func(row value.Row) value.Value {
		text := 0
		for i, arg := range args {
			if values[i] = arg(row); values[i].IsNull() && !scalar.TakesNull {
				return value.Value{}
			}
			text += len(values[i].S)
		}
		remembers = last != nil && text >= leastRemembered
		if remembers && last.repeats(values...) {
			return c.problems.limitBuilt(e, last.result)
		}
		if scalar.IsCheap(text) {
			return compute()
		}
		if cost := scalar.Cost(values); max(cost.Bytes, cost.Steps) > smallCost {
			return c.problems.callCostly(e, cost, compute)
		}
		return compute()
	}
}

// asVersion1 gives a function the results that it has in plans of version 1, which know neither numerics nor
// microseconds. A view retracts a row by computing it again, so the result must match the row in its stored state.
func asVersion1(op string, run implementation) implementation {
	timeArgument, readsTime := map[string]int{"date_trunc": 1, "extract": 1, "date_part": 1, "to_char": 0}[op]
	return func(args []value.Value) (value.Value, error) {
		if readsTime && args[timeArgument].Kind != value.Interval {
			if t, ok := value.CastV1(args[timeArgument], value.Timestamp); ok {
				args[timeArgument] = t
			}
		}
		v, err := run(args)
		switch {
		case err != nil:
		case op == "to_timestamp" && len(args) == 1:
			v = value.Time(int64(math.RoundToEven(args[0].Float() * value.Second)))
		// From 2^53 on, a double cannot hold every integer.
		case op == "round" && v.Kind == value.Numeric && math.Abs(v.Float()) >= 1<<53:
			return value.CastTo(v, value.TypeBigint())
		case v.Kind == value.Numeric && (op == "round" || op == "extract"):
			v = value.Float(v.Float())
		}
		return v, err
	}
}
