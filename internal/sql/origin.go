package sql

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/sql/syntax"
)

// A database can have public.orders and archive.orders, but only one SQL table can be named orders. So a table of
// change events also has the name that it has in its database, and FROM archive.orders finds it by that name. This file
// decides which tables a name can mean.

// An Origin is the database table whose change events a topic has. The catalog stores it, and it is never modified.
type Origin struct {
	Connector string `json:"connector"`
	Database  string `json:"database,omitempty"`
	Schema    string `json:"schema"` // the database, if the server has no schemas
	Table     string `json:"table"`
	// Unqualified is the schema of the table that the database finds by the name Table alone, or "".
	Unqualified string `json:"unqualified,omitempty"`
	// Postgres means that the database has a schema public, and reads a name without quotes in lower case.
	Postgres    bool         `json:"postgres,omitempty"`
	Comparisons []Comparison `json:"comparisons,omitempty"`
}

// OriginOfTopic guesses an origin from a name such as shop.public.orders, for a topic that no capture has described.
// It returns nil if the name has another form.
func OriginOfTopic(topic string) *Origin {
	parts := strings.Split(topic, ".")
	n := len(parts)
	if n < 3 {
		return nil
	}
	o := &Origin{Connector: strings.Join(parts[:n-2], "."), Schema: parts[n-2], Table: parts[n-1]}
	// The connector of a MySQL database is usually named after that database.
	o.Postgres = o.Schema != o.Connector
	if o.Schema == syntax.PublicSchema || !o.Postgres {
		o.Unqualified = o.Schema
	}
	return o
}

// IsDefault reports whether the database finds the table without its schema.
func (o *Origin) IsDefault() bool { return o.Unqualified == o.Schema }

// IsShadowed reports whether the database finds another table if the schema is left out.
func (o *Origin) IsShadowed() bool { return o.Unqualified != "" && !o.IsDefault() }

// String returns the table's name in its database, as a query writes it.
func (o *Origin) String() string { return o.quote(o.Schema) + "." + o.quote(o.Table) }

// fullName also tells the table from the tables of other connectors.
func (o *Origin) fullName() string { return o.quote(o.Connector) + "." + o.String() }

func (o *Origin) quote(name string) string {
	if o.Postgres && name != strings.ToLower(name) {
		return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
	}
	return syntax.Quote(name)
}

// withPart returns the captured tables of which a part of the name, such as the schema, is written as name. The rules
// of each table's database come first. If no table matches by them and name has no quotes, case is ignored.
func withPart(tables []Table, name syntax.Name, part func(*Origin) string) []Table {
	var exact, similar []Table
	for _, t := range tables {
		switch o := t.Origin; {
		case o == nil || !strings.EqualFold(part(o), name.Text):
		case o.Postgres && part(o) == name.Folded(), !o.Postgres && part(o) == name.Text:
			exact = append(exact, t)
		case !name.Quoted:
			similar = append(similar, t)
		}
	}
	if exact == nil {
		return similar
	}
	return exact
}

func originTable(o *Origin) string     { return o.Table }
func originSchema(o *Origin) string    { return o.Schema }
func originDatabase(o *Origin) string  { return o.Database }
func originConnector(o *Origin) string { return o.Connector }

// capturedAs returns the tables that have a name in their databases: table, schema.table, connector.table or
// connector.schema.table. The database may stand for the connector.
func capturedAs(tables []Table, qualifiers []syntax.Name, name syntax.Name) []Table {
	ofConnector := func() []Table {
		if found := withPart(tables, qualifiers[0], originConnector); found != nil {
			return found
		}
		return withPart(tables, qualifiers[0], originDatabase)
	}
	switch len(qualifiers) {
	case 0:
		var defaults []Table
		for _, t := range tables {
			if t.Origin != nil && t.Origin.IsDefault() && strings.EqualFold(t.Origin.Table, name.Text) {
				defaults = append(defaults, t)
			}
		}
		return withPart(defaults, name, originTable)
	case 1:
		if inSchema := withPart(tables, qualifiers[0], originSchema); inSchema != nil {
			return withPart(inSchema, name, originTable)
		}
		return capturedAs(ofConnector(), nil, name)
	}
	return withPart(withPart(ofConnector(), qualifiers[1], originSchema), name, originTable)
}

// isPublic reports whether the qualifiers are only the schema in which all topics, tables and views are too.
func isPublic(qualifiers []syntax.Name) bool {
	return len(qualifiers) == 1 && qualifiers[0].Folded() == syntax.PublicSchema
}

// A meaning is what a name in FROM stands for.
type meaning struct {
	choices []Table // more than one if the name is ambiguous
	// doubt is set if the user may mean another table than the only choice.
	doubt string
}

