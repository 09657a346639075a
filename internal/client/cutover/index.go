package cutover

import (
	"regexp"
	"slices"
	"strings"
)

// This file decides whether two indexes or constraints are equal, and has their SQL.

// index returns the first index that a function matches, or nil.
func (t *Table) index(matches func(*Index) bool) *Index {
	for i := range t.Indexes {
		if matches(&t.Indexes[i]) {
			return &t.Indexes[i]
		}
	}
	return nil
}

// namesake returns the table's index with the name of another index, or nil. A foreign key or a check can have the name
// of an index without a conflict.
func (t *Table) namesake(other *Index) *Index {
	return t.index(func(i *Index) bool { return i.Name == other.Name && i.isKey() == other.isKey() })
}

// isKey reports whether the database keeps an index of this name.
func (i Index) isKey() bool {
	return i.Kind != ForeignKey && (i.Kind != Check || strings.HasPrefix(i.Definition, "EXCLUDE "))
}

func (i Index) isUnique() bool { return i.Kind == Unique || i.Kind == PrimaryKey }

// isNamedInSchema reports whether the target refuses the name of an index to the other tables of the schema.
func (p *planner) isNamedInSchema(i *Index) bool {
	if p.toPostgres() {
		return i.isKey()
	}
	return i.Kind == ForeignKey || i.Kind == Check && p.Target.Product == MySQL
}

// sharesIndexSyntax reports whether the target can run the source's definitions. MySQL and MariaDB agree in them.
func (p *planner) sharesIndexSyntax() bool { return (p.Source.Product == Postgres) == p.toPostgres() }

// translate returns an index of the source as the target should have it. A parent that is not copied may exist in the
// target all the same.
func (p *planner) translate(i Index) Index {
	if parent, isCopied := p.copyOf(i.Parent); isCopied {
		i.Parent = parent
	} else if i.Kind == ForeignKey {
		i.Parent = p.inTarget(i.Parent)
	}
	return i
}

func sameColumns(a, b Index) bool {
	return a.Columns != nil && slices.EqualFunc(a.Columns, b.Columns, strings.EqualFold)
}

var (
	uniqueOptions = regexp.MustCompile(`NULLS NOT DISTINCT|DEFERRABLE|INITIALLY DEFERRED`)
	// actions omits RESTRICT and NO ACTION, either of which a database may show for the default.
	actions = regexp.MustCompile(`ON (DELETE|UPDATE) (CASCADE|SET NULL|SET DEFAULT)`)
)

// covers reports whether an index of the target does the work of a translated index of the source. The names need not
// match, as in a target that migrations have made.
func (p *planner) covers(existing, wanted Index) bool {
	sameMatches := func(pattern *regexp.Regexp, a, b string) bool {
		return slices.Equal(slices.Sorted(slices.Values(pattern.FindAllString(a, -1))),
			slices.Sorted(slices.Values(pattern.FindAllString(b, -1))))
	}
	switch {
	case wanted.isUnique() && existing.isUnique() && sameColumns(existing, wanted):
		return !p.isSameProduct() || existing.Kind == PrimaryKey ||
			sameMatches(uniqueOptions, existing.Definition, wanted.Definition)
	case wanted.Kind == PlainIndex && existing.isUnique():
		return sameColumns(existing, wanted) && !p.sharesIndexSyntax()
	case existing.Kind != wanted.Kind || wanted.Kind == PrimaryKey:
		return false
	case wanted.Kind == ForeignKey:
		return sameColumns(existing, wanted) && p.Target.Product.sameName(existing.Parent, wanted.Parent) &&
			sameMatches(actions, existing.AfterParent, wanted.AfterParent) &&
			(!p.isSameProduct() || !p.toPostgres() || p.sameSQL(existing.AfterParent, wanted.AfterParent))
	case wanted.Kind == Check && !p.isSameProduct():
		return (existing.Name == wanted.Name || sameColumns(existing, wanted)) &&
			slices.Equal(p.Target.Product.constants(existing.Definition), p.Source.Product.constants(wanted.Definition))
	// Two indexes of one column can differ in their method or operator class.
	case p.isSameProduct():
		return existing.Keyword == wanted.Keyword && p.sameSQL(existing.Definition, wanted.Definition)
	// Each kind has its own way to write an expression.
	case existing.Columns == nil || wanted.Columns == nil:
		return existing.Name == wanted.Name || existing.Definition == wanted.Definition
	}
	return sameColumns(existing, wanted) && (!p.sharesIndexSyntax() || existing.Keyword == wanted.Keyword)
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
	}
	return p.alter(t) + p.addKey(i)
}

// addKey returns the clause that adds an index in MySQL.
func (p *planner) addKey(i Index) string {
	if i.Kind == PrimaryKey {
		return "ADD PRIMARY KEY " + i.Definition
	}
	return "ADD " + i.Keyword + " " + p.quote(i.Name) + " " + i.Definition
}

func (p *planner) dropIndex(t *Table, i *Index) string {
	switch {
	case i.Kind == ForeignKey && !p.toPostgres():
		return p.alter(t) + "DROP FOREIGN KEY " + p.quote(i.Name)
	case i.IsConstraint:
		return p.alter(t) + "DROP CONSTRAINT " + p.quote(i.Name)
	case p.toPostgres():
		return "DROP INDEX " + p.quoteName(Name{t.Name.Schema, i.Name})
	}
	return p.alter(t) + "DROP KEY " + p.quote(i.Name)
}
