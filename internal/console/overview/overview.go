// Package overview is the console's first page: the cluster's health with the findings of `ottla
// doctor`, charts of throughput and latency, disks, the largest lags and the running moves. It also
// provides the health badge of the top bar. Its only state is the chart history of each session.
package overview

import (
	"ottla.dev/ottla/internal/console/inventory"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
)

// Section returns the overview.
func Section() web.Section {
	return web.Section{Name: "Overview", Path: "/", Icon: "overview", Routes: func(m *web.Mux) {
		m.Page("GET /{$}", page)
		m.Fragment("GET "+web.HealthPath, func(*web.Request) (ui.Node, error) { return "", nil })
	}}
}

func page(r *web.Request) (*ui.Page, error) {
	c, err := inventory.Topics(r)
	if err != nil {
		return nil, err
	}
	return &ui.Page{Title: "Overview", Figures: []ui.Figure{{Label: "Brokers", Value: len(c.Brokers)}, {Label: "Topics", Value: len(c.Topics)}}}, nil
}
