package sql

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/collation"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
)

// SQL compares text by its bytes, but a database may not: citext and MySQL's usual collations ignore case, and inet
// sorts 9.0.0.1 before 10.0.0.1. Change events do not show that, so a capture notes such columns in the table's Origin.
//
// Operators know no collations, so this file replaces the operands with their collation keys: email = 'A@x' becomes
// key(email) = key('A@x'), which still joins by a hash. A group has the key, and shows the lowest of its texts. If
// package collation does not know the rule, the statement fails, unless it asks for bytes with COLLATE "C".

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

// isCitext reports whether the rule is that of a type which becomes text in most operations, unlike a collation.
func (r *ForeignRule) isCitext() bool { return collation.IsCitext(r.Rule) }

func (r *ForeignRule) isOfType() bool { return strings.HasPrefix(r.Rule, "the type ") }

// asText returns the rule of a type's values after a cast to text, which may be nil.
func (r *ForeignRule) asText() *ForeignRule {
	_, rule, hasCollation := strings.Cut(r.Rule, " with ")
	if !hasCollation {
		return nil
	}
	return &ForeignRule{Comparison{Column: r.Column, Rule: rule, OnlyOrder: true}, r.Table}
}

// rule returns the rule of the column from which an expression has its text, or nil. As in the databases, the result of
// a function has the collation of its arguments, but their type only if it is one of them.
func (e *expr) rule() *ForeignRule {
	switch kind := e.typ.Kind; {
	case e.bytewise, e.typ.IsEnum(): // the labels of an enum have one spelling, and their own order
		return nil
	case kind != value.Text && kind != value.Array && (kind != value.Bytea || e.col == nil):
		return nil
	case e.col != nil:
		return e.col.rule
	case e.op == opTextAfterKey:
		return e.chosenBy
	}
	keepTypes := []string{
		"case", "coalesce", "min", "any_value", "array", "array_agg", "lag", "lead", "first_value", opLastValue,
		opNthValue, opOnlyValue, opOver, opSubquery,
	}
	for _, arg := range e.args {
		r := arg.rule()
		if r != nil && r.isOfType() && !slices.Contains(keepTypes, e.op) {
			r = r.asText()
		}
		if r != nil {
			return r
		}
	}
	return nil
}

// asBytewise applies COLLATE "C". A literal keeps the mark too, because the clause decides the whole comparison.
func asBytewise(e *expr) *expr {
	if e.op != opConst && e.rule() == nil {
		return e
	}
	marked := *e
	marked.bytewise = true
	return &marked
}

// doubt passes on the warning of a stored view whose plan compares such text by its bytes.
func (t *statementText) doubt(text string) {
	t.warn(text)
	if !slices.Contains(t.doubts, text) {
		t.doubts = append(t.doubts, text)
	}
}

// ruleFor returns the rule by which operands are tested for their order, or else only for equality. It returns nil if
// their bytes give the same result, and fails if the rule is not known.
func (b *binder) ruleFor(isOrder bool, operands ...*expr) (r *ForeignRule) {
	var at syntax.Span
	for _, e := range operands {
		// A rule that affects equality wins, as the collation of a column does over the database's.
		if own := e.rule(); own != nil && (r == nil || r.OnlyOrder && !own.OnlyOrder) {
			r = own
			at = e.span
		}
	}
	// PostgreSQL compares a citext with a text as texts.
	isText := func(e *expr) bool {
		return e.op != opConst && e.typ.Kind == value.Text && (e.rule() == nil || !e.rule().isCitext())
	}
	if r != nil && r.isCitext() && slices.ContainsFunc(operands, isText) {
		r = r.asText()
	}
	isOther := func(e *expr) bool { return r != nil && (e.rule() == nil || e.rule().Rule != r.Rule) }
	switch {
	case r == nil, r.OnlyOrder && !isOrder:
		return nil
	case collation.New(r.Rule) != nil && !slices.ContainsFunc(operands, isBytea):
		return r
	case isOrder || !r.isOfType() || slices.ContainsFunc(operands, isOther):
		b.failCollated(at, r, "this comparison")
	}
	// Otherwise the database has written all operands, and writes equal values of a type alike.
	return nil
}

func isBytea(e *expr) bool { return e.typ.Kind == value.Bytea }

func (b *binder) failCollated(at syntax.Span, r *ForeignRule, what string) *expr {
	return b.failUnsupported(at, "%s", syntax.Printable(fmt.Sprintf(
		`%s is not supported for %s, which the column %s of %s has in its database; to use its bytes, write %s COLLATE "C"`,
		what, r.Rule, syntax.Quote(r.Column), r.Table, excerpt(b.source, at))))
}

// collated applies one of the operations that take a rule.
func (b *binder) collated(op string, r *ForeignRule, e *expr) *expr {
	result := value.TypeBytea()
	if op == opCollationFold {
		result = value.TypeText()
	}
	if e.typ.Kind == value.Array {
		result = value.ArrayOf(result)
	}
	converted := b.applyTyped(op, result, e.span, b.unpadded(e), constant(value.String(r.Rule), e.span))
	converted.bytewise = op == opCollationFold
	return converted
}

// collationKeys returns the operands of a comparison as keys, if they have a rule.
func (b *binder) collationKeys(isOrder bool, operands ...*expr) []*expr {
	r := b.ruleFor(isOrder, operands...)
	if r == nil {
		return operands
	}
	return each(operands, func(e *expr) *expr { return b.collated(opCollationKey, r, e) })
}

