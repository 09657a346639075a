package standby

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client/repair"
	"ottla.dev/ottla/internal/client/servicetopic"
	"ottla.dev/ottla/internal/kafka/connecttopic"
	"ottla.dev/ottla/internal/standby/checkpoint"
)

// This file names the applications that keep state outside the cluster. A failover returns their topics to the last
// checkpoint, but not the state directory of Kafka Streams, or the replication slot of a PostgreSQL connector.

// connectorsTimeout is short, because a failover must not wait long for what is only a warning.
const connectorsTimeout = 2 * time.Second

// applicationWarnings returns what the applications of some topics need after a failover. last may be nil.
func (p *promotion) applicationWarnings(ctx context.Context, last *checkpoint.Checkpoint, going []topic) []string {
	names := namesOf(going)
	applications := streamsApplications(names, last.GroupsOf(idsOf(p.topics())))
	warnings := streamsWarnings(applications, p.req.ReuseOffsets)

	ctx, cancel := context.WithTimeout(ctx, connectorsTimeout)
	defer cancel()
	connectors, err := servicetopic.Connectors(ctx, p.local, names)
	if err != nil {
		warnings = append(warnings, fmt.Sprintf("it is unknown whether a connector needs a step, so check "+
			"`ottla connect list` after the failover: %v", err))
	}
	return append(warnings, slotWarnings(connectors, p.req.ReuseOffsets)...)
}

// streamsApplications finds Kafka Streams applications by their internal topics, which are named APPLICATION-NAME-KIND.
// Both names may contain hyphens, so it takes the application's group to tell where the first ends.
func streamsApplications(topics, groups []string) (found []string) {
	for _, name := range topics {
		isChangelog := strings.HasSuffix(name, "-changelog")
		isInternal := isChangelog || strings.HasSuffix(name, "-repartition")
		if !isInternal || strings.HasPrefix(name, viewGroupPrefix) { // a view checks its own stores
			continue
		}
		before := len(found)
		for _, group := range groups {
			if strings.HasPrefix(name, group) && strings.HasPrefix(name[len(group):], "-") {
				found = append(found, group)
			}
		}
		if len(found) == before && isChangelog && strings.Count(name, "-") > 1 {
			found = append(found, "the owner of "+name)
		}
	}
	return distinctNames(found)
}

// streamsWarnings gives the step for the stores that OFFSET_OUT_OF_RANGE does not repair. No topic shows which kinds of
// stores an application has.
func streamsWarnings(applications []string, reusesOffsets bool) []string {
	if len(applications) == 0 {
		return nil
	}
	warning := "the state directories of these Kafka Streams applications may be ahead of their topics: " +
		strings.Join(applications, ", ") + "; delete state.dir of each instance before it starts"
	if reusesOffsets {
		return []string{warning + ", because with --reuse-offsets no application can notice that"}
	}
	return []string{warning + ", unless it uses exactly_once_v2 and each store has a -changelog topic " +
		"(a global store has none): it then rebuilds its state by itself"}
}

// slotWarnings names the PostgreSQL connectors. Each has confirmed changes to its slot that the checkpoint may lack, and
// the server does not send them again. MySQL and MongoDB keep their logs whatever a connector has read.
func slotWarnings(connectors []servicetopic.Connector, reusesOffsets bool) (warnings []string) {
	var automatic, manual []string
	for _, c := range connectors {
		mode := strings.ToLower(strings.TrimSpace(c.Config["snapshot.mode"]))
		isPostgres := strings.TrimSuffix(connecttopic.ClassName(c.Config), "Connector") == "Postgres"
		if !isPostgres || mode == "initial_only" { // which has no slot
			continue
		}
		obstacle := repair.RewindObstacle(c.Config)
		if reusesOffsets && !slices.Contains([]string{"when_needed", "always"}, mode) {
			obstacle = "--reuse-offsets" // a connector recognizes a failover by the gap in its offsets topic
		}
		if obstacle == "" {
			automatic = append(automatic, c.Name)
		} else {
			manual = append(manual, fmt.Sprintf("%s (because of %s)", c.Name, obstacle))
		}
	}
	const ifAhead = "if their replication slots are ahead of the checkpoint, these connectors "
	if len(automatic) > 0 {
		warnings = append(warnings, ifAhead+"read their tables again: "+strings.Join(distinctNames(automatic), ", ")+
			"; a connector whose first offset is from Debezium or an earlier release needs snapshot.mode=when_needed for that")
	}
	if len(manual) > 0 {
		warnings = append(warnings, ifAhead+"fail or skip changes: "+strings.Join(distinctNames(manual), ", ")+
			"; to read the tables again, set snapshot.mode=when_needed if the connector fails, "+
			"and otherwise run `ottla connect snapshot NAME`")
	}
	return warnings
}
