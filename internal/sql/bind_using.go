package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds JOIN … USING and NATURAL JOIN. a JOIN b USING (id) joins on a.id = b.id, and its result has only one
// column id, the merged column. That is a.id for a left join, b.id for a right join, and coalesce(a.id, b.id) for a
// full join, so that it has a value in the unmatched rows too.

// usingNames returns the columns of USING, or the columns that both sides of a NATURAL JOIN have.
func (b *binder) usingNames(t *syntax.Table, sides [2]scope) (names []syntax.Name) {
	if !t.Natural {
		return t.Using
	}
	if slices.ContainsFunc(slices.Concat(sides[left].outputs(), sides[right].outputs()), output.isStar) {
		b.failUnsupported(t.Span,
			"NATURAL JOIN is not supported for a topic without declared columns; name them with USING")
		return nil
	}
	for _, o := range sides[left].outputs() {
		name := syntax.Name{Text: o.name, Span: t.Span}
		if len(named(sides[right].outputs(), name, output.nameOf)) > 0 {
			names = append(names, name)
		}
	}
	return names
}

// isNarrower reports whether t is a smaller integer type than other, which must be a common type that includes t.
func isNarrower(t, other value.Type) bool {
	return t.Kind == value.Bigint && other.Kind == value.Bigint && t.Name != other.Name
}

func (o output) isStar() bool   { return o.star }
func (o output) nameOf() string { return o.name }

// using adds the equalities of USING to a join. It returns the join's columns in PostgreSQL's order: the merged
// columns, and then the remaining columns of each side. A column that must be computed is added to merged.
func (b *binder) using(j *join, names []syntax.Name, sides [2]scope, merged *project) (outputs []output) {
	for i, name := range names {
		if len(named(names[:i], name, func(n syntax.Name) string { return n.Text })) > 0 {
			b.failAs(sqlstate.DuplicateColumn, name.Span, "duplicate column %q in USING", name.Text)
		}
		operands := []*expr{b.resolve(sides[left], name, name.Span), b.resolve(sides[right], name, name.Span)}
		if b.err != nil {
			return nil
		}
		j.conds = append(j.conds, b.apply("=", name.Span, slices.Clone(operands)...))

		operands, common := b.unify("USING", name.Span, operands)
		// The merged column comes from the side whose rows the join keeps. For an inner join either side will do, so a
		// side that already has the common type is preferred.
		e := operands[left]
		if j.preserved[right] && j.preserved[left] {
			e = b.applyTyped("coalesce", common, name.Span, operands...)
		} else if j.preserved[right] || (j.isInner() && isNarrower(e.typ, common)) {
			e = operands[right]
		}
		if isNarrower(e.typ, common) {
			e = b.applyTyped("coalesce", common, name.Span, e) // it changes only the type
		}

		o := output{name: name.Text, col: e.col}
		// USING (ID) can match a column id. The result has the column's own name.
		if declared := named(sides[left].outputs(), name, output.nameOf); len(declared) > 0 {
			o.name = declared[0].name
		}
		if o.col == nil {
			o.col = merged.compute(e)
		}
		outputs = append(outputs, o)
	}

	for _, o := range slices.Concat(sides[left].outputs(), sides[right].outputs()) {
		isMerged := func(name syntax.Name) bool { return len(named([]output{o}, name, output.nameOf)) > 0 }
		switch {
		case o.star:
			// The fields of a topic are known only at run time, so the merged names are removed from each record then.
			rest := ref(o.col, j.span)
			for _, name := range names {
				rest = withoutField(rest, name)
			}
			outputs = append(outputs, output{col: merged.compute(rest), star: true})
		case !slices.ContainsFunc(names, isMerged):
			outputs = append(outputs, o)
		}
	}
	return outputs
}
