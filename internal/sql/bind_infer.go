package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file infers the types of operators. If day is a date, then day > '2026-11-01' converts the literal to a date,
// and day > 5 is rejected before any record is read. A field of a plain topic has no type, and may be a number in one
// record and text in the next. So an operand of unknown type or of JSON, both of which have the Kind value.Null, is
// never rejected here: its values are checked row by row.

// infer returns the arguments of an operator, with literals converted and implicit casts added, and the type of its
// result.
func (b *binder) infer(op string, at syntax.Span, args []*expr) ([]*expr, value.Type) {
	switch op {
	case "and", "or", "not", "is true", "is false":
		return each(args, b.predicate), value.TypeBoolean()
	case "is null":
		return args, value.TypeBoolean()
	case "=", "<>", "in":
		return b.equatable(b.compared(at, args, true)), value.TypeBoolean()
	case "<", "<=", ">", ">=":
		return b.orderable(b.compared(at, args, true)), value.TypeBoolean()
	case "is distinct":
		return b.equatable(b.compared(at, args, false)), value.TypeBoolean()
	case "nullif":
		args = b.equatable(b.compared(at, args, false))
		return args, args[0].typ
	case "+", "-", "*", "/", "%":
		return b.inferArithmetic(op[0], at, b.asUntyped(args[0]), b.asUntyped(args[1]))
	case "coalesce":
		return b.unify("coalesce", at, args)
	case "case":
		return b.inferCase(at, args)
	}
	return b.inferCall(op, at, args)
}

// predicate checks an expression that must be a boolean.
func (b *binder) predicate(e *expr) *expr {
	e = b.coerce(b.as(opAsBoolean, b.asUntyped(e)), value.TypeBoolean())
	if e.typ.Kind != value.Null && e.typ.Kind != value.Boolean {
		return b.failAs(sqlstate.DatatypeMismatch, e.span, "expected a boolean, not %s", e.typ)
	}
	return e
}

// compared prepares the operands of a comparison or of IN, where the first operand is compared with each of the others.
// If mustMatch is false, types that cannot be compared, such as text and a number, are allowed, and are unequal.
func (b *binder) compared(at syntax.Span, args []*expr, mustMatch bool) []*expr {
	args = slices.Clone(b.withTimeLiterals(b.comparedAsJSON(args, mustMatch)))
	// A literal takes the type of the other side. A literal in first place takes the type of the first operand that is
	// no literal.
	if i := slices.IndexFunc(args, func(e *expr) bool { return !e.isLiteral() }); i > 0 {
		args[0] = b.coerce(args[0], args[i].typ)
	}
	first := args[0]
	for i := 1; i < len(args); i++ {
		if !first.isLiteral() {
			args[i] = b.coerce(args[i], first.typ)
		}
		x := first.typ.Kind
		y := args[i].typ.Kind
		switch {
		case x == value.Null, y == value.Null:
		case x.Class() != y.Class() && mustMatch:
			b.failAs(sqlstate.UndefinedFunction, at, "cannot compare %s with %s; cast one of them",
				first.typ, args[i].typ)
		// A join matches encoded keys, and does not compare. The cast makes both sides doubles, so that their keys
		// agree with the comparison.
		case x == value.Double && y == value.Numeric:
			args[i] = b.castTo(args[i], value.TypeDouble())
		case x == value.Numeric && y == value.Double && len(args) == 2:
			args[0] = b.castTo(first, value.TypeDouble())
		}
	}
	return args
}

// unify gives expressions their common type, as the results of CASE have it. If they have none, the type is unknown
// and each value keeps its kind. The first two parameters name the construct.
func (b *binder) unify(_ string, _ syntax.Span, exprs []*expr) ([]*expr, value.Type) {
	common := commonType(exprs)
	// If JSON is mixed with other types, as in coalesce(j->'n', 0), JSON's null counts as NULL.
	if !common.IsJSON() {
		exprs = each(exprs, b.asUntyped)
	}
	return each(exprs, func(e *expr) *expr { return b.widen(e, common) }), common
}

// commonType returns the type that holds the values of all expressions, or the unknown type.
func commonType(exprs []*expr) value.Type {
	typed := slices.DeleteFunc(slices.Clone(exprs), (*expr).isLiteral)
	if len(typed) == 0 {
		return value.TypeText()
	}
	common := typed[0].typ
	for _, e := range typed[1:] {
		common, _ = value.CommonType(common, e.typ)
	}

	// The literals must be valid values of that type.
	for _, e := range exprs {
		if !e.isLiteral() || e.val.IsNull() {
			continue
		}
		// A literal may exceed the length or precision of the other values.
		common = common.Unsized()
		// Text beside other kinds, as in coalesce(amount, 'none'), stays text.
		if _, err := readLiteral(e.val, common); err != nil && !(common.IsNumber() && isNotFinite(e.val)) {
			return value.Type{}
		}
		// Beside jsonb, a literal such as 'none' is no valid document. Sampled makes the result behave like an untyped
		// field.
		if !mayBeDocument(e) {
			common = common.Sampled()
		}
		if common.IsEnum() && !slices.Contains(common.Labels(), e.val.S) {
			common = value.TypeText()
		}
	}
	return common
}

