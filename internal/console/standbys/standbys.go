// Package standbys is the console's page on standbys: how recent the copy is, what holds it back, and the commands that
// promote it. A switch-over needs a login at the source too, so the console runs none.
//
// To run the main tests of this package:
//
//	./test full ./internal/test/sites ./compat/console
package standbys

import (
	"cmp"
	"context"
	"errors"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/console/inventory"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

const (
	title = "Standbys"
	path  = "/standbys"

	refresh      = 2 * time.Second
	statusMaxAge = time.Second
)

// Section returns the page on standbys.
func Section() web.Section {
	return web.Section{
		Name:   title,
		Path:   path,
		Icon:   "standbys",
		Listed: hasStandby,
		Routes: func(m *web.Mux) { m.Page("GET "+path, show) },
	}
}

// hasStandby asks for the topics, which needs no right on the cluster, and no coordinator.
func hasStandby(r *web.Request) bool {
	for _, t := range inventory.StandbyStates(r) {
		if t.Standby != "" {
			return true
		}
	}
	return false
}

func show(r *web.Request) (*ui.Page, error) {
	all, err := web.Cached(r, "standby/status", statusMaxAge, func(ctx context.Context) ([]standbyop.Status, error) {
		return standbyctl.New(r.Kafka, admin.Options{}).Describe(ctx, standbyop.StatusRequest{})
	})
	if err != nil && !errors.Is(err, standbyctl.ErrUnsupported) {
		return nil, err
	}
	page := &ui.Page{Title: title, Refresh: refresh}
	if len(all) == 0 {
		page.Body = ui.Empty("standbys", "No standby",
			ui.E("p", "An Ottla cluster can keep a copy of another cluster's topics, with the same offsets:"),
			ui.Command(ui.Shell("standby", "create", "--help")),
		)
		return page, nil
	}
	page.Lead = "A standby copies the topics and group offsets of its source. A failover continues from its checkpoint."
	page.Body = ui.Map(all, func(s standbyop.Status) ui.Node { return card(r, s) })
	return page, nil
}

func card(r *web.Request, s standbyop.Status) ui.Node {
	return ui.Card(s.Name, ui.Badge(toneOf(s.State), string(s.State)), ui.E(".stack",
		ui.Figures(figures(s)...),
		notices(s),
		topicTable(r, s),
		ui.If(len(s.Groups) > 0, groupTable(r, s)),
		ui.If(!s.Definition.Ended, commands(r, s.Name)),
	))
}

func toneOf(state condition.State) ui.Tone {
	tones := map[condition.State]ui.Tone{
		condition.Working: ui.Good, condition.Degraded: ui.Warn, condition.Failed: ui.Bad,
	}
	return cmp.Or(tones[state], ui.Neutral)
}

func figures(s standbyop.Status) []ui.Figure {
	source := ui.Figure{Label: "Source", Value: s.Source}
	if s.Definition.Ended {
		return []ui.Figure{source, {Label: "Topics", Value: ui.Int(len(s.Topics)), Note: "all promoted"}}
	}
	checkpoint := ui.Figure{Label: "Checkpoint", Value: "none"}
	if c := s.Checkpoint; c != nil {
		checkpoint.Value = ui.Duration(time.Duration(c.AgeMs)*time.Millisecond) + " old"
		checkpoint.Note = ui.If(c.Instant, "transactionally consistent")
	}
	return []ui.Figure{
		checkpoint,
		{Label: "Lag", Value: lag(s.Lag)},
		{Label: "Topics", Value: ui.Int(len(s.Topics))},
		{Label: "Groups", Value: ui.Int(len(s.Groups))},
		source,
	}
}

func lag(offsets *int64) ui.Node {
	if offsets == nil {
		return "unknown"
	}
	return ui.Int(*offsets)
}

// notices shows why a failover may lose more than the user expects.
func notices(s standbyop.Status) (nodes []ui.Node) {
	if s.Cause != "" {
		nodes = append(nodes, ui.Notice(toneOf(s.State), ui.Prose(s.Cause), ui.Prose(s.Fix)))
	}
	if s.HeldBy != "" {
		nodes = append(nodes, ui.Notice(ui.Warn, "The next checkpoint is held back", ui.Prose(s.HeldBy)))
	}
	if c := s.Checkpoint; c != nil && !c.Instant && !s.Definition.Ended {
		nodes = append(nodes,
			ui.Notice(ui.Info, "A failover would not be transactionally consistent", ui.Prose(c.NotInstant)))
	}
	for _, warning := range s.Warnings {
		if warning != s.Cause {
			nodes = append(nodes, ui.Notice(ui.Warn, ui.Prose(warning)))
		}
	}
	return nodes
}

func topicTable(r *web.Request, s standbyop.Status) ui.Node {
	type row = standbyop.TopicStatus
	return ui.Table[row]{
		Label:  "topics",
		URL:    r.URL,
		Prefix: s.Name + "_topics_",
		Rows:   s.Topics,
		Key:    func(t row) string { return t.Name },
		Columns: []ui.Column[row]{
			{
				Title:   "Topic",
				Compare: ui.By(func(t row) string { return t.Name }),
				Cell:    func(t row) ui.Node { return ui.TopicLink(t.Name) },
			},
			{Title: "State", Cell: func(t row) ui.Node { return string(t.State) }},
			{Title: "Partitions", Number: true, Cell: func(t row) ui.Node { return ui.Int(t.PartitionCount) }},
			{Title: "Lag", Number: true, Compare: ui.By(lagOrder), Cell: topicLag},
			{Title: "Problem", Cell: func(t row) ui.Node { return ui.Prose(topicProblem(t)) }},
		},
	}
}

func lagOrder(t standbyop.TopicStatus) int64 {
	if t.Lag == nil {
		return -1
	}
	return *t.Lag
}

func topicLag(t standbyop.TopicStatus) ui.Node {
	if t.State != mirror.Mirroring {
		return ui.Missing("The topic is no longer copied")
	}
	return lag(t.Lag)
}

func topicProblem(t standbyop.TopicStatus) string {
	if t.Problem == "" && t.LaterWrites > 0 {
		return "the source has " + ui.Int(t.LaterWrites) + " more offsets than were copied"
	}
	return t.Problem
}

func groupTable(r *web.Request, s standbyop.Status) ui.Node {
	type row = standbyop.GroupStatus
	return ui.Table[row]{
		Label:  "groups",
		URL:    r.URL,
		Prefix: s.Name + "_groups_",
		Rows:   s.Groups,
		Key:    func(g row) string { return g.Name },
		Columns: []ui.Column[row]{
			{Title: "Group", Cell: func(g row) ui.Node { return ui.GroupLink(g.Name) }},
			{Title: "Partitions", Number: true, Cell: func(g row) ui.Node { return ui.Int(g.Partitions) }},
			{Title: "Problem", Cell: func(g row) ui.Node { return ui.Prose(g.Problem) }},
		},
	}
}

func commands(r *web.Request, name string) ui.Node {
	return []ui.Node{
		ui.E("p", ui.Prose("Plan a switch-over, which loses nothing; `--execute` runs the plan:")),
		ui.Command(r.Command("standby", "promote", name)),
		ui.E("p", "Plan a failover, if the source is lost:"),
		ui.Command(r.Command("standby", "failover", name)),
	}
}
