package standby

import (
	"fmt"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/text/finding"
)

// This file reports an abandoned switch-over in the health of the source cluster. `ottla standby promote` first makes
// the source's topics read-only. If the command is killed then, producers are rejected until an operator acts. The
// topics cannot become writable by themselves, because the other cluster may already have promoted them.

// readOnlyGrace is how long a switch-over may keep topics read-only before that is a problem.
const readOnlyGrace = time.Minute

// readOnlyTopics caches the result of findReadOnly until the metadata changes, so that a health check need not scan all
// topics.
type readOnlyTopics struct {
	changes uint64  // Service.changes before the search
	topics  []topic // without their partitions
}

// findReadOnly returns the read-only topics, in the order of their names.
func (s *Service) findReadOnly() []topic {
	// Read the counter before the metadata, so that a change during the search invalidates the result.
	found := &readOnlyTopics{changes: s.changes.Load()}
	if last := s.readOnly.Load(); last != nil && last.changes == found.changes {
		return last.topics
	}
	img := s.broker.Image()
	for t := range img.Topics() {
		if m := mirror.OfTopic(img, t.ID); m.State == mirror.ReadOnly {
			found.topics = append(found.topics, topic{Topic: m, name: t.Name, id: t.ID})
		}
	}
	s.readOnly.Store(found)
	return found.topics
}

// readOnlyParts returns an entry for the cluster's health if topics have been read-only for longer than readOnlyGrace.
// The cluster need not have a standby.
func (s *Service) readOnlyParts() []condition.Part {
	// Only one broker reports it, so that the health lists it once.
	if s.ctx.Err() != nil || !s.coordinates() {
		return nil
	}
	var names []string
	for _, t := range s.findReadOnly() {
		if time.Since(t.Since) > readOnlyGrace {
			names = append(names, t.name)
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
		Fix: fmt.Sprintf("unless it still runs, repeat %s or `failback`; if the other cluster has not promoted the "+
			"topics, %s here makes them writable", finding.Ottla("standby promote NAME"),
			finding.Ottla("standby release")),
		// This text replaces Cause for callers who have not logged in.
		PublicCause: fmt.Sprintf("some topics are read-only; see %s", finding.Ottla("standby status")),
	}}
}
