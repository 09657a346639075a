package syntax

import (
	"maps"
	"reflect"
	"slices"
	"strings"
)

// WithRenamedTables returns the statement's text with other names in FROM. newName returns "" for a name that stays. It
// is not called for the name of a query in WITH.
//
// The old name becomes the alias, because columns may be qualified with it: SELECT v.id FROM v becomes
// SELECT v.id FROM w AS v.
func (s Statement) WithRenamedTables(newName func(qualifiers []Name, name Name) string) string {
	tables := tablesByPosition(s.Query)
	queries := visibleQueries(s.Query)
	var text strings.Builder
	copied := s.Start
	for _, at := range slices.Sorted(maps.Keys(tables)) {
		t := tables[at]
		meansQuery := func(name Name) bool {
			return t.Schema == "" && slices.ContainsFunc(queries[at], func(query string) bool {
				return query == name.Text || !name.Quoted && strings.EqualFold(query, name.Text)
			})
		}
		if meansQuery(t.Name) {
			continue
		}
		name := newName(t.Qualifiers, t.Name)
		if name == "" {
			continue
		}
		text.WriteString(s.Source[copied:at])
		// In FROM"v", only the quote separates the name from the keyword.
		if wordLength(s.Source[at-1:at]) > 0 {
			text.WriteString(" ")
		}
		if meansQuery(Name{Text: name}) {
			text.WriteString(PublicSchema + ".")
		}
		text.WriteString(Quote(name))
		copied = t.Name.End
		if t.Alias.Text == "" {
			text.WriteString(" AS " + s.Source[at:copied])
		} else if wordLength(s.Source[copied:]) > 0 { // as in "v"a
			text.WriteString(" ")
		}
	}
	return text.String() + s.Source[copied:s.End]
}

// tablesByPosition returns the named items in FROM at any depth, except for system catalogs, by the starts of their
// names.
func tablesByPosition(q *Query) map[int]Table {
	tables := map[int]Table{}
	walk(reflect.ValueOf(q), func(node any) {
		if t, ok := node.(Table); ok && t.Kind == Topic && t.isInPublic() {
			tables[t.Name.Start] = t
		}
	})
	return tables
}

// isInPublic reports whether a table's name can be a SQL name, as opposed to a name in a captured database.
func (t Table) isInPublic() bool {
	return t.Schema == "" || t.Schema == PublicSchema && len(t.Qualifiers) == 1
}

// visibleQueries returns the names that WITH has defined at each position of tablesByPosition.
func visibleQueries(root *Query) map[int][]string {
	visible := map[int][]string{}
	walk(reflect.ValueOf(root), func(node any) {
		q, ok := node.(Query)
		if !ok || len(q.With) == 0 {
			return
		}
		tables := tablesByPosition(&q)
		for _, named := range q.With {
			own := tablesByPosition(named.Query)
			for at := range tables {
				if _, isOwn := own[at]; at > named.Name.Start && (named.Recursive || !isOwn) {
					visible[at] = append(visible[at], named.Name.Text)
				}
			}
		}
	})
	return visible
}
