package sql

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file resolves the names of columns. A scope lists the tables of a FROM with their columns. A plain topic
// declares no columns, so any name may be one of its fields: SELECT total FROM orders always binds, and adds the field
// total to the scan. For the same reason, total is ambiguous in a join of two topics, and must be written as o.total.

// output is a column of a table or a query.
type output struct {
	name string
	col  *column
	star bool // col is a record, and stands for all its fields
}

// relation is an item in FROM.
type relation struct {
	name string // "" if it has none
	// qualified is the name of a captured table with its schema, unless the table has an alias.
	qualified string
	outputs   []output
	scan      *scan    // nil unless it has pseudo-columns
	hidden    []output // the columns of a system catalog that * leaves out
	scalar    bool     // it is a function with one column, to which the relation's name also refers
	// unlisted is the record of a topic whose outputs come from a sample. Other names are its fields.
	unlisted *column
	// marker is set if an outer join can leave the relation out. It returns a column that is NULL exactly then.
	marker func() *expr

	// A join with USING adds an unnamed relation, marked joined, with the columns that unqualified names can refer to.
	// The tables in that join are marked covered: their own columns are visible only as table.column.
	joined, covered bool
}

// scope is what the names in a clause can refer to.
type scope []relation

// named returns the items that a name refers to. Exact matches win. If there are none and the name is not quoted, case
// is ignored.
func named[T any](all []T, name syntax.Name, nameOf func(T) string) (found []T) {
	for _, exact := range []bool{true, false} {
		for _, item := range all {
			if n := nameOf(item); (exact && n == name.Text) || (!exact && strings.EqualFold(n, name.Text)) {
				found = append(found, item)
			}
		}
		if len(found) > 0 || name.Quoted {
			break
		}
	}
	return found
}

// table returns copies of the relations with a name, as the scope for a qualified column.
func (s scope) table(name syntax.Name) scope {
	found := named(s, name, func(r relation) string { return r.name })
	if len(found) == 0 && name.Quoted { // see withoutSchema
		found = named(s, name, func(r relation) string { return r.qualified })
	}
	for i := range found {
		found[i].covered = false
	}
	return found
}

// aliasOf returns the alias of the topic with a name, for an error message, or "". It applies only to a join of topics,
// because with a single topic the name may be a field.
func (s scope) aliasOf(name syntax.Name) string {
	scans := slices.DeleteFunc(slices.Clone(s), func(r relation) bool { return r.scan == nil })
	found := named(scans, name, func(r relation) string { return r.scan.topic })
	if len(scans) < 2 || len(found) == 0 || len(named(s.outputs(), name, func(o output) string { return o.name })) > 0 {
		return ""
	}
	return found[0].name
}

// qualified returns the choices for an ambiguous name, such as "a.id or b.id".
func (s scope) qualified(name syntax.Name) string {
	var all []string
	for _, r := range s {
		if r.name != "" {
			all = append(all, syntax.Quote(r.name)+"."+syntax.Quote(name.Text))
		}
	}
	return strings.Join(all, " or ")
}

// markOptional notes that an outer join can pad the relations with NULL. A relation keeps the marker of an earlier
// join, because this join pads that column too.
func (s scope) markOptional(marker func() *expr) {
	for i := range s {
		if s[i].marker == nil {
			s[i].marker = marker
		}
	}
}

func (s scope) outputs() (all []output) {
	for _, r := range s {
		if !r.covered {
			all = append(all, r.outputs...)
		}
	}
	return all
}

// PseudoColumns returns the names of the columns that every topic has.
func PseudoColumns() []string {
	return []string{"_key", "_partition", "_offset", "_timestamp", "_headers", "_value"}
}

