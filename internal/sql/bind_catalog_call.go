package sql

import (
	"context"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/pgcatalog"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sys/retry"
)

// This file binds the functions and casts that depend on the catalog or the session, such as current_user and
// 'orders'::regclass. The functions of package function see only their arguments, but that cast must look up the OID of
// a table. So such a call becomes a native operation: an expression that carries a Go closure. A closure cannot be
// stored, so materialized views cannot use these calls.

// opNative is an operation that the closure expr.native computes. Closures cannot be compared, so expr.val has a name
// or a number by which expr.equal distinguishes such operations.
const opNative = "native"

// native computes an operation from the values of its arguments, which may be NULL. An error ends the query.
type native func(args []value.Value) (value.Value, error)

func (c compiler) native(e *expr) eval {
	args := c.all(e.args)
	values := make([]value.Value, len(args))
	return func(row value.Row) value.Value {
		for i, arg := range args {
			values[i] = arg(row)
		}
		v, err := e.native(values)
		if err != nil {
			c.problems.fail(err)
			return value.Value{}
		}
		return v
	}
}

// volatile returns a native operation that is evaluated for each row. Its unique number keeps the planner from merging
// it with an identical call, as in SELECT pg_sleep(1), pg_sleep(1).
func (b *binder) volatile(result value.Type, at syntax.Span, run native, args ...*expr) *expr {
	b.requireTransient(at, excerpt(b.source, at))
	b.system.natives++
	e := typed(apply(opNative, at, args...), result)
	e.native = run
	e.val = value.Int(int64(b.system.natives))
	return e
}

// stable returns a native operation whose result depends only on its name and arguments. If the arguments are
// constants, it returns the result as a constant.
func (b *binder) stable(name string, result value.Type, at syntax.Span, run native, args ...*expr) *expr {
	e := b.volatile(result, at, run, args...)
	e.val = value.String(name)
	if b.err != nil || slices.ContainsFunc(args, func(a *expr) bool { return a.op != opConst }) {
		return e
	}
	v, err := run(each(args, func(a *expr) value.Value { return a.val }))
	// An error with a SQLSTATE, such as an unknown table, gets its position in the statement.
	if code := sqlstate.Of(err); code != "" {
		return b.failAs(code, at, "%v", err)
	}
	b.err = err
	return typed(constant(v, at), result)
}

// systemExpr binds the expressions that PostgreSQL's clients use to inspect the catalog and the session. It returns nil
// for any other expression.
func (b *binder) systemExpr(s scope, e *syntax.Expr) *expr {
	if short := b.withoutSchema(s, e); short != nil {
		return b.expr(s, short)
	}
	switch {
	case e.Query != nil:
		return b.repeatedSubquery(s, e)
	case e.Kind == syntax.Column && b.isSessionKeyword(s, e.Name):
		return b.systemCall(s, &syntax.Expr{Span: e.Span, Kind: syntax.Call, Name: e.Name})
	case e.Kind == syntax.Member && isCallOf(e.Args[0], expandArray) && e.Name.Folded() == "n":
		// (_pg_expandarray(a)).n is an element's position. It is read from a JSON object, so it needs a cast to have a
		// type.
		return b.castTo(b.member(b.expr(s, e.Args[0]), e.Name, e.Span), value.TypeInteger())
	case e.Kind == syntax.Call && isPlainCall(e) && len(b.functions[strings.ToLower(e.Name.Text)]) == 0:
		return b.systemCall(s, e)
	}
	return nil
}

func isCallOf(e *syntax.Expr, name string) bool {
	return e.Kind == syntax.Call && e.Name.Folded() == name
}

func isPlainCall(e *syntax.Expr) bool {
	return e.Over == nil && e.Filter == nil && !e.Distinct && len(e.OrderBy) == 0
}

// isSessionKeyword reports whether a name such as user means the function. A column or field of that name comes first.
func (b *binder) isSessionKeyword(s scope, name syntax.Name) bool {
	if name.Quoted || !pgcatalog.IsSessionKeyword(name.Folded()) {
		return false
	}
	// A sampled topic may have a field named user that its sample lacks.
	mayBeField := func(r relation) bool { return r.unlisted != nil && name.Folded() == "user" }
	return !slices.ContainsFunc(b.scopes(s), func(s scope) bool {
		return s.mayHave(name) || slices.ContainsFunc(s, mayBeField)
	})
}

// systemCall binds a call of a function that package function does not have. It returns nil for an unknown name.
func (b *binder) systemCall(s scope, e *syntax.Expr) *expr {
	name := e.Name.Folded()
	if elements := b.setElements(s, e); elements != nil {
		return typed(apply(opSet, e.Span, elements), elements.typ.Element())
	}
	switch {
	case name == "pg_typeof" && len(e.Args) == 1:
		oid := pgcatalog.OID(b.withoutSets(b.expr(s, e.Args[0]), name).typ)
		return typed(integer(int64(oid), e.Span), namedType("regtype"))
	case name == "pg_sleep" && len(e.Args) == 1 && b.system.ctx != nil:
		seconds := b.argument(b.expr(s, e.Args[0]), "double precision")
		return b.volatile(value.TypeVoid(), e.Span, pgSleep(b.system.ctx), seconds)
	case (name == "array_lower" || name == "array_upper") && len(e.Args) == 2:
		lower, upper := b.arrayBounds(b.exprs(s, e.Args), e.Span)
		return map[string]*expr{"array_lower": lower, "array_upper": upper}[name]
	}

	// The remaining functions belong to the catalog. The first form that takes this number of arguments applies.
	forms := pgcatalog.Functions(name)
	if forms == nil {
		return nil
	}
	for _, f := range forms {
		params := strings.Fields(f.Params)
		if len(e.Args) > len(params) || len(e.Args) < len(params)-f.Optional {
			continue
		}
		args := b.exprs(s, e.Args)
		for i := range args {
			args[i] = b.argument(args[i], params[i])
		}
		catalog := b.system.catalog()
		run := func(args []value.Value) (value.Value, error) { return catalog.Call(f, args) }
		// stable would run a call with constant arguments during planning, even if the statement is only described.
		if f.HasEffect {
			return b.volatile(namedType(f.Returns), e.Span, run, args...)
		}
		return b.stable(name, namedType(f.Returns), e.Span, run, args...)
	}
	return b.failAs(sqlstate.UndefinedFunction, e.Name.Span, "%s takes (%s)",
		name, strings.Join(strings.Fields(forms[0].Params), ", "))
}

