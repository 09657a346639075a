package groups

import (
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/console/ui"
)

// outcomesCard shows how the jobs of a share group have ended. Other groups have no such card.
func outcomesCard(g *admin.Group) ui.Node {
	const unknown = "The count is unknown while a partition has no leader, or a node runs Apache Kafka"
	var rows [][]ui.Node
	for _, o := range g.Outcomes {
		rows = append(rows, []ui.Node{
			ui.TopicLink(o.Topic),
			ui.Known(o.Accepted, unknown),
			ui.Known(o.Rejected, unknown),
			ui.Known(o.Exhausted, unknown),
			ui.Known(o.Deleted, unknown),
		})
	}
	return ui.If(len(rows) > 0, ui.Card("Jobs that have ended", nil,
		ui.Rows("outcomes", []string{"Topic", "Accepted", "Rejected", "Exhausted", "Deleted"}, rows),
		ui.E("p.notes", "Since the group's offsets were last reset. Exhausted jobs have used all their attempts. "+
			"Deleted jobs were removed from the topic before they were finished."),
	))
}
