package sql

import (
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
)

// In a topic without a declared table, one producer may write {"amount":100} and another {"amount":"250.50"}. A query
// over such a field must give the result that its user means, or an error. This file plans that for expressions, in two
// ways, and eval_untyped.go evaluates them:
//
//   - Where an operation needs one class of values, as sum needs numbers, its operand is wrapped in a conversion.
//   - What a comparison or a sum of two operands needs depends on the other operand in each row. Such an operation is
//     only marked as untyped, and so keeps the form in which the planner finds keys and time bounds.
//
// check.go covers the steps that compare rows with each other. A stored plan has both the conversions and the marks, so
// a plan without them keeps its results.

// The conversions of values without a type. Their names are part of stored plans.
const (
	opAsNumber  = "as number"
	opAsBoolean = "as boolean"
	opAsTime    = "as time"
	// opAsEpoch converts only epoch times, for an operation that reads text itself.
	opAsEpoch = "as epoch"
	// opAsKey and opAsPartition are for keys; see check.go.
	opAsKey       = "as key"
	opAsPartition = "as partition"
)

// reading marks an operation that has an operand without a type. It has the zone of times without an offset.
type reading struct {
	zoneName string // empty for UTC
	zone     *time.Location
}

func readingIn(zoneName string) (*reading, error) {
	if zoneName == "" {
		return &reading{zone: time.UTC}, nil
	}
	zone, err := value.LoadZone(zoneName)
	return &reading{zoneName, zone}, err
}

// isUntyped reports whether the values of e can be of any kind, and are no documents.
func (e *expr) isUntyped() bool {
	return e.typ.Kind == value.Null && !e.typ.IsJSON() && e.op != opConst
}

// readingOf returns the mark of an operation with these arguments, or nil if it needs none.
func (b *binder) readingOf(op string, args []*expr) *reading {
	// PostgreSQL compares a document only with another document. Beside any other type, it is a value without a type.
	isMixed := isComparison(op) && slices.ContainsFunc(args, isDocument) && !areDocuments(args...)
	switch {
	case b.keepsKinds && !isArithmetic(op), !isMixed && !slices.ContainsFunc(args, (*expr).isUntyped):
		return nil
	case slices.ContainsFunc(args, func(e *expr) bool { return isLocalTime(e.typ) }): // local times need no zone
		return &reading{zone: time.UTC}
	}
	return b.sessionReading()
}

func (b *binder) sessionReading() *reading {
	if b.zone.IsUTC() {
		return &reading{zone: time.UTC}
	}
	return &reading{b.zone.PlanName(), b.zone.Location()}
}

func isEquality(op string) bool {
	return op == "=" || op == "<>" || op == "in" || op == "is distinct" || op == "nullif"
}

func isArithmetic(op string) bool { return len(op) == 1 && strings.Contains("+-*/%", op) }

func isComparison(op string) bool { return isEquality(op) || isOrdering(op) }

// converted wraps e in one of the conversions.
func converted(op string, e *expr, how *reading) *expr {
	c := apply(op, e.span, e)
	c.untyped = how
	switch op {
	case opAsBoolean:
		c.typ = value.TypeBoolean()
	case opAsTime:
		c.typ = value.TypeTimestamptz()
	}
	return c
}

// unconverted returns the operand of a conversion, and any other expression as it is.
func unconverted(e *expr) *expr {
	if untypedConversion(e.op) != nil {
		return e.args[0]
	}
	return e
}

// as converts e if it has no type.
func (b *binder) as(op string, e *expr) *expr {
	if b.keepsKinds || !e.isUntyped() || e.op == op || op == opAsNumber && isArithmetic(e.op) {
		return e
	}
	return converted(op, e, b.sessionReading())
}

// asEpoch prepares e for an operation that would read any number as epoch milliseconds. A number in the statement stays
// milliseconds, but one in a record may have any unit, even in a declared column.
func (b *binder) asEpoch(e *expr) *expr {
	if e.typ.IsNumber() && e.op != opConst && !b.keepsKinds {
		return converted(opAsEpoch, e, b.sessionReading())
	}
	return b.as(opAsEpoch, e)
}

// eventTime converts the time of a window, of a temporal join or of a record that is written.
func (b *binder) eventTime(e *expr) *expr {
	if e.typ.Kind.Class() == value.Timestamp || e.op == opConst {
		return e
	}
	return converted(opAsTime, b.asUntyped(e), b.sessionReading())
}

// convertArguments converts the arguments of a call in place, to the classes that its signatures need.
func (b *binder) convertArguments(op string, f function.Function, args []*expr) {
	known := each(args, (*expr).asArgument)
	isNumber := func(e *expr) bool { return e.typ.IsNumber() }
	for i, e := range args {
		if !e.isUntyped() && (!e.typ.IsNumber() || e.op == opConst) {
			continue
		}
		switch need := f.Needs(known, i); {
		case need == value.Timestamp:
			args[i] = b.asEpoch(e)
		case need == value.Boolean:
			args[i] = b.as(opAsBoolean, e)
		case need == value.Bigint, op == "negate",
			(op == "greatest" || op == "least") && slices.ContainsFunc(args, isNumber),
			op == function.Quantified && i == 0 && args[1].typ.Element().IsNumber():
			args[i] = b.as(opAsNumber, e)
		}
	}
}

// withTimeLiterals reads the constants of a comparison as times if they are valid times, and another operand has no
// type. As text, "2026-11-01T10:00:05Z" would be greater than '2026-11-01 12:00'.
func (b *binder) withTimeLiterals(args []*expr) []*expr {
	if b.keepsKinds || !slices.ContainsFunc(args, (*expr).isUntyped) {
		return args
	}
	return each(args, func(e *expr) *expr {
		if e.val.Kind != value.Text || !e.isLiteral() && e.param == 0 {
			return e
		}
		t, err := readLiteralIn(e.val, value.TypeTimestamptz(), b.zone)
		if err != nil {
			return e
		}
		instant := typed(constant(t, e.span), value.TypeTimestamptz())
		instant.param = e.param
		return instant
	})
}

// convertTimes converts the untyped times of an interval join, also in its conditions. In b.at BETWEEN a.at AND a.at +
// INTERVAL '1 minute', only the upper bound shows that the fields are times, and the lower bound would compare text.
func (j *join) convertTimes(byInterval bool) {
	op := opAsNumber
	if byInterval {
		op = opAsTime
	}
	for side, term := range j.times {
		if !term.isUntyped() || term.op == op {
			continue
		}
		how := &reading{zone: time.UTC}
		j.conds = each(j.conds, func(cond *expr) *expr {
			if !isOrdering(cond.op) || cond.find(term.equal) == nil {
				return cond
			}
			if marked := cond.find(func(e *expr) bool { return e.untyped != nil }); marked != nil {
				how = marked.untyped
			}
			return cond.replace(func(e *expr) *expr {
				if e.equal(term) {
					return converted(op, e, how)
				}
				return nil
			})
		})
		j.times[side] = converted(op, term, how)
	}
}

// withoutReading returns a comparison for which values of different classes are an error. It is for a comparison with
// the min or max of a subquery: the highest of "9" and "10" is "9", so it must not be read as a number afterwards.
func withoutReading(comparison *expr) *expr {
	strict := *comparison
	strict.untyped = nil
	return &strict
}
