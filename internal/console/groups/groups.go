// Package groups is the console's section on groups of all types: the list, each group's lag in records
// and in time, its members, its configs, the reason why it is stuck, and the changes to its offsets.
//
// The list takes the lag of all groups from package inventory, and reads members and record times only
// for the rows that it shows. The only state is a session's history of the groups that it has opened.
//
// To run the main tests of this package:
//
//	go test ./internal/console
//	./test full ./compat/console
package groups

import (
	_ "embed"

	"ottla.dev/ottla/internal/console/inventory"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
)

//go:embed groups.css
var style string

// Section returns the group pages.
func Section() web.Section {
	return web.Section{
		Name:  "Groups",
		Path:  "/groups",
		Icon:  "groups",
		Names: names,
		Style: style,
		Routes: func(m *web.Mux) {
			m.Page("GET /groups", list)
			m.Page("GET /groups/{group}", tab(offsetsTab))
			m.Page("GET /groups/{group}/members", tab(membersTab))
			m.Page("GET /groups/{group}/configs", tab(configsTab))
			m.Change("/groups/{group}/configs/{config}", web.Change{Form: configForm, Plan: planConfig})
			m.Fragment("GET /groups/{group}/explain", explainGroup)
			m.Change("/groups/{group}/reset", web.Change{Form: resetForm, Plan: planReset})
			m.Change("/groups/{group}/delete-offsets", web.Change{Form: deleteOffsetsForm, Plan: planDeleteOffsets})
			m.Change("/groups/{group}/delete", web.Change{Plan: planDelete})
		},
	}
}

func names(r *web.Request) (refs []ui.Ref, err error) {
	groups, err := inventory.Groups(r)
	for _, g := range groups {
		refs = append(refs, ui.Ref{Label: g.Group, Href: ui.Path("groups", g.Group)})
	}
	return refs, err
}

// crumbs returns the breadcrumbs to the list and to the given groups.
func crumbs(group ...string) []ui.Ref { return ui.Crumbs("Groups", "groups", group...) }

func stateBadge(state string) ui.Node {
	switch state {
	case "":
		return ui.Missing("The broker does not report the state")
	case "Stable":
		return ui.Badge(ui.Good, state)
	case "Empty", "Dead":
		return ui.Badge(ui.Neutral, state)
	}
	return ui.Badge(ui.Warn, state)
}