// widen converts e to a type that holds all its values.
func (b *binder) widen(e *expr, to value.Type) *expr {
	e = b.coerce(e, to)
	if to.Known() && !to.IsChar() {
		e = b.unpadded(e)
	}
	if isInstant(to) {
		e = b.asInstant(e)
	}
	// Integers of all widths have the same form at run time, but real and double precision differ in their rounding.
	if e.typ.Kind == to.Kind && (to.Kind != value.Double || e.typ == to) {
		return e
	}
	return b.castTo(e, to.Unsized())
}

// inferCase takes pairs of a condition and a result, followed by the result of ELSE.
func (b *binder) inferCase(at syntax.Span, args []*expr) ([]*expr, value.Type) {
	isResult := func(i int) bool { return i%2 == 1 || i == len(args)-1 }
	var results []*expr
	for i, e := range args {
		if isResult(i) {
			results = append(results, e)
		}
	}
	results, common := b.unify("CASE", at, results)
	typed := make([]*expr, len(args))
	for i, e := range args {
		if isResult(i) {
			typed[i] = results[i/2]
		} else {
			typed[i] = b.predicate(e)
		}
	}
	return typed, common
}

func (b *binder) inferArithmetic(op byte, at syntax.Span, x, y *expr) ([]*expr, value.Type) {
	if !y.isLiteral() {
		x = b.coerce(x, operandType(op, x, y.typ))
	}
	if !x.isLiteral() {
		y = b.coerce(y, operandType(op, y, x.typ))
	}
	args := []*expr{x, y}
	if x.typ.Kind == value.Null || y.typ.Kind == value.Null {
		return args, value.Type{}
	}

	// The kind of a result depends only on the kinds of the operands, so one computation shows it.
	result, err := value.Arithmetic(op, sampleOf(x.typ), sampleOf(y.typ))
	switch {
	case err != nil:
		b.failAs(sqlstate.UndefinedFunction, at, "there is no operator %s %c %s; cast an operand", x.typ, op, y.typ)
	case result.Kind == value.Bigint && op == '/' && b.guessesTypes: // untyped fields keep the fraction
		return args, value.TypeDouble()
	case x.typ.Kind == value.Date && y.typ.Kind == value.Date:
		// The difference of two dates is a number of days.
		return args, value.TypeInteger()
	case result.Kind == value.Bigint && (x.typ == value.TypeBigint() || y.typ == value.TypeBigint()):
		return args, value.TypeBigint()
	case result.Kind == value.Bigint && isNarrow(x.typ) && isNarrow(y.typ):
		return args, commonType(args)
	case result.Kind == value.Bigint:
		// This type has 64 bits, but its sum is an integer and no numeric, as for PostgreSQL's integer.
		return args, value.TypeWidenedInteger()
	case result.Kind != value.Timestamp:
	case x.typ.Kind == value.Timestamp:
		return args, x.typ.Unsized()
	case y.typ.Kind == value.Timestamp:
		return args, y.typ.Unsized()
	default:
		return args, value.TypeTimestamp()
	}
	return args, value.TypeOf(result)
}

func isNarrow(t value.Type) bool { return t == value.TypeInteger() || t == value.TypeSmallint() }

// operandType returns the type for a literal in arithmetic. That is usually the other operand's type, but in at + '1
// day' the literal is an interval.
func operandType(op byte, e *expr, other value.Type) value.Type {
	isTime := other.Kind.Class() == value.Timestamp || other.Kind == value.TimeOfDay
	switch {
	case !e.isLiteral():
	case other.Kind == value.Interval && (op == '*' || op == '/'):
		return value.TypeDouble()
	case isTime && op == '+':
		return value.TypeInterval()
	case isTime:
		// at - '2026-11-01' subtracts a time, and at - '1 day' an interval.
		if _, err := readLiteral(e.val, other); err != nil {
			return value.TypeInterval()
		}
	}
	return other
}

// sampleOf returns an arbitrary value of a type. A number is 1, so that it can be a divisor.
func sampleOf(t value.Type) value.Value {
	switch {
	case t == value.TypeReal():
		return value.Real(1)
	case t.Kind == value.Double:
		return value.Float(1)
	case t.IsNumber():
		return value.Value{Kind: t.Kind, N: 1}
	}
	return value.Value{Kind: t.Kind}
}

// pseudoType returns the type of a pseudo-column. It is unknown for _key and _value, which depend on the record's
// format.
func pseudoType(name string) value.Type {
	switch name {
	case "_partition":
		return value.TypeInteger()
	case "_offset":
		return value.TypeBigint()
	case "_timestamp":
		return value.TypeTimestamptz()
	case "_headers":
		return value.TypeJSONB()
	}
	return value.Type{}
}

// windowType returns the type of the bounds of windows over a time.
func windowType(time *expr) value.Type {
	if time.typ.Kind == value.Timestamp {
		return time.typ.Unsized()
	}
	return value.TypeTimestamptz()
}

// unifyColumns gives each column of a set operation the common type of its parts. The expressions are by part, and
// then by column.
func (b *binder) unifyColumns(columns []*column, parts [][]*expr) {
	if b.err != nil {
		return
	}
	for i, c := range columns {
		exprs := each(parts, func(part []*expr) *expr {
			// A part that selects a literal, such as '2026-11-01', takes its type from the other parts.
			if written := part[i].col.literal; written != nil {
				return written
			}
			return part[i]
		})
		exprs, c.typ = b.unify("UNION", exprs[0].span, exprs)
		for j, e := range exprs {
			parts[j][i] = e
		}
	}
}
