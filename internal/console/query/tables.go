package query

import (
	"context"
	"net/url"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/console/inventory"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/pgcatalog"
	"ottla.dev/ottla/internal/sql/syntax"
)

const (
	maxListedTables  = 100 // the filter and completion reach the others
	maxListedColumns = 500
	tablesMaxAge     = 5 * time.Second

	relationsID = "sql-relations"
)

// relation is a topic, table or view. It is the type Relation of sql-tables.js.
type relation struct {
	Name string `json:"name"`
	Kind string `json:"kind"`
	SQL  string `json:"sql"` // the name as a query has it

	internal bool
}

// listing collects the rows of a SHOW statement. It implements sql.Output.
type listing struct{ rows []value.Row }

func (l *listing) open([]sql.Column, bool) (sql.Output, error) { return l, nil }

func (l *listing) Write(changes []sql.Change) error {
	for _, c := range changes {
		l.rows = append(l.rows, slices.Clone(c.Value))
	}
	return nil
}

func (*listing) Flush() error { return nil }

// asWritten returns a name with quotes only if it needs them.
func asWritten(name string) string {
	if syntax.IsPlainName(name) && name == strings.ToLower(name) {
		return name
	}
	return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
}

// relations returns what SHOW TABLES lists for the user, with the topics of Kafka and the services last.
func relations(r *web.Request) ([]relation, error) {
	cluster, err := inventory.Topics(r)
	if err != nil {
		return nil, err
	}
	return web.Cached(r, "sql/tables", tablesMaxAge, func(ctx context.Context) ([]relation, error) {
		var shown listing
		_, err := connection(r).Execute(ctx, syntax.Statement{Kind: syntax.ShowTables}, sql.Options{}, shown.open)
		var own, internal []relation
		for _, row := range shown.rows {
			name := row[0].S
			found := relation{Name: name, Kind: row[1].S, SQL: asWritten(name)}
			if topic := cluster.Topic(name); topic != nil && topic.Internal {
				found.internal = true
				internal = append(internal, found)
			} else {
				own = append(own, found)
			}
		}
		return append(own, internal...), err
	})
}

// tablesPanel shows the list of tables with its filter, and carries all names for completion.
func tablesPanel(r *web.Request) (ui.Node, error) {
	all, err := relations(r)
	if err != nil {
		return nil, err
	}
	filter := ui.E("form",
		ui.A("action", "/sql/tables/matches"),
		ui.A("data-auto", ""),
		ui.A("data-target", relationsID),
		ui.E("label.filter", ui.Icon("search"), ui.E("input",
			ui.A("type", "search"),
			ui.A("name", "name"),
			ui.A("placeholder", "Filter tables"),
			ui.A("aria-label", "Filter tables"),
			ui.A("autocomplete", "off"),
		)),
	)
	list := ui.E(".relations", ui.A("id", relationsID), jsonAttr("data-relations", all), listRelations(all, ""))
	return []ui.Node{filter, list}, nil
}

func matchingTables(r *web.Request) (ui.Node, error) {
	all, err := relations(r)
	return listRelations(all, r.Value("name")), err
}

// listRelations shows the relations whose names contain a text. Each loads its columns when it is opened.
// Internal topics are shown only if they match a text.
func listRelations(all []relation, part string) ui.Node {
	part = strings.ToLower(part)
	var matches []relation
	hidden := 0
	for _, t := range all {
		if t.internal && part == "" {
			hidden++
		} else if strings.Contains(strings.ToLower(t.Name), part) {
			matches = append(matches, t)
		}
	}
	shown := matches[:min(len(matches), maxListedTables)]
	return []ui.Node{
		ui.Map(shown, func(t relation) ui.Node {
			return ui.E("details",
				ui.A("data-keep", t.Name), // a change of the filter leaves it open
				ui.A("data-columns", "/sql/columns?table="+url.QueryEscape(t.Name)),
				ui.E("summary", ui.Icon("right"), ui.E("span", ui.A("title", t.Name), t.Name), ui.E("small", t.Kind)),
				ui.E("", ui.E("p.loading", "Loading…")),
			)
		}),
		ui.If(len(matches) == 0, ui.E("p.none", "No tables.")),
		ui.If(len(matches) > len(shown), ui.E("p.none", ui.Int(len(matches)-len(shown)), " more; use the filter.")),
		ui.If(
			hidden > 0,
			ui.E("p.none", "The filter also finds ", ui.Count(hidden, "internal topic", "internal topics"), "."),
		),
	}
}

// listColumns shows the columns of a table. Completion reads the same fragment.
func (s *slots) listColumns(r *web.Request) (ui.Node, error) {
	release, err := s.reserve(r)
	if err != nil {
		return nil, err
	}
	defer release()
	table := r.Form.Get("table")
	e := &execution{Request: r, started: time.Now()}
	described, err := connection(r).Columns(r.Ctx, table, e.options(r.Ctx))
	if err != nil {
		return nil, err
	}

	shown := described.Columns[:min(len(described.Columns), maxListedColumns)]
	columns := ui.Map(shown, func(c pgcatalog.Column) ui.Node {
		isKey := slices.Contains(described.Key, c.Name)
		note := ui.E("small", c.Type.String(), ui.If(isKey, ", key"))
		return ui.E("li", ui.A("data-column", c.Name), insertButton(c.Name, c.Name), note)
	})
	return ui.E("ul",
		columns,
		ui.If(len(shown) == 0, ui.E("li.muted", "No fields in the last records")),
		ui.If(len(shown) < len(described.Columns), ui.E("li.muted", "DESCRIBE lists the other columns")),
		ui.E("li", insertButton(table, ui.Muted("Insert the table's name"))),
	), nil
}

// insertButton returns a button that writes a name into the editor.
func insertButton(name string, label ui.Node) ui.Node {
	return ui.E("button", ui.A("type", "button"), ui.A("data-insert", asWritten(name)), label)
}
