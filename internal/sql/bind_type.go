package sql

import (
	"errors"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds casts and literals. As in PostgreSQL, a quoted literal has no type until it is used: in day =
// '2026-11-01', coerce reads it as a date during planning.
//
// A value does not carry its full type at run time. For example, a timestamp and a timestamptz look alike, but only the
// text of the latter has an offset. So where a cast depends on the source type, castAt chooses the operations for it
// here.
//
// A type with the Kind value.Null is json, jsonb or, for a field of a plain topic, unknown. A vector is int2vector or
// oidvector from PostgreSQL's catalogs.

func parseType(written syntax.Type) (value.Type, error) {
	text := written.Text
	if len(written.Modifiers) > 0 {
		text += "(" + strings.Join(each(written.Modifiers, strconv.Itoa), ",") + ")"
	}
	if len(written.Labels) > 0 {
		text = value.EnumType(written.Labels).String()
	}
	if written.Array {
		text += "[]"
	}
	return value.ParseType(text)
}

// declaredType resolves a type that a statement names.
func (b *binder) declaredType(written syntax.Type) value.Type {
	t, err := parseType(written)
	if err != nil {
		b.failAs(sqlstate.Of(err), written.Span, "%v", err)
	}
	return t
}

// cast binds a cast or a typed literal.
func (b *binder) cast(s scope, e *syntax.Expr) *expr {
	// The parser takes any word before a string for a type. If it is none, an operator is probably missing.
	if _, err := parseType(*e.Type); e.Kind == syntax.Literal && sqlstate.Of(err) == sqlstate.UndefinedObject {
		return b.fail(e.Args[0].Span, "syntax error at %q, after %q: expected an operator", e.Args[0].Text, e.Name.Text)
	}
	to := b.declaredType(*e.Type)
	// An empty array has no type of its own, so ARRAY[]::text[] is handled before its operand is bound.
	if isCallOf(e.Args[0], "array") && len(e.Args[0].Args) == 0 && !to.IsVector() {
		return b.castAt(constant(value.ArrayFrom(nil), e.Span), to, e.Span)
	}
	arg := b.expr(s, e.Args[0])
	b.noteParamType(arg, to)
	switch {
	case b.err != nil:
		return arg
	case to.IsVector() && !arg.typ.IsVector() && !arg.isLiteral(), to.IsVector() && arg.val.Kind == value.Text:
		return b.failUnsupported(e.Span, "a cast to a vector is not supported; use an array")
	case to.Kind == value.Null && arg.param != 0 && arg.typ.Known() && arg.typ.Kind == value.Null:
		// The parameter has been parsed already, so its text is a JSON string.
		parsed := constant(arg.val, e.Span)
		parsed.typ = to
		return parsed
	case to.Kind == value.Null:
		return b.castToDocument(arg, to, e.Span)
	case to.Element().IsJSON() && (arg.typ.Kind == value.Text || arg.typ.Element().Kind == value.Text):
		return b.parsedElements(b.castTo(arg, value.ArrayOf(value.TypeText())), to, e.Span)
	case e.Kind == syntax.Literal:
		// An invalid typed literal, such as DATE 'x', is rejected during planning.
		arg = b.coerce(arg, to)
	case arg.isLiteral() && b.timeWord(arg, to) != nil:
		// The literal is a word such as 'today', which the run-time cast does not know.
		arg = b.timeWord(arg, to)
	case arg.typ.Kind != value.Null && !canCast(arg.typ.Kind, to.Kind):
		return b.failAs(sqlstate.CannotCoerce, e.Span, "cannot cast %s to %s", arg.typ, to)
	case to.Kind == value.Bigint && to != value.TypeBigint() && !arg.only(isDeclared):
		// A cast of an untyped field to int keeps 64 bits. The field has no declared range, and queries such as
		// ts_ms::int rely on that.
		to = value.TypeWidenedInteger()
	}
	return b.castAt(arg, to, e.Span)
}

// canCast reports whether any value of a kind can be cast to another.
func canCast(from, to value.Kind) bool {
	if from == to || from == value.Text || to == value.Text {
		return true
	}
	_, ok := value.Cast(value.Value{Kind: from}, to)
	return ok
}

// isDeclared reports whether a column has a type, which may be JSON.
func isDeclared(c *column) bool { return c.typ.Kind != value.Null || c.typ.IsJSON() }

// castTo returns a cast that the planner adds, as opposed to a cast in the query's text. Every value is valid JSON as
// it is, so a cast to json parses no text.
func (b *binder) castTo(e *expr, to value.Type) *expr {
	cast := b.castAt(e, to, e.span)
	if e.typ.Kind == value.Null && !e.typ.IsJSON() {
		return asImplicit(cast, e)
	}
	return cast
}

// asImplicit marks the operations of a cast, down to its operand, as added by the planner. A value that fails such a
// cast is no error in a plan of an earlier release; see expr.isImplicitCast.
func asImplicit(cast, operand *expr) *expr {
	if cast == operand || len(cast.args) == 0 {
		return cast
	}
	marked := cast.with(each(cast.args, func(arg *expr) *expr { return asImplicit(arg, operand) }))
	marked.implicit = true
	return marked
}

// castAt returns e cast to a type, with the span that error messages quote.
func (b *binder) castAt(e *expr, to value.Type, at syntax.Span) *expr {
	if !to.Known() {
		return e
	}
	if to.Kind == value.Timestamp || to.Kind == value.Date && e.isUntyped() {
		e = b.asEpoch(e)
	}
	isLocal := to.Kind == value.Timestamp && !to.IsZoned()
	switch from := e.typ; {
	case refersToObjects(to):
		// A cast such as 'orders'::regclass looks up the name in the catalog.
		return b.objectReference(e, to, at)
	case hasCatalogText(from) && (to.Kind == value.Text || to.Element().Kind == value.Text && !from.IsVector()):
		e = b.catalogText(e, at)
	case from.IsJSON() && !isJSONName(to):
		return b.castAt(b.fromDocument(e, to), to, at)
	case from.Element().IsJSON() && (to.Element().IsJSON() || to.Element().Kind == value.Text):
		return b.castDocuments(e, to, at)
	case from.Kind == value.Array && to.Kind == value.Text:
		e = b.arrayText(e, at)
	case b.castsInZone(from, to), from.Element().IsZoned() && to.Element().Kind == value.Text:
		return b.zonedCast(e, to, at)
	case from.IsChar() && !to.IsChar():
		e = b.unpadded(e)
	case from == value.TypeDouble() && to.Kind == value.Numeric:
		// A double that a view has written as JSON must not count as a number with exact digits.
		e = b.castAt(e, from, at)
	case from.IsZoned() && to.Kind == value.Text:
		e = b.applyTyped(opZonedText, to.Unsized(), at, e)
	case from.Kind == value.Text && isLocal && e.hasTypedInputs():
		// PostgreSQL ignores an offset in text that is cast to timestamp. Untyped fields are exempt, because there only
		// the offset identifies the instant.
		e = b.applyTyped(opLocalTime, to.Unsized(), at, e)
	}
	return b.applyTyped(opCast, to, at, e, constant(value.String(to.String()), at))
}

// hasTypedInputs reports whether all columns in e have a type other than JSON.
func (e *expr) hasTypedInputs() bool {
	return e.only(func(c *column) bool { return c.typ.Kind != value.Null })
}

// isLiteral reports whether e is a string literal or NULL, which takes the type that its place demands.
func (e *expr) isLiteral() bool { return e.literal }

// coerce gives a literal a type, without the type's modifiers. It returns other expressions as they are.
func (b *binder) coerce(e *expr, to value.Type) *expr {
	if !e.isLiteral() || !to.Known() {
		return e
	}
	b.noteParamType(e, to)
	if refersToObjects(to) {
		return b.objectReference(e, to, e.span)
	}
	if word := b.timeWord(e, to); word != nil {
		return word
	}
	v, err := readLiteralIn(e.val, to, b.zone)
	if err != nil {
		return b.failAs(sqlstate.Of(err), e.span, "invalid %s %q%s", to.Name, e.val.S, literalHint(to, err))
	}
	if document, ok := value.ParseDocument(e.val.S, to); ok && to.IsJSON() { // other text is a string
		v = document
	}
	typed := constant(v, e.span)
	typed.typ = to.Unsized()
	typed.param = e.param
	return b.parseJSONElements(typed, e)
}

// readLiteral is for a caller that only asks whether the literal is valid, which is the same in every zone.
func readLiteral(v value.Value, to value.Type) (value.Value, error) {
	return readLiteralIn(v, to, value.SessionZone{})
}

func readLiteralIn(v value.Value, to value.Type, zone value.SessionZone) (value.Value, error) {
	switch {
	case v.IsNull():
		return v, nil
	case to.Kind == value.Timestamp && !to.IsZoned():
		return value.ParseLocalTime(v.S)
	}
	return value.CastInZone(v, value.TypeText(), to.Unsized(), zone.Location())
}

func literalHint(t value.Type, err error) string {
	switch {
	case t.Kind == value.Timestamp:
		return ": expected a time such as '2026-11-01 12:00:00'"
	case t.Kind == value.Date:
		return ": expected a date such as '2026-11-01'"
	case t.Kind == value.TimeOfDay:
		return ": expected a time of day such as '12:00:00'"
	case errors.Is(err, value.ErrOverflow):
		return ": out of range"
	case t.Kind == value.Interval:
		return ": expected amounts with units, such as '1 month 2 days 01:30'"
	}
	return ""
}

// number binds a numeric literal, which is exact.
func (b *binder) number(e *syntax.Expr) *expr {
	if n, err := strconv.ParseInt(e.Text, 10, 64); err == nil {
		return constant(value.Int(n), e.Span)
	}
	v, err := value.ParseNumeric(e.Text)
	if err != nil {
		return b.failAs(sqlstate.NumericValueOutOfRange, e.Span, "number out of range: %.30s", e.Text)
	}
	return constant(v.WithPadding(false), e.Span)
}

// literal returns a string literal or NULL.
func literal(v value.Value, at syntax.Span) *expr {
	e := constant(v, at)
	e.literal = true
	return e
}

// atTimeZone binds timezone(zone, time), which is also written with AT TIME ZONE. It converts between the two types
// of timestamps, and takes a time of unknown type for an instant.
func (b *binder) atTimeZone(s scope, e *syntax.Expr) *expr {
	if len(e.Args) != 2 || e.Over != nil || e.Filter != nil || e.Distinct || len(e.OrderBy) > 0 {
		return b.failAs(sqlstate.UndefinedFunction, e.Name.Span, "timezone takes a zone and a timestamp")
	}
	zone := b.expr(s, e.Args[0])
	when := b.as(opAsEpoch, b.coerce(b.expr(s, e.Args[1]), value.TypeTimestamptz()))
	if zone.op == opConst && !zone.val.IsNull() {
		if _, err := zoneOf(zone.val); err != nil {
			return b.failAs(sqlstate.Of(err), zone.span, "%v", err)
		}
	}
	if when.typ.Kind == value.Date || when.typ.Kind == value.Null && !b.zone.IsUTC() {
		when = b.castTo(when, value.TypeTimestamptz())
	}
	switch t := when.typ; {
	case t.Kind == value.Timestamp && !t.IsZoned():
		return b.applyTyped(opFromZone, value.TypeTimestamptz(), e.Span, zone, when)
	case t.Kind != value.Null && t.Kind.Class() != value.Timestamp && when.hasTypedInputs():
		return b.failAs(sqlstate.UndefinedFunction, when.span, "AT TIME ZONE needs a timestamp, not %s", t)
	}
	return b.applyTyped(opToZone, value.TypeTimestamp(), e.Span, zone, when)
}
