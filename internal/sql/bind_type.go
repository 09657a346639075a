package sql

import (
	"strings"

	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sql/value"
)

// canonicalType returns the name of the cast to a type, or "".
func canonicalType(name string) string {
	switch strings.ToLower(name) {
	case "bigint", "int", "integer", "smallint", "int2", "int4", "int8":
		return "bigint"
	case "double", "float", "float4", "float8", "real", "numeric", "decimal":
		return "double"
	case "text", "varchar":
		return "text"
	case "boolean", "bool":
		return "boolean"
	case "timestamp", "timestamptz":
		return "timestamp"
	case "json", "jsonb":
		return "json"
	case "interval":
		return "interval"
	}
	return ""
}

func (b *binder) typeNamed(name syntax.Name) string {
	to := canonicalType(name.Text)
	if strings.EqualFold(name.Text, "date") {
		b.fail(name.Span, "the type %s is not supported; use a timestamp, and date_trunc('day', …) for its day",
			name.Text)
	} else if to == "" {
		b.fail(name.Span,
			"unknown type %q: expected bigint, double precision, text, boolean, timestamp, interval or json", name.Text)
	}
	return to
}

func (b *binder) cast(s scope, e *syntax.Expr) *expr {
	// The parser takes any word before a string for a type. If it is none, an operator is probably missing.
	if e.Kind == syntax.Literal && canonicalType(e.Name.Text) == "" && !strings.EqualFold(e.Name.Text, "date") {
		return b.fail(e.Args[0].Span, "syntax error at %q, after %q: expected an operator", e.Args[0].Text, e.Name.Text)
	}
	to := b.typeNamed(e.Name)
	if to == "" {
		return constant(value.Value{}, e.Span)
	}
	result := b.apply("::"+to, e.Span, b.expr(s, e.Args[0]))
	if e.Kind == syntax.Literal && result.op != opConst { // apply could not fold the cast, so it failed
		hint := map[string]string{
			"timestamp": ": expected a time such as '2026-11-01 12:00:00'",
			"interval":  ": expected amounts of milliseconds, seconds, minutes, hours, days or weeks; months and years are not supported",
		}[to]
		return b.fail(e.Args[0].Span, "invalid %s %q%s", to, e.Args[0].Text, hint)
	}
	return result
}
