// Package clients is the console's section on who uses the cluster: the clients whose requests are rejected, and the
// busiest client IDs, users and addresses. It has no state of its own.
//
// To run the main tests of this package:
//
//	go test ./internal/console -run TestClients
package clients

import (
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/kafka/activity"
)

// Section returns the page of the clients.
func Section() web.Section {
	return web.Section{
		Name:   "Clients",
		Path:   "/clients",
		Icon:   "link",
		Routes: func(m *web.Mux) { m.Page("GET /clients", show) },
	}
}

func show(r *web.Request) (*ui.Page, error) {
	a, err := web.Cached(r, "clients", 2*time.Second, r.Admin.InspectClients)
	if err != nil {
		return nil, err
	}
	var notices []ui.Node
	for _, caveat := range a.Caveats() {
		notices = append(notices, ui.Notice(ui.Info, strings.ToUpper(caveat[:1])+caveat[1:]+"."))
	}
	page := &ui.Page{Title: "Clients", Refresh: 5 * time.Second, Body: notices}
	if len(a.Counted) == 0 {
		return page, nil
	}
	page.Figures = []ui.Figure{
		{Label: "Requests of applications", Value: ui.Rate(a.Applications.Requests)},
		{Label: "From applications", Value: ui.ByteRate(a.Applications.In)},
		{Label: "To applications", Value: ui.ByteRate(a.Applications.Out)},
		{Label: "Between brokers", Value: ui.ByteRate(a.Nodes.In + a.Nodes.Out)},
	}
	id := column("Client ID", func(c activity.Row) ui.Node { return clientID(c.Client) })
	user := column("User", func(c activity.Row) ui.Node { return userName(c.Client) })
	address := column("Address", func(c activity.Row) ui.Node {
		return []ui.Node{c.Address, ui.If(c.MoreAddresses, ui.Muted(" and others"))}
	})
	page.Body = append(notices,
		ui.Card("Rejected in the last ten minutes", nil, rejections(r, a)),
		ui.Card("Busiest client IDs in the last minute", nil,
			busiest(r, "client IDs", "id_", a.Clients, id, user, address)),
		ui.Card("Busiest users", nil, busiest(r, "users", "user_", a.Users, user)),
		ui.Card("Busiest addresses", nil, busiest(r, "addresses", "address_", a.Addresses, address)),
	)
	return page, nil
}

func column(title string, cell func(activity.Row) ui.Node) ui.Column[activity.Row] {
	return ui.Column[activity.Row]{Title: title, Cell: cell}
}

func clientID(c activity.Client) ui.Node {
	if c.ID == "" {
		return ui.Missing("The client has sent no ID")
	}
	return c.ID
}

func userName(c activity.Client) ui.Node {
	if c.User == "" {
		return ui.Muted("not logged in")
	}
	return c.User
}

func searchText(c activity.Client) string { return c.ID + " " + c.User + " " + c.Address }

// busiest returns a table of traffic, in which the given columns identify a row.
func busiest(r *web.Request, label, prefix string, rows []activity.Row, names ...ui.Column[activity.Row]) ui.Node {
	rate := func(title string, format func(float64) string, of func(activity.Row) float64) ui.Column[activity.Row] {
		return ui.Column[activity.Row]{
			Title:   title,
			Number:  true,
			Compare: ui.By(of),
			Cell:    func(c activity.Row) ui.Node { return format(of(c)) },
		}
	}
	return ui.Table[activity.Row]{
		Label:  label,
		URL:    r.URL,
		Prefix: prefix,
		Rows:   rows,
		Text:   func(c activity.Row) string { return searchText(c.Client) },
		Columns: slices.Concat(names, []ui.Column[activity.Row]{
			rate("Requests", ui.Rate, func(c activity.Row) float64 { return c.Requests }),
			rate("In", ui.ByteRate, func(c activity.Row) float64 { return c.In }),
			rate("Out", ui.ByteRate, func(c activity.Row) float64 { return c.Out }),
		}),
	}
}

func rejections(r *web.Request, a *admin.ClientActivity) ui.Node {
	type row = activity.Rejection
	now := time.Now()
	return ui.Table[row]{
		Label: "rejections",
		URL:   r.URL,
		Rows:  a.Rejections,
		Text:  func(x row) string { return searchText(x.Client) + " " + x.Reason + " " + x.Topic },
		Empty: ui.E("p.none", "No request was rejected."),
		Columns: []ui.Column[row]{
			{Title: "Client", Wrap: true, Cell: func(x row) ui.Node {
				return []ui.Node{clientID(x.Client), ui.E("div.muted", userName(x.Client), " at ", x.Address)}
			}},
			{Title: "Reason", Wrap: true, Cell: func(x row) ui.Node {
				return []ui.Node{x.Reason, ui.E("div.muted", x.Message)}
			}},
			{Title: "Topic", Cell: func(x row) ui.Node { return x.Topic }},
			{Title: "Request", Wide: true, Cell: func(x row) ui.Node { return x.Request() }},
			{
				Title:   "Count",
				Number:  true,
				Compare: ui.By(func(x row) int64 { return x.Count }),
				Cell:    func(x row) ui.Node { return ui.Int(x.Count) },
			},
			{
				Title:   "Last",
				Wide:    true,
				Compare: ui.By(func(x row) int64 { return x.AgoMs }),
				Cell:    func(x row) ui.Node { return ui.Ago(now.Add(-time.Duration(x.AgoMs) * time.Millisecond)) },
			},
		},
	}
}
