package sql

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file defines bound expressions, and the helpers with which the planner's passes search and rewrite them. price >
// 100 is an expr with the op ">" and two args, a column reference and a constant. The reference is a pointer to a
// column, and not a position in a row. So a condition can move from one node to another unchanged; positions are fixed
// only in the last pass.

// column identifies a value that one node produces for each row. Columns are compared by pointer.
type column struct {
	owner int    // the ID of that node
	label string // its name in a late row, unless it is the column of a scan

	// These are for planning, and not part of stored plans.
	typ     value.Type
	schemas versions
	rule    *ForeignRule // see bind_comparison.go
	literal *expr        // the literal that the column selects, whose type a UNION may still decide
	// envelope is set for a * above a UNION or DISTINCT, to read Kafka Connect's envelope; see bind_envelope.go.
	envelope envelopeReader
	// extended marks a captured MongoDB document, or a part of one; see bind_extended.go.
	extended bool
	// ofLookup marks a key by which a subquery is grouped only to be joined; see check_subquery.go.
	ofLookup bool
	// exactKey is set for a value of a domain. Rows that agree in that column have identical values in this one.
	exactKey *column

	// The following are set for the columns of a scan.
	scan     *scan
	pseudo   string        // the name of a pseudo-column
	path     []syntax.Name // otherwise the path of a field; empty for the whole record
	optional bool          // there is no warning if no record has the field
	spelled  value.Type    // json or json[] if the field is read with its spelling; see spelling.go
	members  []string      // nil, or all that the query reads of an array's elements; see scan_elements.go
}

func (c *column) isField() bool { return c.scan != nil && c.pseudo == "" }

// expr is an expression whose names are resolved. It is immutable, except in Query.Reopen, and may be shared.
type expr struct {
	op   string // opConst, opColumn, an operator, or the name of a function
	args []*expr
	val  value.Value // of a constant
	col  *column
	span syntax.Span
	size int // the number of nodes; a shared node counts once for each use

	// These four are for planning, and not part of stored plans.
	typ     value.Type
	schemas versions
	literal bool // see isLiteral
	param   int  // the number of the parameter that has become this constant, or 0

	native native      // of opNative
	local  *localQuery // of opLocal

	// bytewise marks COLLATE "C", and chosenBy is the rule of opTextAfterKey. They are for planning too.
	bytewise bool
	chosenBy *ForeignRule

	// implicit marks a conversion that the planner has added for a value without a type. If it fails, the query
	// normally warns, whereas a cast in the query's text raises an error.
	implicit bool
	// untyped is set if an operand has no type; see bind_untyped.go.
	untyped *reading
	// ofDocument is the result of takesDocument in a stored plan, which has no types.
	ofDocument bool

	// aggregate is set if op is an aggregate function. The args of such a call are described at filterArgument.
	aggregate function.Function
	distinct  bool
	// directions has an entry for each key of ORDER BY. These keys are the last args; in a ranking, the keys of
	// PARTITION BY precede them.
	directions []direction
}

type direction struct{ descending, nullsFirst bool }

const (
	opConst  = "constant"
	opColumn = "column"

	// maxExprSize limits expr.size. Expressions share their parts, so a short query can describe a tree of
	// exponential size.
	maxExprSize = 1 << 20
)

func constant(v value.Value, at syntax.Span) *expr {
	return &expr{op: opConst, val: v, typ: value.TypeOf(v), span: at, size: 1}
}

func ref(c *column, at syntax.Span) *expr {
	e := &expr{op: opColumn, col: c, span: at, size: 1}
	if c != nil {
		e.typ = c.typ
		e.schemas = c.schemas
	}
	return e
}

// apply builds an operation as it is given. Unlike binder.apply, it infers no type and folds no constants.
func apply(op string, at syntax.Span, args ...*expr) *expr {
	return (&expr{op: op, span: at}).with(args)
}

// with returns a copy of e with other arguments.
func (e *expr) with(args []*expr) *expr {
	c := *e
	c.args = args
	c.size = 1
	for _, a := range args {
		c.size = min(c.size+a.size, maxExprSize+1) // saturates above the limit
	}
	return &c
}

func (e *expr) isAggregate() bool { return e.aggregate != nil }

// operation returns an operation without arguments, which may be an aggregate.
func operation(functions function.Index, op string, at syntax.Span) *expr {
	e := apply(op, at)
	if functions[op].IsAggregate() {
		e.aggregate = functions[op]
	}
	return e
}

// isWindowCall reports whether e is a window function: a ranking, or the placeholder of a function over a frame.
func (e *expr) isWindowCall() bool {
	return e.op == "row_number" || e.op == "rank" || e.op == "dense_rank" || e.op == opOver
}

