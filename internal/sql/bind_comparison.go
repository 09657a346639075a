package sql

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
)

// SQL compares text by its bytes, but a database may not: citext and MySQL's usual collations ignore case, and inet
// sorts 9.0.0.1 before 10.0.0.1. Change events do not show that, so a capture notes such columns in the table's Origin.
// This file warns when a statement compares, groups or sorts one of them. A statement that only returns the column has
// the database's result, and gets no warning.

// A Comparison is a column that its database compares in another way than SQL does.
type Comparison struct {
	Column string `json:"column"`
	Rule   string `json:"rule"` // such as "the type citext"
	// OnlyOrder means that the database and SQL agree on which values are equal.
	OnlyOrder bool `json:"only_order,omitempty"`
}

// A ForeignRule is the Comparison of the database column from which a column of a plan or view has its text.
type ForeignRule struct {
	Comparison
	Table string `json:"table"` // as Origin.String returns it
}

// rulesOf returns the rules of a result by the names of its columns, or nil if there are none.
func rulesOf(outputs []output) (rules map[string]*ForeignRule) {
	for _, o := range outputs {
		if o.col.rule == nil {
			continue
		}
		if rules == nil {
			rules = map[string]*ForeignRule{}
		}
		rules[o.name] = o.col.rule
	}
	return rules
}

// ruleOf returns the rule of a column of a table or materialized view, or nil.
func (t Table) ruleOf(column string) *ForeignRule {
	if t.Origin == nil {
		return t.Rules[column]
	}
	for _, c := range t.Origin.Comparisons {
		if len(named([]string{c.Column}, syntax.Name{Text: column}, func(n string) string { return n })) > 0 {
			return &ForeignRule{Comparison: c, Table: t.Origin.String()}
		}
	}
	return nil
}

// rule returns the rule of the column from which an expression has its text, or nil. As in the databases, the result of
// a function has the collation of its arguments. A query that converts the case has chosen how to compare, though.
func (e *expr) rule() *ForeignRule {
	if e.col != nil {
		return e.col.rule
	}
	if kind := e.typ.Kind; kind != value.Text && kind != value.Array {
		return nil
	}
	for _, arg := range e.args {
		r := arg.rule()
		if r != nil && (r.OnlyOrder || e.op != "lower" && e.op != "upper") {
			return r
		}
	}
	return nil
}

// doubt warns that the result may differ from the database's. A materialized view stores the warning, because the
// readers of its rows have not seen its CREATE statement.
func (t *statementText) doubt(text string) {
	t.warn(text)
	if !slices.Contains(t.doubts, text) {
		t.doubts = append(t.doubts, text)
	}
}

// noteEquality warns if the database would find other values equal than a test of the operands does.
func (b *binder) noteEquality(operands ...*expr) {
	for _, e := range operands {
		if r := e.rule(); r != nil && !r.OnlyOrder {
			b.doubt(r.warning("compares"))
		}
	}
}

// noteOrder warns if the database would put the operands in another order.
func (b *binder) noteOrder(operands ...*expr) {
	for _, e := range operands {
		if r := e.rule(); r != nil && r.OnlyOrder {
			b.doubt(r.warning("sorts"))
		}
	}
	b.noteEquality(operands...)
}

// noteCall is noteEquality for the functions and operators that search text or arrays.
func (b *binder) noteCall(op string, args []*expr) {
	searches := []string{
		"like", "~", "!~", "strpos", "position", "starts_with", "replace", "translate", "split_part",
		function.Quantified, "array_position", "array_positions", "array_remove", "array_replace", "@>", "<@", "&&",
	}
	if slices.Contains(searches, op) || strings.HasPrefix(op, "regexp_") {
		b.noteEquality(args...)
	}
}

func (r *ForeignRule) warning(verb string) string {
	return syntax.Printable(fmt.Sprintf("the result may differ from the database's, which %s the column %s of %s by "+
		"the rules of %s; SQL %[1]s its text byte by byte", verb, syntax.Quote(r.Column), r.Table, r.Rule))
}
