// Package topics is the console's section on topics: the list, each topic's partitions, consumers and
// configs, and the changes to topics. It has no state of its own, and reads the figures of the list
// from package inventory.
package topics

import (
	"ottla.dev/ottla/internal/console/inventory"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
)

// Section returns the topic pages.
func Section() web.Section {
	return web.Section{Name: "Topics", Path: "/topics", Icon: "topics", Names: names, Routes: func(m *web.Mux) {
		m.Page("GET /topics", list)
		m.Change("/new/topic", web.Change{Form: createForm, Plan: planCreate})
	}}
}

func names(r *web.Request) (refs []ui.Ref, err error) {
	c, err := inventory.Topics(r)
	if err != nil {
		return nil, err
	}
	for _, t := range c.Topics {
		refs = append(refs, ui.Ref{Label: t.Name, Href: "/topics/" + t.Name})
	}
	return refs, nil
}

// crumbs returns the breadcrumbs to the list and to the given topics.
func crumbs(topic ...string) []ui.Ref {
	refs := []ui.Ref{{Label: "Topics", Href: "/topics"}}
	for _, name := range topic {
		refs = append(refs, ui.Ref{Label: name, Href: ui.Path("topics", name)})
	}
	return refs
}