// find returns the first part of e for which f is true, or nil.
func (e *expr) find(f func(*expr) bool) *expr {
	if f(e) {
		return e
	}
	for _, a := range e.args {
		if found := a.find(f); found != nil {
			return found
		}
	}
	return nil
}

// only reports whether f is true for all columns in e.
func (e *expr) only(f func(*column) bool) bool {
	return e.find(func(e *expr) bool { return e.col != nil && !f(e.col) }) == nil
}

// replace returns a copy of e in which f has replaced parts, from the top down. f returns nil to keep a part and go on
// with its arguments.
func (e *expr) replace(f func(*expr) *expr) *expr {
	if other := f(e); other != nil {
		return other
	}
	if len(e.args) == 0 {
		return e
	}
	return e.with(replaceAll(e.args, f))
}

func replaceAll(all []*expr, f func(*expr) *expr) []*expr {
	out := make([]*expr, len(all))
	for i, e := range all {
		out[i] = e.replace(f)
	}
	return out
}

// substitute replaces each of the columns with the expression at the same index.
func (e *expr) substitute(columns []*column, with []*expr) *expr {
	return e.replace(func(e *expr) *expr {
		if i := slices.Index(columns, e.col); i >= 0 {
			return with[i]
		}
		return nil
	})
}

// equal reports whether two expressions always have the same value.
func (e *expr) equal(other *expr) bool {
	// A projection compares each of its expressions with all others, and most differ in their first argument.
	if len(e.args) > 0 && len(other.args) > 0 && e.args[0].col != other.args[0].col {
		return false
	}
	return e.matches(other, func(a, b *column) bool { return a == b })
}

// similar is like equal, but ignores the case of unquoted field names, so that SELECT Name … GROUP BY name is valid.
func (e *expr) similar(other *expr) bool {
	return e.matches(other, func(a, b *column) bool { return a == b || a.contains(b) && len(a.path) == len(b.path) })
}

func (e *expr) matches(o *expr, same func(a, b *column) bool) bool {
	return e.op == o.op && e.size == o.size && e.val == o.val && e.distinct == o.distinct &&
		e.bytewise == o.bytewise &&
		// $1 and $2 stay distinct even with equal values: both are NULL during Describe, and Reopen changes them
		// separately.
		(e.op != opConst || e.typ == o.typ && e.param == o.param) &&
		(e.col == nil || same(e.col, o.col)) &&
		slices.Equal(e.directions, o.directions) &&
		slices.EqualFunc(e.args, o.args, func(a, b *expr) bool { return a.matches(b, same) })
}

// contains reports whether other is the field c, or lies inside it.
func (c *column) contains(other *column) bool {
	return c.isField() && other.isField() && c.scan == other.scan && len(c.path) <= len(other.path) &&
		slices.EqualFunc(c.path, other.path[:len(c.path)], func(a, b syntax.Name) bool {
			return a.Text == b.Text || !(a.Quoted && b.Quoted) && strings.EqualFold(a.Text, b.Text)
		})
}

// conjuncts splits a condition at its ANDs.
func conjuncts(e *expr) (all []*expr) {
	switch {
	case e.op == opConst && e.val.IsTrue():
		return nil
	case e.op != "and":
		return []*expr{e}
	}
	for _, a := range e.args {
		all = append(all, conjuncts(a)...)
	}
	return all
}

// split separates the conditions for which f is true from the others.
func split(conds []*expr, f func(*expr) bool) (yes, no []*expr) {
	for _, c := range conds {
		if f(c) {
			yes = append(yes, c)
		} else {
			no = append(no, c)
		}
	}
	return yes, no
}

// comparedWith matches a comparison of the column c with a constant, and returns it with the column on the left: 5 < c
// gives ">" and 5.
func (e *expr) comparedWith(c *column) (op string, v value.Value, ok bool) {
	mirrored, ok := map[string]string{"=": "=", "<": ">", "<=": ">=", ">": "<", ">=": "<="}[e.op]
	switch {
	case !ok || c == nil:
	case e.args[0].col == c && e.args[1].op == opConst:
		return e.op, e.args[1].val, true
	case e.args[1].col == c && e.args[0].op == opConst:
		return mirrored, e.args[0].val, true
	}
	return "", v, false
}

// withColumns returns a copy of columns, extended by the further columns that the expressions use.
func withColumns(columns []*column, exprs ...*expr) []*column {
	columns = slices.Clone(columns)
	var known map[*column]bool // nil for a few expressions
	if len(exprs) > fewItems {
		known = make(map[*column]bool, len(columns)+len(exprs))
		for _, c := range columns {
			known[c] = true
		}
	}
	for _, e := range exprs {
		// only serves as a walk over the columns here.
		e.only(func(c *column) bool {
			if known == nil && slices.Contains(columns, c) || known[c] {
				return true
			}
			columns = append(columns, c)
			if known != nil {
				known[c] = true
			}
			return true
		})
	}
	return columns
}