// byCollation is byPosition for values that have a rule.
func (b *binder) byCollation(r *ForeignRule, values []*expr, choose func([]*expr) *expr) *expr {
	if values[0].typ.Kind == value.Array {
		return b.failCollated(values[0].span, r, "choosing an array")
	}
	chosen := choose(each(values, func(e *expr) *expr { return b.collated(opKeyAndText, r, e) }))
	text := b.applyTyped(opTextAfterKey, value.TypeText(), chosen.span, chosen)
	text.chosenBy = r
	return text
}

// groupingByCollation is grouping for the keys that a statement has written.
func (b *binder) groupingByCollation(input node, at syntax.Span, keys []*expr) *aggregate {
	return b.grouping(input, at, each(keys, func(key *expr) *expr { return b.collationKeys(false, key)[0] }))
}

// textOfGroup returns the value of e in a group, if g has the collation key of e as a key. Otherwise it returns nil.
func (b *binder) textOfGroup(g *aggregate, e *expr) *expr {
	i := b.collatedKeyIndex(g, e)
	if i < 0 {
		return nil
	}
	key := ref(g.columns[i], e.span)
	lowest := b.grouped(g, "", b.aggregateOf("min", e, e.span))[0]
	if len(g.sets) <= 1 {
		return lowest
	}
	// The key is NULL in the grouping sets that lack it.
	return b.applyTyped("case", e.typ, e.span, b.isNotNull(key), lowest, null(e.span))
}

// textOfKey returns the column that textOfGroup has added for a key, or nil if there is none that identifies the key.
func (a *aggregate) textOfKey(key *expr) *column {
	if key.op != opCollationKey || len(a.sets) > 1 {
		return nil
	}
	for i, call := range a.calls {
		if call.op == "min" && call.args[0].equal(key.args[0]) && call.args[1].equal(boolean(true, call.span)) {
			return a.columns[len(a.keys)+i]
		}
	}
	return nil
}

// isOwnKeyOf reports whether e is the collation key of a column by the column's own rule.
func (e *expr) isOwnKeyOf(c *column) bool {
	return e.op == opCollationKey && e.args[0].col == c && c.rule != nil && !c.rule.OnlyOrder &&
		e.args[1].val.S == c.rule.Rule
}

// collatedKeyIndex returns the index of the collation key of e among the keys of g, or -1.
func (b *binder) collatedKeyIndex(g *aggregate, e *expr) int {
	return slices.IndexFunc(g.keys, func(key *expr) bool {
		return key.op == opCollationKey && key.args[0].equal(b.unpadded(e))
	})
}

// distinctColumns groups the rows of a set operation, and points its outputs to the columns of the groups.
func (b *binder) distinctColumns(u *union, outputs []output, at syntax.Span) *aggregate {
	list := itemsOf(outputs, at)
	g := b.groupingByCollation(u, at, list.exprs())
	b.distinctRows(g, list)
	for i, e := range list.exprs() {
		outputs[i].col = g.columns[i]
		if text := b.textOfGroup(g, e); text != nil && b.err == nil {
			outputs[i].col = text.col
		}
	}
	return g
}

// collatedCall rewrites a call that compares or searches text with a rule. The comparisons themselves are left to
// equatable and orderable.
func (b *binder) collatedCall(op string, at syntax.Span, args []*expr) (string, []*expr) {
	if !slices.ContainsFunc(args, func(e *expr) bool { return e.rule() != nil }) {
		return op, args
	}
	if slices.ContainsFunc(args, func(e *expr) bool { return e.bytewise }) {
		return op, each(args, asBytewise)
	}
	switch op {
	case "nullif": // its result must not be a key
		return "case", []*expr{b.apply("=", at, args...), literal(value.Value{}, at), args[0]}
	case function.Quantified:
		args = b.relateArguments(op, at, slices.Clone(args))
		isOrder := args[2].val.S != "=" && args[2].val.S != "<>"
		return op, append(b.collationKeys(isOrder, args[0], args[1])[:2:2], args[2:]...)
	case "array_position", "array_positions", "@>", "<@", "&&":
		args = b.relateArguments(op, at, slices.Clone(args))
		return op, append(b.collationKeys(false, args[0], args[1])[:2:2], args[2:]...)
	}
	return b.collatedSearch(op, args)
}

// collatedSearch is collatedCall for patterns, and for the functions that find a part of a text.
func (b *binder) collatedSearch(op string, args []*expr) (string, []*expr) {
	folds := slices.Contains([]string{"like", "ilike", "strpos", "position", "starts_with"}, op)
	// MySQL's replace respects case, but that of citext does not.
	edits := slices.Contains([]string{"replace", "translate", "split_part"}, op)
	others := []string{"~", "!~", function.MatchElements, "array_remove", "array_replace"}
	if !folds && !edits && !slices.Contains(others, op) && !strings.HasPrefix(op, "regexp_") {
		return op, args
	}
	r := args[0].rule()
	if r == nil && len(args) > 1 {
		r = args[1].rule()
	}
	if r == nil || r.OnlyOrder || r.isOfType() != r.isCitext() || edits && !r.isCitext() {
		return op, args
	}
	switch c := collation.New(r.Rule); {
	case c != nil && !c.IgnoresCase:
	case c != nil && folds:
		return op, each(args, func(e *expr) *expr {
			return b.collated(opCollationFold, r, b.coerce(e, value.TypeText()))
		})
	case c != nil && (op == "~" || op == "!~"):
		return op + "*", args
	default:
		b.failCollated(args[0].span, r, op)
	}
	return op, args
}
