package sql

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file limits the memory and the time that expressions take. A call as short as repeat('x', 60000000) allocates 60
// MB for each row, in a server that other queries share, and cannot be interrupted. So a function estimates its cost
// from its arguments, and callCostly checks the estimate before the call runs.
//
// The file also checks the ranges of integer and smallint. They are computed with 64 bits, but must overflow as in
// PostgreSQL.

const (
	// smallCost is the number of bytes, and of steps, up to which a call is not checked.
	smallCost = 64 << 10
	// maxCallSteps keeps a call, which cannot be interrupted, to seconds.
	maxCallSteps = 1 << 30
	// maxFoldedCost is the budget for computing the constants of a short statement during planning. Larger constants
	// are computed at run time, when the query has a share of the memory pool and can be canceled.
	maxFoldedCost = 1 << 20
	// unpooledBytes is the most that a call may need without taking it from the pool.
	unpooledBytes = 1 << 20
	// copiesOfResult counts a growing buffer, the buffer that it has outgrown, and the final string.
	copiesOfResult = 3
)

var (
	errIntegerRange = sqlstate.Errorf(sqlstate.NumericValueOutOfRange, "integer out of range")
	errLongCall     = sqlstate.Errorf(sqlstate.ProgramLimitExceeded, "text and pattern too long")
)

// isBeyondLimit reports whether a problem ends a query even if it is not strict.
func isBeyondLimit(reason error) bool {
	return errors.Is(reason, errIntegerRange) || errors.Is(reason, errLongCall) ||
		errors.Is(reason, function.ErrTooLarge)
}

// remedy returns a clause for the error of a value beyond a limit, or "".
func remedy(reason error) string {
	switch {
	case errors.Is(reason, errIntegerRange):
		return "; cast an operand to bigint"
	case errors.Is(reason, errLongCall):
		return "; the product of their lengths can be about a billion"
	case errors.Is(reason, function.ErrTooLarge):
		return "; the limits are 64 MiB, and about a million matches of a pattern"
	}
	return ""
}

// callLimits limit the cost of function calls. The zero value sets no limits. A persistent query needs that, because it
// retracts a row by computing it again, and must get the same result whatever memory is free.
type callLimits struct {
	ctx      context.Context // may be nil
	pool     *Pool           // may be nil
	maxBuilt int64           // bytes of large results for one fetch of records
	maxSteps int64
}

// foldingLimits returns the remaining budget for constant folding. The budget grows with the statement and its
// parameters, so that a large literal is still parsed as an array or document once, and not for each row.
func (b *binder) foldingLimits() callLimits {
	const perGivenByte = 32
	left := max(maxFoldedCost+perGivenByte*(int64(len(b.source))+b.paramBytes)-b.folded, smallCost)
	return callLimits{maxBuilt: left, maxSteps: left}
}

// callCostly makes a call that needs more than smallCost, if the limits allow it.
func (p *problems) callCostly(e *expr, cost function.Cost, call func() value.Value) value.Value {
	// p is nil for an expression that is evaluated without reporting problems.
	if p == nil {
		return call()
	}
	// A batch may have many long calls, so cancellation is checked before each.
	if p.ctx != nil {
		p.fail(p.ctx.Err())
	}
	switch {
	case p.err != nil: // the rest of the batch is of no use
		return value.Value{}
	case p.maxSteps > 0 && cost.Steps > p.maxSteps:
		return p.report(e, errLongCall, becomesNull)
	case p.maxBuilt > 0 && p.builtBytes+cost.Bytes > p.maxBuilt:
		return p.failBuilt(e)
	case p.pool == nil || cost.Bytes <= unpooledBytes:
		return call()
	}

	bytes := copiesOfResult * min(cost.Bytes, function.MaxText)
	// Evict cached tables first, if the pool is too full.
	p.pool.makeRoom(bytes)
	if !p.pool.tryAcquire(bytes) { // waiting could deadlock, because the query holds memory
		p.fail(syntax.CodedErrorf(sqlstate.OutOfMemory, p.source, e.span,
			"out of memory: the call needs %d MB of the memory that all queries share (%s)", bytes/1e6, p.pool.hint))
		return value.Value{}
	}
	defer p.pool.Release(bytes)
	return call()
}

// limitBuilt returns the result of a function, or NULL if it exceeds Options.MaxBuilt, which ends the query.
func (p *problems) limitBuilt(e *expr, v value.Value) value.Value {
	const large = 1 << 10
	if len(v.S) < large || p == nil || p.maxBuilt == 0 {
		return v
	}
	p.builtBytes += int64(len(v.S))
	if p.builtBytes > p.maxBuilt {
		return p.failBuilt(e)
	}
	return v
}

func (p *problems) failBuilt(e *expr) value.Value {
	if p.err == nil {
		p.err = syntax.CodedErrorf(sqlstate.OutOfMemory, p.source, e.span,
			"memory limit exceeded: expressions need more than %d MB at once", p.maxBuilt/1e6)
	}
	return value.Value{}
}

// integerRange is the highest value of integer or smallint, or 0 for any other type.
type integerRange int64

func rangeOf(t value.Type) integerRange {
	switch t {
	case value.TypeSmallint():
		return math.MaxInt16
	case value.TypeInteger():
		return math.MaxInt32
	}
	return 0
}

func (r integerRange) has(v value.Value) bool {
	return v.Kind == value.Bigint && -int64(r)-1 <= v.N && v.N <= int64(r)
}

// overflows reports whether a result has left the range although its operands are within it. An operand outside the
// range comes from a column that has been widened since the query was planned, and causes no error.
func (r integerRange) overflows(result value.Value, operands ...value.Value) bool {
	if r == 0 || result.Kind != value.Bigint || r.has(result) {
		return false
	}
	for _, v := range operands {
		if !r.has(v) {
			return false
		}
	}
	return true
}

// rangeSeparator precedes the type in the stored name of an operation that can overflow, as in "+ within integer".
// Without it, a stored operation computes with 64 bits.
const rangeSeparator = " within "

// storedRange returns the suffix for the name of an operation in a stored plan, which otherwise has no types.
func storedRange(functions function.Index, e *expr) string {
	// % is absent, because a remainder cannot overflow.
	isArithmetic := slices.Contains([]string{"+", "-", "*", "/"}, e.op)
	isOther := func(arg *expr) bool { return !isNarrow(arg.typ) }
	isCallOfIntegers := isFunction(functions, e.op) && !slices.ContainsFunc(e.args, isOther)
	if isNarrow(e.typ) && (isArithmetic || isCallOfIntegers) {
		return rangeSeparator + e.typ.Name
	}
	return ""
}

// cutStoredRange separates the result of storedRange from a stored name. The type is unknown if there is none.
func cutStoredRange(stored string) (name string, _ value.Type) {
	for _, t := range []value.Type{value.TypeSmallint(), value.TypeInteger()} {
		if name, found := strings.CutSuffix(stored, rangeSeparator+t.Name); found {
			return name, t
		}
	}
	return stored, value.Type{}
}
