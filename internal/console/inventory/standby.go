package inventory

import (
	"context"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/metadata/mirror"
)

const (
	standbyMaxAge = 3 * time.Second
	standbyWait   = time.Second
)

// StandbyStates returns the topics that have a relation to another cluster, by name. It is empty if that is unknown.
func StandbyStates(r *web.Request) map[string]mirror.Topic {
	load := func(ctx context.Context) (map[string]mirror.Topic, error) {
		states, _ := admin.StandbyStates(ctx, admin.AnyBroker(r.Kafka)) // the brokers reject a write in any case
		return states.Topics, nil
	}
	states, _ := web.Soon(r, "standby/topics", standbyMaxAge, standbyWait, load)
	return states
}

// WhyReadOnly returns why a topic rejects records, or "".
func WhyReadOnly(t mirror.Topic) string {
	switch t.State {
	case mirror.Mirroring:
		return "This is a standby topic: only the standby " + t.Standby + " writes to it"
	case mirror.ReadOnly:
		return "The topic is read-only, because another cluster is taking it over"
	default:
		return ""
	}
}

// StandbyBadge marks a topic that rejects records. It is nil for any other.
func StandbyBadge(t mirror.Topic) ui.Node {
	labels := map[mirror.State]string{mirror.Mirroring: "Standby", mirror.ReadOnly: "Read-only"}
	if !t.State.RejectsWrites() {
		return nil
	}
	return ui.Badge(ui.Info, labels[t.State]).Add(ui.A("title", WhyReadOnly(t)))
}