// resolve finds a name among the named columns, then the pseudo-columns, then the fields of a topic.
func (b *binder) resolve(s scope, name syntax.Name, at syntax.Span) *expr {
	var found []*expr
	for _, o := range b.outputsNamed(s, name) {
		// A column that a subquery selects twice is not ambiguous.
		if len(found) == 0 || found[0].col != o.col {
			found = append(found, ref(o.col, at))
		}
	}
	// In SELECT e FROM jsonb_array_elements(j) e, the column is named value, but the alias refers to it too.
	if table := s.table(name); len(found) == 0 && len(table) == 1 && table[0].scalar {
		found = append(found, ref(table[0].outputs[0].col, at))
	}

	pseudo := named(PseudoColumns(), name, func(n string) string { return n })
	if len(found) == 0 {
		for _, r := range s {
			if len(pseudo) > 0 && r.scan != nil {
				found = append(found, ref(r.scan.pseudoColumn(pseudo[0]), at))
			}
			for _, o := range named(r.hidden, name, func(o output) string { return o.name }) {
				found = append(found, ref(o.col, at))
			}
			if len(pseudo) == 0 && r.unlisted != nil {
				found = append(found, b.member(ref(r.unlisted, at), name, at))
			}
			for _, o := range r.outputs {
				if len(pseudo) == 0 && o.star && !r.joined { // the relations in the join have the same fields
					found = append(found, b.member(ref(o.col, at), name, at))
				}
			}
		}
	}

	switch {
	case len(found) == 1:
		return found[0]
	case len(found) > 1 && len(s) > 1 && s[0].name != "":
		return b.failAs(sqlstate.AmbiguousColumn, name.Span, "ambiguous column %q: qualify it with its table, as in %s",
			name.Text, s.qualified(name))
	case len(found) > 1:
		return b.failAs(sqlstate.AmbiguousColumn, name.Span,
			"ambiguous column %q: give each candidate its own alias", name.Text)
	case len(s) == 0:
		return b.failAs(sqlstate.UndefinedColumn, name.Span,
			"unknown column %q: there is no table here; text is written in single quotes",
			name.Text)
	case len(pseudo) > 0:
		return b.failAs(sqlstate.UndefinedColumn, name.Span,
			"unknown column %q: a subquery has a pseudo-column only if it selects it by name",
			name.Text)
	}
	names := each(s.outputs(), func(o output) string { return syntax.Quote(o.name) })
	return b.failAs(sqlstate.UndefinedColumn, name.Span, "unknown column %q: the columns are %s",
		name.Text, strings.Join(slices.Compact(names), ", "))
}

// member returns a member of an object. A member of a topic's field becomes a column of the scan, which extracts it
// while decoding.
func (b *binder) member(object *expr, name syntax.Name, at syntax.Span) *expr {
	if c := object.col; c != nil && c.isField() {
		b.limitColumns(c.scan.span, len(c.scan.columns)-c.scan.sampled)
		field := c.scan.field(append(slices.Clone(c.path), name))
		return b.withSchemas(ref(field, at), object.schemas.member(name))
	}
	// Above a UNION or DISTINCT, * has lost Kafka Connect's envelope, so payload must be requested from the scans
	// below.
	if c := object.col; c != nil && c.envelope != nil && isEnvelopeMember(name) && b.err == nil {
		return c.envelope(name, at)
	}
	op := "."
	if name.Quoted {
		op = `."`
	}
	member := apply(op, at, asJSON(wrapperFor(object, name.Text)), constant(value.String(name.Text), name.Span))
	return b.withSchemas(unwrapped(member), object.schemas.member(name))
}

// asJSON parses _key and _value, which are text, so that a query can look into them.
func asJSON(e *expr) *expr {
	// _key::json has parsed the key's text. Use the hidden column instead, which keeps the types of an Avro key's
	// members.
	if e.op == "::json" && e.args[0].col != nil && e.args[0].col.pseudo == "_key" {
		return asJSON(e.args[0])
	}
	if e.col != nil && e.col.pseudo == "_key" {
		return apply("::json", e.span, ref(e.col.scan.pseudoColumn(typedKeyColumn), e.span))
	}
	if e.col != nil && e.col.pseudo == "_value" {
		return apply("::json", e.span, e)
	}
	return e
}
