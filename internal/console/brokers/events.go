package brokers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/kafka/destructive"
)

const eventsPath = "/brokers/events"

// events lists what has deleted, truncated or lost records on any node, newest first.
func events(r *web.Request) (*ui.Page, error) {
	const refresh = 5 * time.Second
	all, err := web.Cached(r, "events", refresh/2, func(ctx context.Context) ([]admin.NodeEvent, error) {
		a, err := r.SeparateAdmin("controller")
		if err != nil {
			return nil, err
		}
		return a.Events(ctx)
	})
	if err != nil && !errors.As(err, new(admin.MissingEventsError)) {
		return nil, err
	}
	withRoutine := r.Value("routine") != ""
	rows := slices.DeleteFunc(slices.Clone(all), func(e admin.NodeEvent) bool {
		return !withRoutine && e.Kind.Definition().Class == destructive.Routine
	})
	slices.Reverse(rows)

	var incomplete ui.Node
	if err != nil {
		incomplete = ui.Notice(ui.Warn, "The list is incomplete.", ui.E("p.sentence", ui.Prose(err.Error())))
	}
	return &ui.Page{
		Title:   "Events",
		Crumbs:  crumbs(),
		Lead:    "What has deleted, truncated or lost records, and the crashes of nodes.",
		Refresh: refresh,
		Body: []ui.Node{incomplete, ui.Table[admin.NodeEvent]{
			Label: "events",
			URL:   r.URL,
			Rows:  rows,
			Key: func(e admin.NodeEvent) string {
				return fmt.Sprint(e.Node, e.First.UnixMilli(), e.Cause, e.Topic)
			},
			Text:    func(e admin.NodeEvent) string { return e.Topic + " " + e.What() + " " + e.By },
			Tools:   ui.Checkbox("routine", "true", "Show retention and compaction", withRoutine),
			Columns: eventColumns(),
		}},
	}, nil
}

func eventColumns() []ui.Column[admin.NodeEvent] {
	type row = admin.NodeEvent
	return []ui.Column[row]{
		{
			Title:   "Time",
			Compare: ui.By(func(e row) int64 { return e.Last.UnixMilli() }),
			Cell:    func(e row) ui.Node { return ui.Time(e.Last) },
		},
		{Title: "Class", Cell: classBadge},
		{Title: "Event", Wrap: true, Cell: func(e row) ui.Node {
			return []ui.Node{e.What(), ui.If(e.By != "", ui.Muted(" by ", e.By))}
		}},
		{
			Title:   "Topic",
			Wrap:    true,
			Compare: ui.By(func(e row) string { return e.Topic }),
			Cell:    func(e row) ui.Node { return e.Topic }, // no link, because the topic may be deleted
		},
		{Title: "Partition:offsets", Wide: true, Wrap: true, Cell: func(e row) ui.Node {
			const shownRanges = 3
			return ui.Mono(e.Offsets(shownRanges))
		}},
		{Title: "Size", Number: true, Wide: true, Cell: func(e row) ui.Node {
			return ui.If(e.Bytes > 0, ui.Bytes(e.Bytes))
		}},
		{Title: "Count", Number: true, Wide: true, Cell: func(e row) ui.Node { return ui.Int(e.Count) }},
		{
			Title:   "Node",
			Number:  true,
			Compare: ui.By(func(e row) int32 { return e.Node }),
			Cell:    func(e row) ui.Node { return e.Node },
		},
	}
}

func classBadge(e admin.NodeEvent) ui.Node {
	switch e.Kind.Definition().Class {
	case destructive.Abnormal:
		return ui.Badge(ui.Bad, "Abnormal")
	case destructive.Unexpected:
		return ui.Badge(ui.Warn, "Unexpected")
	case destructive.Expected:
		return ui.Badge(ui.Info, "Expected")
	default:
		return ui.Badge(ui.Neutral, "Routine")
	}
}