// namedType returns the type with a name that the caller knows to be valid.
func namedType(name string) value.Type {
	t, _ := value.ParseType(name)
	return t
}

// argument converts an expression to the type of a parameter.
func (b *binder) argument(e *expr, param string) *expr {
	if param == pgcatalog.AnyType {
		return b.coerce(e, value.TypeText())
	}
	to := namedType(param)
	e = b.coerce(e, to)
	switch {
	case e.typ.Kind == to.Kind:
		return e
	case e.typ.Kind != value.Null && !canCast(e.typ.Kind, to.Kind):
		return b.failAs(sqlstate.UndefinedFunction, e.span, "expected %s, not %s", to, e.typ)
	}
	return b.castTo(e, to)
}

func pgSleep(ctx context.Context) native {
	const longest = 365 * 24 * time.Hour
	return func(a []value.Value) (value.Value, error) {
		seconds := min(max(a[0].Float(), 0), longest.Seconds())
		if err := retry.Sleep(ctx, time.Duration(seconds*float64(time.Second))); err != nil {
			return value.Value{}, err
		}
		return value.String(""), nil
	}
}

// arrayBounds takes an array and a dimension, and returns its first and last subscripts. They are NULL if it is empty.
func (b *binder) arrayBounds(args []*expr, at syntax.Span) (lower, upper *expr) {
	length := b.measureArray("array_length", at, args)
	first := integer(1, at)
	upper = length
	// The subscripts of int2vector and oidvector start at 0.
	if args[0].typ.IsVector() {
		first = integer(0, at)
		upper = b.castTo(b.apply("-", at, length, integer(1, at)), value.TypeInteger())
	}
	return b.apply("case", at, b.isNotNull(length), first, literal(value.Value{}, at)), upper
}

// hasCatalogText reports whether the text of a type's values needs catalogText.
func hasCatalogText(t value.Type) bool {
	return refersToObjects(t) || t.IsVector()
}

// catalogText returns the name of the object that a regclass or the like refers to, the names for an array of them,
// or the text of a vector.
func (b *binder) catalogText(e *expr, at syntax.Span) *expr {
	if e.typ.IsVector() {
		return b.apply("array_to_string", at, e, constant(value.String(" "), at))
	}
	catalog := b.system.catalog()
	reference := e.typ
	result := value.TypeText()
	if e.typ.Kind == value.Array {
		reference = e.typ.Element()
		result = value.ArrayOf(result)
	}
	run := func(a []value.Value) (value.Value, error) { return objectNames(catalog, reference, a[0]) }
	return b.stable("name of "+reference.Name, result, at, run, e)
}

// objectNames replaces an OID with its name, also inside arrays.
func objectNames(catalog *pgcatalog.Catalog, reference value.Type, v value.Value) (value.Value, error) {
	return mapElements(v, func(v value.Value) (value.Value, error) {
		name, err := catalog.NameOf(reference, v.N)
		return value.String(name), err
	})
}

// mapElements applies f to a value or, if that is an array, to the elements of all its dimensions. NULL stays.
func mapElements(v value.Value, f func(value.Value) (value.Value, error)) (value.Value, error) {
	if v.IsNull() {
		return v, nil
	}
	if v.Kind != value.Array {
		return f(v)
	}
	var results []value.Value
	for it := v.Items(); it.Next(); {
		result, err := mapElements(it.Value(), f)
		if err != nil {
			return value.Value{}, err
		}
		results = append(results, result)
	}
	return value.ArrayFrom(results), nil
}

// refersToObjects reports whether a type is a regclass or the like, or an array of them.
func refersToObjects(t value.Type) bool {
	return t.IsObjectReference() || t.Element().IsObjectReference()
}

// objectReference casts a name or an OID to regclass or a similar type. It casts an array element by element.
func (b *binder) objectReference(e *expr, to value.Type, at syntax.Span) *expr {
	catalog := b.system.catalog()
	reference := to
	if to.Kind == value.Array {
		reference = to.Element()
		if e.typ.Kind != value.Array {
			e = b.castTo(e, value.ArrayOf(value.TypeText()))
		}
	}
	resolve := func(a []value.Value) (value.Value, error) { return objectIDs(catalog, reference, a[0]) }
	return b.stable(to.Name, to, at, resolve, e)
}

// objectIDs replaces a name with its OID, also inside arrays.
func objectIDs(catalog *pgcatalog.Catalog, reference value.Type, v value.Value) (value.Value, error) {
	return mapElements(v, func(v value.Value) (value.Value, error) {
		if v.Kind != value.Text {
			return value.CastTo(v, value.TypeOID())
		}
		oid, err := catalog.Resolve(reference, v.S)
		return value.Int(oid), err
	})
}
