package sql

import (
	"cmp"
	"errors"
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/text/errcode"
)

// This file decides when an unusable value is an error, and not only a warning. An expression raises an error
// wherever NULL in place of its result could make the query's result wrong. It still returns NULL, and only increments
// a counter. The operator compares that counter before and after a row, and decides what follows:
//
//   - In WHERE 6 / n > 2 AND n <> 0, the second condition rejects the row, and the error is withdrawn.
//   - Otherwise a query over history ends.
//   - A view counts as failed until the row is retracted; see task_failing.go.
//   - A live query whose result changes counts errors like a view, because it also meets the rows that later records
//     replace. It ends if an error lasts.

// raising is the part of problems that has the raised errors.
type raising struct {
	// raises means that errors are raised, and not only reported as warnings.
	raises bool
	raised int64 // the number of errors that have not been withdrawn
	cause  error // the first of them, or the last if problems.failing counts them
}

// withdraw takes back the errors since raised had the value mark.
func (r *raising) withdraw(mark int64) {
	r.raised = mark
	if mark == 0 {
		r.cause = nil
	}
}

// failure returns the error that ends the query, if any.
func (p *problems) failure() error {
	// With p.failing, a row's error is only counted, because a later change may correct the row.
	if p.err != nil || p.cause == nil || p.failing != nil {
		return p.err
	}
	return p.stoppedBy(p.cause)
}

// stoppedBy returns the error for a query that a row has ended. The only persistent query that ends this way is an
// INSERT, which cannot retract what it writes. It must not commit, so every retry meets the row again, and the message
// explains the way out.
func (p *problems) stoppedBy(cause error) error {
	if !p.persistent {
		return cause
	}
	advice := "; for NULL instead, " + nullOnErrorAdvice
	if isMix(cause) {
		advice = ""
	}
	return errcode.Errorf(errcode.FailingRow, "%s: %w. The query cannot pass that row: drop it, and create it again%s",
		FailingRowCause, cause, advice)
}

// isError reports whether a problem raises an error.
func (p *problems) isError(e *expr, reason error, outcome string) bool {
	switch {
	case !p.raises:
		return false
	case slices.Contains([]error{errTextOrder, errIndex, errNullKey}, reason):
		// The first two have PostgreSQL's result, and a record without its key is no row of a table.
		return false
	case p.checked:
		return true
	// The plans of earlier releases raise only the errors that PostgreSQL has.
	case slices.Contains([]error{errIncomparable, errNullTime, errSeconds}, reason):
		return false
	case outcome != becomesNull || e.isImplicitCast():
		// PostgreSQL has no counterpart of these problems, such as text that sum skips in an untyped field.
		return false
	case errors.Is(reason, errKind): // in PostgreSQL, only a value inside JSON can have the wrong kind at run time
		return e.takesDocument()
	}
	return true
}

// isImplicitCast reports whether e only converts a value of a record to a type, without the query asking for a cast.
// PostgreSQL could not have stored a value that fails this conversion, so there is no error to reproduce.
func (e *expr) isImplicitCast() bool { return e.implicit || e.op == "::json" }

// takesDocument reports whether e is a function of JSON whose arguments all have declared types.
func (e *expr) takesDocument() bool {
	if e.ofDocument {
		return true
	}
	isUntyped := func(arg *expr) bool { return !arg.typ.Known() }
	isTableColumn := func(c *column) bool { return c.pseudo == "" && isDeclared(c) }
	return len(e.args) > 0 && e.args[0].typ.IsJSON() && !slices.ContainsFunc(e.args, isUntyped) && e.only(isTableColumn)
}

// raise notes an error of an expression.
func (p *problems) raise(e *expr, reason error, values []value.Value) {
	p.raised++
	switch {
	case p.cause != nil && p.failing == nil: // the first error ends the query, so keep it
	case p.persistent:
		p.cause = errors.New(p.describe(e, reason, values) + avoidanceHint(e, reason, values))
	case p.strict:
		p.cause = syntax.CodedErrorf(codeOf(reason), p.source, e.span, "%s%s",
			p.describe(e, reason, values), cmp.Or(remedy(reason), advice(e, reason, values)))
	default:
		code := codeOf(reason)
		if errors.Is(reason, errKind) { // in PostgreSQL, a JSON value of the wrong kind is not a type error
			code = sqlstate.InvalidParameterValue
		}
		p.cause = syntax.CodedErrorf(code, p.source, e.span, "%s%s. For NULL and a warning instead, %s",
			p.describe(e, reason, values), avoidanceHint(e, reason, values), nullOnErrorAdvice)
	}
}

// A mixError is the error of a persistent query for values such as 7 and "900", which raiseMix describes.
type mixError struct{ error }

func isMix(err error) bool { return errors.As(err, new(mixError)) }

