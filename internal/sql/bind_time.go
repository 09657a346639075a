package sql

import (
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds PostgreSQL's shorthands for times, by rewriting them: date(at) is a cast, age(at) is
// age(current_date, at), and the literal 'yesterday' is a date in the session's time zone. Such a literal is evaluated
// once, during planning. A materialized view would keep that day for ever, so there it is rejected in favor of now().

// timeShorthand binds a call that is another way to write an expression. It returns nil for other expressions.
func (b *binder) timeShorthand(s scope, e *syntax.Expr) *expr {
	if e.Kind != syntax.Call || !isPlainCall(e) {
		return nil
	}
	switch name := e.Name.Folded(); {
	case len(e.Args) == 0 && name == "statement_timestamp" && !b.persistent:
		// b.now is the start of the transaction, which may be earlier than the start of this statement.
		return typed(constant(value.Time(b.system.options.Now.UnixMilli()), e.Span), value.TypeTimestamptz())
	case len(e.Args) == 0 && (name == "transaction_timestamp" || name == "statement_timestamp"):
		// In a view, these functions follow the wall clock, like now().
		return b.currentTime(e.Span)
	case len(e.Args) != 1:
	case name == "date":
		return b.cast(s, &syntax.Expr{Span: e.Span, Kind: syntax.Cast, Args: e.Args, Type: &syntax.Type{Name: e.Name}})
	case name == "age":
		then := b.coerce(b.expr(s, e.Args[0]), value.TypeTimestamptz())
		return b.apply(name, e.Span, b.castAt(b.currentTime(e.Span), value.TypeDate(), e.Span), then)
	}
	return nil
}

// timeWord converts a literal such as 'now', 'epoch' or 'today 10:30' to a type. It returns nil for any other literal.
func (b *binder) timeWord(e *expr, to value.Type) *expr {
	if to.Kind.Class() != value.Timestamp && to.Kind != value.TimeOfDay {
		return nil
	}
	word, clock, _ := strings.Cut(strings.ToLower(strings.TrimSpace(e.val.S)), " ")
	days, isDay := map[string]int64{"yesterday": -1, "today": 0, "tomorrow": 1}[word]
	switch {
	case word == "epoch" && clock == "":
		return b.coerce(literal(value.String("1970-01-01 00:00Z"), e.span), to)
	case !isDay && (word != "now" || clock != ""):
		return nil
	case b.persistent: // PostgreSQL would keep the time of the CREATE for good, which is rarely meant
		return b.failAs(sqlstate.FeatureNotSupported, e.span,
			"in a persistent query, %q is not supported; use now() or current_date", e.val.S)
	case !isDay:
		return b.castTo(b.startTime(e.span), to.Unsized())
	}
	today := value.ToZone(value.Time(b.now), b.zone.Location()).Days()
	// Going through text applies the zone's offset on that day, which may differ from today's.
	text := string(value.AppendText(nil, value.DateFromDays(today+days))) + " " + clock
	return b.coerce(literal(value.String(text), e.span), to)
}
