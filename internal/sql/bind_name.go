package sql

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file finds the topic, table or view that a name in FROM means, and reports a name that means none or several.
// origin.go has the rules for the names that captured tables have in their databases.

// relationNamed returns the SQL name that a name with its qualifiers refers to. all has the SQL names of the topics and
// tables that the user can see.
func (b *binder) relationNamed(qualifiers []syntax.Name, name syntax.Name, all []string, tables []Table) string {
	var captured []Table
	for _, t := range tables {
		if t.Origin != nil && slices.Contains(all, t.Name) {
			captured = append(captured, t)
		}
	}
	var own *Table
	if found := named(all, name, func(n string) string { return n }); len(found) == 1 {
		own = &Table{Name: found[0]}
		if i := slices.IndexFunc(captured, func(t Table) bool { return t.Name == found[0] }); i >= 0 {
			own = &captured[i]
		}
	}

	m := meaningOf(captured, own, qualifiers, name)
	written := writtenName(qualifiers, name)
	at := name.Span
	if len(qualifiers) > 0 {
		at.Start = qualifiers[0].Start
	}
	switch namesakes := oneForEachTopic(withPart(captured, name, originTable), nil); {
	case len(m.choices) == 1:
		b.warn(m.doubt)
		return m.choices[0].Name
	case len(m.choices) > 1:
		b.failAs(sqlstate.AmbiguousAlias, at, "ambiguous table %s: write one of %s",
			written, strings.Join(fullNames(m.choices), ", "))
	case len(qualifiers) > 0 && len(named(all, syntax.Name{Text: written}, func(n string) string { return n })) > 0:
		b.failAs(sqlstate.UndefinedTable, at,
			`unknown table %s: a topic name with a dot needs double quotes: "%[1]s"`, written)
	case len(namesakes) > 0:
		b.failAs(sqlstate.UndefinedTable, at, "unknown table %s: it is not captured; did you mean %s?",
			written, strings.Join(fullNames(namesakes), " or "))
	case len(qualifiers) > 0 && !isPublic(qualifiers):
		b.failAs(sqlstate.UndefinedTable, at, "unknown table %s: no captured table has this name, or you are not "+
			"authorized to describe its topic; other tables are in the schema public, and a topic name with a dot "+
			"needs double quotes", written)
	default:
		return b.topicNamed(name, all)
	}
	return ""
}

// writtenName returns a name with its qualifiers as the statement has it, apart from spaces.
func writtenName(qualifiers []syntax.Name, name syntax.Name) string {
	parts := each(append(slices.Clip(qualifiers), name), func(n syntax.Name) string {
		if n.Quoted {
			return `"` + strings.ReplaceAll(n.Text, `"`, `""`) + `"`
		}
		return n.Text
	})
	return strings.Join(parts, ".")
}

// warn notes a warning about the statement, unless text is empty or has been noted.
func (t *statementText) warn(text string) {
	if text != "" && !slices.Contains(t.warnings, text) {
		t.warnings = append(t.warnings, text)
	}
}

// Named returns the element of all that the statement's name refers to: a topic, a view or a declared table.
func Named(s syntax.Statement, all []string, tables []Table, warn func(string)) (string, error) {
	b := binderOf(s)
	name := b.relationNamed(s.Qualifiers, s.Name, all, tables)
	for _, text := range b.warnings {
		warn(text)
	}
	return name, b.err
}

// qualifiedName returns relation.qualified for a captured table.
func qualifiedName(qualifiers []syntax.Name, name syntax.Name, o *Origin) string {
	schema := o.Schema
	if len(qualifiers) > 0 {
		schema = qualifiers[len(qualifiers)-1].Text
	}
	return syntax.Quote(schema) + "." + syntax.Quote(name.Text)
}

// inSchema returns the captured tables of a scope that schema.table names.
func (s scope) inSchema(schema, table string) scope {
	qualified := syntax.Name{Text: syntax.Quote(schema) + "." + syntax.Quote(table)}
	return named(s, qualified, func(r relation) string { return r.qualified })
}

// tableOfStar returns the relations that table.* or schema.table.* names.
func (s scope) tableOfStar(e *syntax.Expr) scope {
	if found := s.inSchema(e.Text, e.Name.Text); len(found) > 0 {
		return s.table(syntax.Name{Text: found[0].qualified, Quoted: true})
	}
	builtin := []string{"", syntax.PublicSchema, syntax.CatalogSchema, syntax.InformationSchema}
	if !slices.Contains(builtin, strings.ToLower(e.Text)) {
		return nil
	}
	return s.table(e.Name)
}

// checkOneSchema rejects orders.id if FROM has both public.orders and archive.orders.
func (b *binder) checkOneSchema(tables scope, name syntax.Name) {
	if len(tables) > 1 && tables[0].qualified != "" && tables[1].qualified != "" {
		b.failAs(sqlstate.AmbiguousAlias, name.Span, "ambiguous table %s: write %s or %s",
			syntax.Quote(name.Text), tables[0].qualified, tables[1].qualified)
	}
}