// raiseMix is raise for values of different kinds that a step must order or tell apart. Neither value is the wrong one,
// so null_on_error has nothing to replace with NULL, and the error stays.
func (p *problems) raiseMix(e *expr, reason error, values []value.Value) {
	text := p.describe(e, reason, values) + avoidanceHint(e, reason, values)
	var cause error = mixError{errors.New(text)}
	if !p.persistent {
		cause = syntax.CodedErrorf(codeOf(reason), p.source, e.span, "%s", text)
	}
	switch {
	case p.raises:
		p.raised++
		if p.cause == nil || p.failing != nil {
			p.cause = cause
		}
	case p.mixes != nil:
		p.mixes.count(1, false, cause)
	default:
		p.fail(p.stoppedBy(cause))
	}
}

const nullOnErrorAdvice = "use `ottla sql --null-on-error`, or SET ottla.null_on_error = on"

func codeOf(reason error) sqlstate.Code {
	return cmp.Or(sqlstate.Of(reason), function.CodeOf(reason), sqlstate.InvalidParameterValue)
}

// avoidanceHint returns a clause that says how a query can avoid an error.
func avoidanceHint(e *expr, reason error, values []value.Value) string {
	switch {
	case isBeyondLimit(reason):
		return remedy(reason)
	case errors.Is(reason, value.ErrDivisionByZero):
		return "; write the divisor as NULLIF(divisor, 0)"
	case errors.Is(reason, errManyRows):
		return "; give it an aggregate, or ORDER BY and LIMIT 1"
	}
	return cmp.Or(advice(e, reason, values), "; exclude such values with WHERE or CASE")
}

// mayRaise is false for an expression that has a value for every row whose values fit their operations.
func (e *expr) mayRaise() bool {
	return e.find(func(e *expr) bool {
		switch e.op {
		case opConst, opColumn, opExactKey, opWithoutField, "case", "coalesce", "nullif", "in", "is distinct",
			"and", "or", "not", "is true", "is false", "is null", "=", "<>", "<", "<=", ">", ">=",
			"count", "min", "max", "any_value", "bool_and", "bool_or", "row_number", "rank", "dense_rank",
			"sum", "avg": // their results can overflow, but no row raises an error
			return false
		}
		return !e.isImplicitCast()
	}) != nil
}

// mayFail is mayRaise for any row, in which a value without a type may be of any kind.
func (e *expr) mayFail() bool {
	mayMisfit := func(e *expr) bool {
		// An order can fail even without the mark; see withoutReading.
		return e.isImplicitCast() || isOrdering(e.op) && e.args[0].typ.Kind == value.Null ||
			e.untyped != nil && (isComparison(e.op) || e.isAggregate())
	}
	return e.mayRaise() || e.find(mayMisfit) != nil
}

// guardedCondition is compiler.condition for conditions that may raise errors. PostgreSQL tests conditions in the order
// of their costs, so any of them may protect another. An error therefore counts only if no other condition rejects the
// row.
func (c compiler) guardedCondition(tests []func(value.Row) bool) func(value.Row) bool {
	p := c.problems
	return func(row value.Row) bool {
		mark := p.raised
		all := true
		for _, holds := range tests {
			before := p.raised
			if holds(row) {
				continue
			}
			// This condition has rejected the row without an error of its own.
			if p.raised == before {
				if before != mark {
					p.withdraw(mark)
				}
				return false
			}
			// This condition has failed with an error. Go on, because a later condition may still reject the row.
			all = false
		}
		return all
	}
}

// mayRaiseAny reports whether any of the expressions may raise an error that counts.
func (p *problems) mayRaiseAny(exprs ...*expr) bool {
	return p != nil && p.raises && slices.ContainsFunc(exprs, (*expr).mayFail)
}

// rowErrors is for an operator that evaluates expressions once for each row, and passes the rows on in their order.
type rowErrors struct {
	*problems
	limited bool // a LIMIT above may need only the first rows
}

func (r *run) rowErrors() rowErrors { return rowErrors{problems: r.problems, limited: r.limits > 0} }

// handle deals with the errors that the row c has raised since the counter was at mark. earlier has the results of the
// batch's previous rows, which are not pushed yet. The operator goes on only if handle returns nil.
func (e rowErrors) handle(mark int64, c Change, earlier []Change, out sink) error {
	if e.failing != nil {
		e.countRow(e.raised-mark, c.Retract)
		return nil
	}
	failed := e.raising
	// If the earlier rows satisfy the LIMIT, PostgreSQL never gets to this row. So push them first, with the error set
	// aside.
	if e.limited && len(earlier) > 0 {
		e.withdraw(mark)
		if err := out.Push(earlier); err != nil {
			return err
		}
		e.raising = failed
	}
	return e.stoppedBy(failed.cause)
}

// raisingFilter is a filter whose conditions may raise errors.
type raisingFilter struct {
	sink
	keep   func(value.Row) bool
	errors rowErrors
}

func (f *raisingFilter) Push(batch []Change) error {
	kept := batch[:0]
	for _, c := range batch {
		mark := f.errors.raised
		keep := f.keep(c.Value)
		if f.errors.raised != mark {
			if err := f.errors.handle(mark, c, kept, f.sink); err != nil {
				return err
			}
		}
		if keep {
			kept = append(kept, c)
		}
	}
	if len(kept) == 0 {
		return nil
	}
	return f.sink.Push(kept)
}
