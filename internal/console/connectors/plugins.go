package connectors

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
)

// listPlugins returns the plugins in the order of their titles.
func listPlugins(r *web.Request) ([]restclient.Plugin, error) {
	all, err := r.Connect().Plugins(r.Ctx)
	if err != nil {
		return nil, err
	}
	for i, p := range all {
		if p.Title == "" {
			all[i].Title = title(p.Class)
		}
	}
	slices.SortFunc(all, ui.By(func(p restclient.Plugin) string { return strings.ToLower(p.Title) + " " + p.Class }))
	return slices.Compact(all), nil // Kafka Connect lists each version of a plugin
}

// pluginTitle returns the name under which the list of plugins shows a class.
func pluginTitle(r *web.Request, class string) string {
	all, _ := listPlugins(r) // without it, the class names the plugin
	for _, p := range all {
		if p.Class == class {
			return p.Title
		}
	}
	return title(class)
}

func pluginTile(p restclient.Plugin) ui.Node {
	return ui.Link(ui.Path("new", "connector", p.Class),
		ui.E("strong", p.Title),
		ui.If(p.Description != "", ui.E("span", ui.Prose(p.Description))),
		ui.E("small", ui.A("title", p.Class), p.Class),
		ui.If(p.Runtime != "", ui.E("small", runtimeName(p.Runtime)+" runtime")),
	)
}

// plugins is the first step of creating a connector.
func plugins(r *web.Request) (*ui.Page, error) {
	all, err := listPlugins(r)
	if err != nil {
		return nil, err
	}
	card := func(heading, kind string) ui.Node {
		tiles := ui.Map(all, func(p restclient.Plugin) ui.Node { return ui.If(p.Type == kind, pluginTile(p)) })
		return ui.Card(heading, nil, ui.E(".plugins", tiles))
	}
	return &ui.Page{
		Title:   "Create connector",
		Crumbs:  crumbs(),
		Lead:    "Choose a plugin, or paste a connector that you already have.",
		Actions: ui.Button{Label: "Paste JSON", Icon: "schemas", Href: pastePath},
		Body: []ui.Node{
			javaNotice(r, "Only the built-in plugins are listed."),
			card("Sources, which import records into topics", "source"),
			card("Sinks, which export records from topics", "sink"),
		},
	}, nil
}
