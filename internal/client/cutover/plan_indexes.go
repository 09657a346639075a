package cutover

import (
	"fmt"
	"slices"
	"strings"
)

// planIndexes offers or lists the indexes and constraints that the target lacks. Foreign keys come last, because each
// needs a unique index in its parent.
func (p *planner) planIndexes() {
	for _, ofForeignKeys := range []bool{false, true} {
		for _, t := range p.pairs {
			for _, index := range t.from.Indexes {
				if (index.Kind == ForeignKey) == ofForeignKeys {
					p.planIndex(t, index)
				}
			}
		}
	}
}

// sharesIndexSyntax reports whether the target can run the source's definitions. MySQL and MariaDB agree in them.
func (p *planner) sharesIndexSyntax() bool { return (p.Source.Product == Postgres) == p.toPostgres() }

func (p *planner) planIndex(t pair, index Index) {
	wanted := index
	if index.Kind == ForeignKey {
		// A parent that is not copied may exist in the target all the same.
		wanted.Parent = p.inTarget(index.Parent)
		if parent, isCopied := p.copyOf(index.Parent); isCopied {
			wanted.Parent = parent
		}
	}
	_, hasParent := p.copyOf(index.Parent)
	hasKey := slices.ContainsFunc(t.to.Indexes, func(i Index) bool { return i.Kind == PrimaryKey })
	isImpossible := index.Kind == ForeignKey && !hasParent || index.Kind == PrimaryKey && hasKey
	switch {
	case slices.ContainsFunc(t.to.Indexes, func(existing Index) bool { return p.covers(existing, wanted) }):
	case !p.sharesIndexSyntax() || isImpossible || index.Definition == "":
		text := fmt.Sprintf("%s %s of %s: %s", index.Kind, index.Name, t.from.Name, index.definition(p.Source.Product))
		p.notCopied("%s", strings.TrimSuffix(text, ": "))
	default:
		p.offer(fmt.Sprintf("add %s %s to %s", index.Kind, index.Name, t.to.Name), p.addIndex(t.to, wanted))
	}
}

// covers reports whether an index of the target does the work of an index of the source. The names need not match, as
// in a target that migrations have made. Nor need the definitions, which a dump and its restore can spell differently.
func (p *planner) covers(existing, wanted Index) bool {
	isUnique := func(i Index) bool { return i.Kind == Unique || i.Kind == PrimaryKey }
	sameColumns := wanted.Columns != nil && slices.EqualFunc(existing.Columns, wanted.Columns, strings.EqualFold)
	switch {
	case isUnique(wanted) && isUnique(existing) && sameColumns:
		return true
	case wanted.Kind == PlainIndex && isUnique(existing):
		return sameColumns && !p.sharesIndexSyntax()
	case existing.Kind != wanted.Kind || wanted.Kind == PrimaryKey: // all primary keys of MySQL have one name
		return false
	case existing.Name == wanted.Name:
		return true
	case wanted.Kind == ForeignKey:
		return sameColumns && p.Target.Product.sameName(existing.Parent, wanted.Parent)
	// Two indexes of one column can differ in their method or operator class.
	case p.sharesIndexSyntax():
		return existing.Definition == wanted.Definition && existing.Keyword == wanted.Keyword
	}
	return sameColumns
}

func (i Index) definition(product Product) string {
	if i.Kind != ForeignKey {
		return i.Definition
	}
	return i.Definition + " REFERENCES " + product.QuoteName(i.Parent) + i.AfterParent
}

func (p *planner) addIndex(t *Table, i Index) string {
	switch {
	case i.IsConstraint:
		return p.alter(t) + "ADD CONSTRAINT " + p.quote(i.Name) + " " + i.definition(p.Target.Product)
	case p.toPostgres():
		return "CREATE " + i.Keyword + " " + p.quote(i.Name) + " ON " + p.quoteName(t.Name) + " " + i.Definition
	case i.Kind == PrimaryKey:
		return p.alter(t) + "ADD PRIMARY KEY " + i.Definition
	}
	return p.alter(t) + "ADD " + i.Keyword + " " + p.quote(i.Name) + " " + i.Definition
}
