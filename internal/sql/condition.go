package sql

import (
	"errors"
	"time"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
)

// maxConditionBytes limits the text that the functions of a Condition build for one row.
const maxConditionBytes = 64_000_000

// Condition is a SQL boolean expression that is evaluated outside a query, such as total > 100 in a filter on consumed
// records. It uses the binder and the compiler of queries, and computes like them, so total / 2 keeps its fraction. But
// its comparisons convert no values: package filter supplies the values of each record by its own rules, under which
// the key 007 is not 7. A Condition is not safe for concurrent use.
type Condition struct {
	eval     eval
	problems *problems
}

// CompileCondition compiles e, which was parsed from source. Its columns are the inputs, which have no types. A fault
// in the expression is a *syntax.Error.
func CompileCondition(source string, e *syntax.Expr, inputs []string, now time.Time) (*Condition, error) {
	b := &binder{
		statementText: &statementText{source: source},
		functions:     function.NewIndex(),
		now:           now.UnixMilli(),
		querySpan:     e.Span,
		keepsKinds:    true,
	}
	// This binder has no source of topics, so a subquery must be rejected before it is bound.
	if query := firstSubquery(e); query != nil {
		return nil, syntax.Unsupportedf(source, query.Span, "a subquery is not supported in a filter")
	}

	// The inputs form one unnamed table.
	owner := b.base(e.Span)
	var row relation
	var layout []*column
	for _, name := range inputs {
		input := owner.newColumn()
		layout = append(layout, input)
		row.outputs = append(row.outputs, output{name: name, col: input})
	}
	bound := b.predicate(b.scalar(scope{row}, e, "a filter"))
	if b.err != nil {
		return nil, b.err
	}

	p := &problems{source: source, byKey: map[problemKey]*problem{}, ofCondition: true}
	p.callLimits = callLimits{maxBuilt: maxConditionBytes, maxSteps: maxCallSteps}
	c := compiler{functions: b.functions, layout: layout, problems: p}
	return &Condition{eval: c.boolean(bound), problems: p}, nil
}

func firstSubquery(e *syntax.Expr) *syntax.Expr {
	if e.Query != nil {
		return e
	}
	for _, arg := range e.Args {
		if found := firstSubquery(arg); found != nil {
			return found
		}
	}
	return nil
}

// Holds reports whether the condition is true for the values of its inputs. If it is not true and a value was unusable,
// as when text is compared with a number, the error describes that. So the caller can distinguish a record that does
// not match from a record that could not be tested.
func (c *Condition) Holds(inputs value.Row) (bool, error) {
	p := c.problems
	p.reset()

	holds := c.eval(inputs).IsTrue()
	switch {
	case p.err != nil:
		return false, p.err
	case !holds && len(p.all) > 0:
		// The reported problems matter only without a match: a > 1 OR b = 2 holds for b = 2 even if a is text.
		return false, errors.New(syntax.Printable(p.all[0].first))
	}
	return holds, nil
}
