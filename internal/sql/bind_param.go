package sql

import (
	"cmp"
	"context"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sys/panics"
)

// This file binds the parameters of prepared statements, as in WHERE id = $1. A parameter becomes a constant when its
// statement is bound, so its value never passes through the parser.
//
// A client asks for the types of the parameters before it sends values. Describe therefore binds each parameter as an
// untyped NULL, and records the type to which the binder converts it: here, the type of id.

const undefinedParameter sqlstate.Code = "42P02"

// parameters has the parameters of the statement that is being bound. $1 has the index 0.
type parameters struct {
	values []value.Value
	types  []value.Type // may be shorter than values
	// describing means that there are no values, and that types has an entry for each parameter.
	describing bool
	bound      []*expr // the constant for each use
}

// Description has the types of a statement's parameters and result.
type Description struct {
	Params []value.Type
	// Columns is nil if the statement returns no rows.
	Columns []Column
	Reads   []Reference // see Query.References
}

// Describe returns the types of a statement's parameters, and the columns of its query. A parameter has the type in
// Options.ParamTypes, or else the type that its first typed use requires, or else text.
func Describe(ctx context.Context, s syntax.Statement, o Options) (_ Description, err error) {
	defer panics.Recover(&err)
	types := make([]value.Type, max(s.Params, len(o.ParamTypes)))
	copy(types, o.ParamTypes)
	o.Warn = func(string) {} // the statement warns when it runs
	q, b := newQuery(ctx, s, o)
	b.params = parameters{types: types, describing: true}
	// Keep an unused binder for the second pass. It shares the slice types, which the first pass fills.
	blank := *b
	outputs := q.bind(b, s)
	for i, t := range types {
		types[i] = cmp.Or(t, value.TypeText())
	}
	if b.err == nil && s.Params > 0 { // the columns depend on the types that are now known
		b = &blank
		outputs = q.bind(b, s)
	}
	if b.err != nil {
		return Description{}, b.err
	}
	return Description{Params: types, Columns: q.resultColumns(outputs), Reads: q.references}, nil
}

// param binds a parameter.
func (b *binder) param(e *syntax.Expr) *expr {
	i := e.Index - 1
	var v value.Value
	switch {
	case b.persistent:
		return b.failAs(sqlstate.FeatureNotSupported, e.Span, "a view or a persistent query cannot have parameters")
	case i < len(b.params.values):
		v = b.params.values[i]
	case !b.params.describing:
		return b.failAs(undefinedParameter, e.Span, "there is no value for the parameter $%d", e.Index)
	}

	var typ value.Type
	if i < len(b.params.types) {
		typ = b.params.types[i]
	}
	bound := b.paramValue(v, typ, e)
	bound.param = e.Index
	// Query.Reopen overwrites these constants to run the same plan with other values.
	b.params.bound = append(b.params.bound, bound)
	return bound
}

// convertParam converts a value to a known type. Text is parsed like a literal, except for a JSON type, where it is a
// JSON string.
func convertParam(v value.Value, typ value.Type, zone value.SessionZone) (value.Value, error) {
	if v.IsNull() || v.Kind == value.Text {
		return readLiteralIn(v, typ, zone)
	}
	return value.CastTo(v, typ.Unsized())
}

// paramValue returns a new constant for a parameter. Text or NULL without a type is a literal, which takes its type
// from its context.
func (b *binder) paramValue(v value.Value, typ value.Type, e *syntax.Expr) *expr {
	switch {
	case !typ.Known() && (v.IsNull() || v.Kind == value.Text):
		return literal(v, e.Span)
	case !typ.Known():
		return constant(v, e.Span)
	}
	converted, err := convertParam(v, typ, b.zone)
	if err != nil {
		return b.failAs(sqlstate.Of(err), e.Span, "parameter $%d is %s, and cannot have the %s%s",
			e.Index, typ, v.Describe(), literalHint(typ, err))
	}
	bound := constant(converted, e.Span)
	bound.typ = typ.Unsized()
	return bound
}

// noteParamType records t as the type of e, if e is a parameter that has no type yet. It has an effect only during
// Describe.
func (b *binder) noteParamType(e *expr, t value.Type) {
	if e.param == 0 || !b.params.describing {
		return
	}
	// Clients know only the types that PostgreSQL has built in, and send the name of an object for a regclass.
	if t.IsEnum() || t.IsObjectReference() {
		t = value.TypeText()
	}
	i := e.param - 1
	b.params.types[i] = cmp.Or(b.params.types[i], t.Unsized())
}
