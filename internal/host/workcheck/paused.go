package workcheck

import (
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// pauseOf returns why the service of a topic must not act in this cluster, if there is a reason.
func (c cluster) pauseOf(topic string) standbyop.Pause {
	topics := admin.TopicsOfService(topic)
	return standbyop.StatesIn(c.image, topics).Pause(topics)
}

// paused returns the assessment of stored work that another cluster runs.
func paused(kind condition.PartKind, name string, pause standbyop.Pause) assessment {
	return working(kind, name).with(condition.Paused, pause.Error(), "")
}
