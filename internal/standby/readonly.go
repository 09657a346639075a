package standby

import (
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// readOnlyGrace is how long a switch-over may keep topics read-only before that is a problem.
const readOnlyGrace = time.Minute

// readOnlyParts reports the topics that a switch-over has left read-only. Their cluster need not have a standby.
func (s *Service) readOnlyParts() []condition.Part {
	if s.ctx.Err() != nil || !s.coordinates() {
		return nil
	}
	img := s.broker.Image()
	var names []string
	for t := range img.Topics() {
		if m := mirror.OfTopic(img, t.ID); m.State == mirror.ReadOnly && time.Since(m.Since) > readOnlyGrace {
			names = append(names, t.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []condition.Part{{
		Kind:  condition.Standby,
		Name:  "switch-over",
		State: condition.Degraded,
		Cause: "these topics have been read-only for more than a minute: " + listed(names),
		Fix: "unless it still runs, repeat `ottla standby promote` or `failback`; if the other cluster has not " +
			"promoted the topics, `ottla standby release` here makes them writable",
		PublicCause: "some topics are read-only; see `ottla standby status`",
	}}
}
