package sql

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds set-returning functions. An expression has only one value, so SELECT id, generate_series(1, 3) FROM t
// first computes the array {1,2,3}, and an unnest node then repeats the row for each element. The whole array is in
// memory, which is why maxSeries limits its length.

const (
	// opSet stands for each element of its argument, until expandSets replaces it.
	opSet       = "set"
	expandArray = "_pg_expandarray"
	maxSeries   = 1_000_000
)

func (e *expr) isSet() bool { return e.op == opSet }

// setElements returns the results of a set-returning function as an array, or nil for another call.
func (b *binder) setElements(s scope, e *syntax.Expr) *expr {
	name := e.Name.Folded()
	switch n := len(e.Args); {
	case name == "unnest" && n == 1:
		return b.flattened(asJSON(b.expr(s, e.Args[0])))
	case name == "generate_series" && (n == 2 || n == 3):
		return b.series(b.exprs(s, e.Args), e.Span)
	case name == "generate_subscripts" && n == 2:
		lower, upper := b.arrayBounds(b.exprs(s, e.Args), e.Span)
		return b.series([]*expr{lower, upper}, e.Span)
	case name == expandArray && n == 1:
		return b.stable(name, value.ArrayOf(value.TypeJSONB()), e.Span, numberElements, b.expr(s, e.Args[0]))
	case name == "pg_partition_ancestors" && n == 1: // no table is a partition
		return typed(constant(value.ArrayFrom(nil), e.Span), value.ArrayOf(namedType("regclass")))
	}
	return nil
}

// numberElements returns an object for each element of an array: x is the element, and n its position.
func numberElements(a []value.Value) (value.Value, error) {
	var objects []value.Value
	if a[0].Kind == value.Array {
		for it := a[0].Items(); it.Next(); {
			object, _ := value.ParseTyped(fmt.Sprintf(`{"x":%s,"n":%d}`,
				value.AppendTyped(nil, it.Value()), len(objects)+1))
			objects = append(objects, object)
		}
	}
	return value.ArrayFrom(objects), nil
}

// series binds generate_series as an array. The arguments are a start, an end and optionally a step.
func (b *binder) series(args []*expr, at syntax.Span) *expr {
	element := commonType(args[:2])
	// Two literals have the common type text, and only the step shows whether they are times.
	literalTimes := element.Kind == value.Text && len(args) == 3 && !args[2].typ.IsNumber()
	// PostgreSQL has no series of dates, and converts them to timestamptz.
	if element.Kind == value.Date || literalTimes {
		element = value.TypeTimestamptz()
	} else if element.Kind == value.Text || element.Kind == value.Null {
		element = value.TypeBigint()
	}

	if len(args) == 2 {
		args = append(args, integer(1, at))
	}
	step := value.TypeInterval()
	if element.IsNumber() {
		// The step can widen the type, as in generate_series(1, 2, 0.5).
		element = cmp.Or(commonType([]*expr{typed(null(at), element), args[2]}), element)
		step = element
	}
	for i, to := range []value.Type{element, element, step} {
		args[i] = b.argument(args[i], to.Name)
		if to.IsZoned() {
			args[i] = b.asInstant(args[i])
		}
	}

	// A step of one day follows the session's calendar, in which a day may have 23 or 25 hours.
	zone := time.UTC
	if element.IsZoned() {
		zone = b.zone.Location()
	}
	generate := func(a []value.Value) (value.Value, error) { return generateSeries(a, zone) }
	return b.stable("generate_series", value.ArrayOf(element), at, generate, args...)
}

func generateSeries(a []value.Value, zone *time.Location) (value.Value, error) {
	if slices.ContainsFunc(a, value.Value.IsNull) {
		return value.Value{}, nil
	}
	current := a[0]
	next, err := value.ArithmeticInZone('+', current, a[2], zone)
	if err != nil {
		return value.Value{}, err
	}
	// The first step shows the direction for numbers and intervals alike.
	direction, _ := value.Compare(next, current)
	if direction == 0 {
		return value.Value{}, sqlstate.Errorf(sqlstate.InvalidParameterValue, "the step of generate_series cannot be 0")
	}
	var all []value.Value
	for err == nil { // a value that overflows is beyond the end
		if order, _ := value.Compare(current, a[1]); order == direction {
			break
		}
		if len(all) == maxSeries {
			return value.Value{}, sqlstate.Errorf(sqlstate.ProgramLimitExceeded,
				"series too long: the limit is %d values", maxSeries)
		}
		all = append(all, current)
		current, err = value.ArithmeticInZone('+', current, a[2], zone)
	}
	return value.ArrayFrom(all), nil
}

// functionRows returns the values of a function in FROM as an array, and their type.
func (b *binder) functionRows(s scope, t *syntax.Table) (*expr, value.Type) {
	if t.Name.Folded() == "unnest" {
		array := b.flattened(asJSON(b.scalar(s, t.Args[0], "unnest")))
		return array, array.typ.Element()
	}
	var call *expr
	if written, f := t.Args[0], b.functions[t.Name.Folded()]; len(f) > 0 && f[0].Set && b.hasArity(written, f) {
		call = b.setReturningCall(f[0].Name, written.Span, b.exprs(s, written.Args))
	} else {
		call = b.expr(s, written)
	}
	if call.isSet() {
		return b.checkScalar(call.args[0], "FROM"), call.typ
	}
	// An ordinary function in FROM has one row.
	return b.apply("array", t.Span, b.checkScalar(call, "FROM")), call.typ
}

// withoutSets rejects set-returning functions.
func (b *binder) withoutSets(e *expr, clause string) *expr {
	if found := e.find((*expr).isSet); found != nil {
		return b.failAs(sqlstate.FeatureNotSupported, found.span,
			"a function that returns several rows is not allowed in %s; move it to FROM", clause)
	}
	return e
}

// expandSets repeats the rows of n for the set-returning functions in a select list. As in PostgreSQL, several
// functions advance together, and a function that ends early yields NULL.
func (b *binder) expandSets(n node, exprs []*expr) (node, []*expr) {
	var arrays []*expr
	var lastType value.Type
	// This pass only collects the arrays. The expressions are rewritten below, once their number is known.
	replaceAll(exprs, func(e *expr) *expr {
		if !e.isSet() {
			return nil
		}
		lastType = e.typ
		if !slices.ContainsFunc(arrays, e.args[0].equal) {
			arrays = append(arrays, b.withoutSets(e.args[0], "another one"))
		}
		return e
	})
	if len(arrays) == 0 || b.err != nil {
		return n, exprs
	}

	at := arrays[0].span
	u := &unnest{base: b.base(at), input: n, array: arrays[0]}
	u.element = u.newColumn()
	u.element.typ = lastType
	element := func(*expr) *expr { return ref(u.element, at) }
	// Several arrays are expanded by position, up to the longest. A subscript beyond the end of a shorter array is
	// NULL.
	if len(arrays) > 1 {
		lengths := each(arrays, func(array *expr) *expr { return b.apply("cardinality", at, array) })
		u.array = b.series([]*expr{integer(1, at), b.apply("greatest", at, lengths...)}, at)
		u.element.typ = value.TypeInteger()
		element = func(array *expr) *expr { return apply(subscriptOperator, at, array, ref(u.element, at)) }
	}
	return u, replaceAll(exprs, func(e *expr) *expr {
		if e.isSet() {
			return typed(element(e.args[0]), e.typ)
		}
		return nil
	})
}
