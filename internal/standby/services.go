package standby

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/servicetopic"
	"ottla.dev/ottla/internal/kafka/model"
)

// servicesTimeout bounds the search for the topics that the services use.
const servicesTimeout = 5 * time.Second

// splitServices returns a warning for each service of which a standby copies some topics, but not one that they need.
// atSource reports whether the source has a topic.
func splitServices(selected []string, atSource func(topic string) bool) (warnings []string) {
	isAbsent := func(topic string) bool { return !atSource(topic) }
	for _, name := range selected {
		together := admin.TopicsOfService(name)
		// A user's topic can have a name like those of Connect, but hardly all three.
		if admin.RoleByName(name, atSource) == admin.UserTopic && slices.ContainsFunc(together, isAbsent) {
			continue
		}
		for _, other := range together {
			isWrittenAgain := strings.HasSuffix(other, "status") || strings.HasPrefix(other, model.RegistryIDsPrefix)
			if atSource(other) && !isWrittenAgain && !slices.Contains(selected, other) {
				warnings = append(warnings, fmt.Sprintf("the standby copies %s, but not %s: their service is paused "+
					"here, and lacks a part of its state after a promotion; select both, or neither", name, other))
			}
		}
	}
	return warnings
}

// checkServices rejects a choice of topics that would start a service on mirrors, or split its state between two
// clusters.
func (p *promotion) checkServices(ctx context.Context) error {
	going := namesOf(p.mirrors())
	staying := namesOf(where(p.topics(), func(t topic) bool { return t.isMirror() && !slices.Contains(going, t.name) }))
	if len(going) == 0 || len(staying) == 0 {
		return nil
	}
	for _, s := range p.findServices(ctx) {
		own := among(s.Topics, going)
		switch needed := among(s.Needs(), staying); {
		case len(own) == 0:
		case len(needed) > 0:
			return invalidf("%s cannot be promoted while %s still needs these mirrors: %s; "+
				"add them to --topics, or leave out %[1]s", listed(own), s.Name, strings.Join(needed, ", "))
		case s.Unread != nil:
			return invalidf("%s cannot be promoted without all other topics, because it is unknown which of them "+
				"%s needs: %v", listed(own), s.Name, s.Unread)
		}
	}
	return nil
}

// leaveServices adds to the topics that a failover leaves those of the services that need one. They stay paused.
func (p *promotion) leaveServices(ctx context.Context, left map[model.UUID]string) {
	services := p.findServices(ctx)
	for before := 0; len(left) > before; { // a service may use the topics of another
		before = len(left)
		staying := namesOf(where(p.chosen, func(t topic) bool { return left[t.id] != "" }))
		for _, s := range services {
			needed := among(s.Needs(), staying)
			reason := fmt.Sprintf("%s also needs %s", s.Name, listed(needed))
			if len(needed) == 0 {
				reason = fmt.Sprintf("it is unknown which topics %s needs: %v", s.Name, s.Unread)
			}
			for _, t := range p.mirrors() {
				if (len(needed) > 0 || s.Unread != nil) && left[t.id] == "" && slices.Contains(s.Topics, t.name) {
					left[t.id] = reason
				}
			}
		}
	}
}

// findServices returns the services whose state the standby's topics have.
func (p *promotion) findServices(ctx context.Context) []servicetopic.Service {
	ctx, cancel := context.WithTimeout(ctx, servicesTimeout)
	defer cancel()
	return servicetopic.Find(ctx, p.local, namesOf(p.topics()))
}

// among returns those of some names that are in a sorted list.
func among(names, sorted []string) (found []string) {
	for _, name := range names {
		if _, isIn := slices.BinarySearch(sorted, name); isIn {
			found = append(found, name)
		}
	}
	return found
}

// runningConnectors returns what a switch-over waits for if source connectors keep their offsets in some topics. Those
// store them only now and then, so a quiet source may still lack some. It must precede the last reading of the source.
func (p *promotion) runningConnectors(ctx context.Context, topics []topic) (waiting []string) {
	ctx, cancel := context.WithTimeout(ctx, servicesTimeout)
	defer cancel()
	workers, err := servicetopic.FindWorkers(ctx, p.source, namesOf(topics))
	if err != nil {
		return []string{"cannot find the topics of Connect at the source: " + err.Error()}
	}
	running, err := servicetopic.RunningSources(ctx, p.source, workers)
	if err != nil {
		return []string{err.Error()}
	}
	return running.Waiting()
}