// meaningOf resolves a name. own is the topic, table or view whose SQL name it is, or nil.
func meaningOf(tables []Table, own *Table, qualifiers []syntax.Name, name syntax.Name) meaning {
	if len(qualifiers) > 0 && !isPublic(qualifiers) {
		own = nil
	}
	captured := oneForEachTopic(capturedAs(tables, qualifiers, name), own)
	isOwn := func(t Table) bool { return t.Name == own.Name }
	isNeighbor := func(t Table) bool { return t.Origin.Connector == own.Origin.Connector }
	switch {
	case own == nil, captured != nil && own.Origin == nil && own.Name != name.Text:
		return meaning{choices: captured}
	case captured == nil && len(qualifiers) == 0:
		return meaning{choices: []Table{*own}, doubt: doubtOfSearchPath(tables, *own, name)}
	case captured == nil:
		return meaning{choices: []Table{*own}, doubt: doubtOfSchema(*own, name)}
	case len(qualifiers) == 0 && (own.Origin == nil || own.KeepsName && own.Name == name.Text):
		return meaning{choices: []Table{*own}}
	case own.Origin == nil: // dbt and dashboards write public before every name
		return meaning{choices: []Table{*own}, doubt: doubtOfOthers(*own, captured)}
	case !slices.ContainsFunc(captured, isNeighbor):
		captured = slices.Insert(captured, 0, *own)
	}
	if len(qualifiers) > 0 || len(captured) == 1 {
		return meaning{choices: captured}
	}
	// A table that has got its name first keeps it when a second database is captured.
	chosen := slices.IndexFunc(captured, isOwn)
	if chosen < 0 {
		chosen = slices.IndexFunc(captured, isNeighbor)
	}
	t := captured[chosen]
	return meaning{choices: []Table{t}, doubt: doubtOfOthers(t, slices.Delete(captured, chosen, chosen+1))}
}

// oneForEachTopic leaves out further declarations of a topic, such as a table with fewer columns. It prefers own, and
// then a table that a capture has created.
func oneForEachTopic(tables []Table, own *Table) (distinct []Table) {
	isOwn := func(t Table) bool { return own != nil && t.Name == own.Name }
	for _, t := range tables {
		i := slices.IndexFunc(distinct, func(other Table) bool { return other.Topic == t.Topic })
		switch {
		case i < 0:
			distinct = append(distinct, t)
		case isOwn(distinct[i]):
		case isOwn(t), t.InferredColumns && !t.KeepsName:
			distinct[i] = t
		}
	}
	return distinct
}

// fullNames returns only the first names of a long list, because a database with a schema for each tenant can have
// thousands of tables with one name.
func fullNames(tables []Table) []string {
	const listed = 5
	names := each(tables[:min(len(tables), listed)], func(t Table) string { return t.Origin.fullName() })
	if len(tables) > listed {
		names = append(names, fmt.Sprintf("one of %d more", len(tables)-listed))
	}
	return names
}

func doubtOfOthers(chosen Table, others []Table) string {
	read := "which is not a captured table"
	if chosen.Origin != nil {
		read = "which is " + chosen.Origin.fullName()
	}
	return fmt.Sprintf("the query reads %s, %s; to read another table of that name, write %s",
		syntax.Quote(chosen.Name), read, strings.Join(fullNames(others), " or "))
}

// doubtOfSearchPath handles FROM orders when east.orders and west.orders are captured, and neither is in the
// connector's search path. Each application then has its own search path, so the name does not show which it means.
func doubtOfSearchPath(tables []Table, t Table, name syntax.Name) string {
	if t.Origin == nil || t.KeepsName || !strings.EqualFold(t.Origin.Table, name.Text) {
		return ""
	}
	others := slices.DeleteFunc(withPart(tables, name, originTable), func(other Table) bool {
		return other.Topic == t.Topic
	})
	if len(others) == 0 {
		return ""
	}
	return doubtOfOthers(t, oneForEachTopic(others, nil))
}

// doubtOfSchema handles FROM public.orders when only sales.orders is captured, under the SQL name orders. A dashboard
// writes that for the SQL table, but a person may mean a table that is not captured.
func doubtOfSchema(t Table, name syntax.Name) string {
	o := t.Origin
	if o == nil || !o.Postgres || o.Schema == syntax.PublicSchema || !strings.EqualFold(o.Table, name.Text) {
		return ""
	}
	return fmt.Sprintf(
		"public.%s is not a captured table, so the query reads the SQL table %s, which is %s; write %[3]s",
		syntax.Quote(name.Text), syntax.Quote(t.Name), o)
}

// A Listing is a name under which PostgreSQL's catalog shows a table.
type Listing struct{ Schema, Name string }

// Listings returns the names of the captured tables among relations, by their SQL names. Tools write the names that
// they find in the catalog, so each listing leads to its table. A table of the default schema is listed only once.
func Listings(relations []Table) map[string][]Listing {
	byName := map[string]*Table{}
	namesakes := map[string][]Table{}
	for i, t := range relations {
		byName[t.Name] = &relations[i]
		if t.Origin != nil {
			key := strings.ToLower(t.Origin.Table)
			namesakes[key] = append(namesakes[key], t)
		}
	}
	all := map[string][]Listing{}
	for _, t := range relations {
		o := t.Origin
		if o == nil {
			continue
		}
		add := func(l Listing) {
			m := meaningOf(namesakes[strings.ToLower(l.Name)], byName[l.Name],
				[]syntax.Name{{Text: l.Schema, Quoted: true}}, syntax.Name{Text: l.Name, Quoted: true})
			if len(m.choices) == 1 && m.choices[0].Name == t.Name && !slices.Contains(all[t.Name], l) {
				all[t.Name] = append(all[t.Name], l)
			}
		}
		add(Listing{syntax.PublicSchema, t.Name})
		if !o.IsDefault() || o.Schema == syntax.PublicSchema || all[t.Name] == nil {
			add(Listing{o.Schema, o.Table})
		}
		if all[t.Name] == nil { // two databases have the table
			add(Listing{o.Connector, o.Table})
		}
	}
	return all
}
