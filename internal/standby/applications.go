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

// This file adds warnings to the plan of a failover about applications that keep state outside the cluster.
//
// A failover returns the topics to the last checkpoint, and loses the source's later records. But the state directory
// of a Kafka Streams instance may have counted these records, and a PostgreSQL connector may have confirmed them to its
// replication slot. Some applications notice that by the gap that a failover leaves in the offsets, and repair
// themselves. The warnings name the applications, and the step that the others need.

// connectorsTimeout is short, because a failover must not wait long for what is only a warning.
const connectorsTimeout = 2 * time.Second

// applicationWarnings returns the warnings for going, the topics that fail over now. last is the last checkpoint, or
// nil.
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
func streamsApplications(topics, groups []string) (found []string) {
	for _, name := range topics {
		isChangelog := strings.HasSuffix(name, "-changelog")
		isInternal := isChangelog || strings.HasSuffix(name, "-repartition")
		if !isInternal || strings.HasPrefix(name, viewGroupPrefix) { // a SQL view checks its own stores
			continue
		}
		// Both APPLICATION and NAME may contain hyphens. An application's ID is also the name of its group, which shows
		// where it ends.
		before := len(found)
		for _, group := range groups {
			if strings.HasPrefix(name, group) && strings.HasPrefix(name[len(group):], "-") {
				found = append(found, group)
			}
		}
		// No copied group matches, but the name has the form of a store's changelog.
		if len(found) == before && isChangelog && strings.Count(name, "-") > 1 {
			found = append(found, "the owner of "+name)
		}
	}
	return distinctNames(found)
}

// streamsWarnings asks the user to delete the applications' state directories. Streams rebuilds some kinds of stores by
// itself, when a fetch inside the gap gets OFFSET_OUT_OF_RANGE. But no topic shows which kinds an application has, so
// the warning explains the exception.
func streamsWarnings(applications []string, reusesOffsets bool) []string {
	if len(applications) == 0 {
		return nil
	}
	warning := "the state directories of these Kafka Streams applications may be ahead of their topics: " +
		strings.Join(applications, ", ") + "; delete state.dir of each instance before it starts"
	// With --reuse-offsets, the failover leaves no gap: new records directly follow the copied records.
	if reusesOffsets {
		return []string{warning + ", because with --reuse-offsets no application can notice that"}
	}
	return []string{warning + ", unless it uses exactly_once_v2 and each store has a -changelog topic " +
		"(a global store has none): it then rebuilds its state by itself"}
}

// slotWarnings names the PostgreSQL connectors. Each may have confirmed changes to its slot that the checkpoint lacks,
// and the server does not send them again. MySQL and MongoDB need no warning, because they keep their logs whatever a
// connector has read.
func slotWarnings(connectors []servicetopic.Connector, reusesOffsets bool) (warnings []string) {
	var automatic, manual []string
	for _, c := range connectors {
		mode := strings.ToLower(strings.TrimSpace(c.Config["snapshot.mode"]))
		isPostgres := strings.TrimSuffix(connecttopic.ClassName(c.Config), "Connector") == "Postgres"
		if !isPostgres || mode == "initial_only" { // this mode uses no slot
			continue
		}
		// The obstacle names the setting that keeps the connector from reading its tables again by itself, or is "". In
		// the two modes below, the connector takes a snapshot without any evidence of a failover.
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
			"; a connector without automatic repairs, such as one from Debezium, needs snapshot.mode=when_needed for that")
	}
	if len(manual) > 0 {
		warnings = append(warnings, ifAhead+"fail or skip changes: "+strings.Join(distinctNames(manual), ", ")+
			"; to read the tables again, set snapshot.mode=when_needed if the connector fails, "+
			"and otherwise run `ottla connect snapshot NAME`")
	}
	return warnings
}
