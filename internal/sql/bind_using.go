package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// usingNames returns the columns of USING, or those that the sides of a NATURAL JOIN have in common.
func (b *binder) usingNames(t *syntax.Table, sides [2]scope) (names []syntax.Name) {
	if !t.Natural {
		return t.Using
	}
	if slices.ContainsFunc(slices.Concat(sides[left].outputs(), sides[right].outputs()), output.isStar) {
		b.fail(t.Span, "NATURAL JOIN is not supported for a topic without declared columns; name them with USING")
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

// isNarrower reports whether t is a smaller integer than the other type, to which its values need no conversion.
func isNarrower(t, other value.Type) bool {
	return t.Kind == value.Bigint && other.Kind == value.Bigint && t.Name != other.Name
}

func (o output) isStar() bool   { return o.star }
func (o output) nameOf() string { return o.name }

// using adds the equalities of USING to a join. It returns the join's columns in PostgreSQL's order: the merged
// ones, and then the others of each side. merged computes those that neither side has.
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
		// The merged column comes from the side whose rows the join keeps. For an inner join either will do, and
		// the one that has the common type needs no conversion.
		e := operands[left]
		if j.outer[right] && j.outer[left] {
			e = b.applyTyped("coalesce", common, name.Span, operands...)
		} else if j.outer[right] || (j.isInner() && isNarrower(e.typ, common)) {
			e = operands[right]
		}
		if isNarrower(e.typ, common) {
			e = b.applyTyped("coalesce", common, name.Span, e) // it changes only the type
		}

		o := output{name: name.Text, col: e.col}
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
