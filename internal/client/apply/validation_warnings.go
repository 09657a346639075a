package apply

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/kafka/config"
)

// ValidationWarnings returns what a user may not expect of new values for a topic's configs of schema validation. A
// removed override has the value "". Each warning calls the topic "it".
func (c *Cluster) ValidationWarnings(ctx context.Context, topic string, changed map[string]string) []string {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	warnings := c.stillValidated(ctx, topic, changed)
	if len(config.SchemaRules(topic, changed)) == 0 {
		return warnings
	}
	if query := c.writingQuery(ctx, topic); query != "" {
		return append(warnings, fmt.Sprintf("it is written by %s, which uses no schema and fails when a record "+
			"is rejected; keep validation off for this topic", query))
	}
	if c.Registry == nil { // the core build
		return warnings
	}
	naming, _ := admin.ConfigValues(ctx, c.Client, admin.TopicResource(topic)) // only a warning depends on them
	next := map[string]string{}
	maps.Copy(next, naming)
	for _, s := range config.SchemaSwitches() {
		delete(next, s.Name) // a part that already validates needs no warning
	}
	maps.Copy(next, changed)
	for _, subject := range config.ValidatedSubjects(topic, next) {
		switch versions, err := (restclient.Registry{Call: c.Registry}).Versions(ctx, subject, false); {
		case unlessNotFound(err) != nil:
			warnings = append(warnings, fmt.Sprintf(plan.UnreadableSubjectNote, subject))
		case len(versions) == 0:
			warnings = append(warnings, fmt.Sprintf(plan.EmptySubjectNote, subject))
		}
	}
	return warnings
}

// stillValidated warns of a switch that is turned off while the other vendor's switch for the same part stays on.
func (c *Cluster) stillValidated(ctx context.Context, topic string, changed map[string]string) (warnings []string) {
	turnedOff := map[string]bool{}
	for _, s := range config.SchemaSwitches() {
		if _, isChanged := changed[s.Name]; isChanged && !s.IsOn(changed) {
			turnedOff[s.Part] = true
		}
	}
	if len(turnedOff) == 0 {
		return nil
	}
	current, _ := admin.ConfigValues(ctx, c.Client, admin.TopicResource(topic)) // only a warning depends on them
	next := map[string]string{}
	maps.Copy(next, current)
	maps.Copy(next, changed)
	for _, s := range config.SchemaSwitches() {
		if turnedOff[s.Part] && s.IsOn(next) {
			warnings = append(warnings, fmt.Sprintf("it still validates %ss, because %s is true; set that to false too",
				s.Part, s.Name))
		}
	}
	return warnings
}

// writingQuery names a persistent query that writes a topic, or returns "".
func (c *Cluster) writingQuery(ctx context.Context, topic string) string {
	if c.SQL == nil {
		return ""
	}
	views, inserts, _ := c.SQL.List(ctx) // the user may not be allowed to read the catalog
	for _, view := range views {
		if view.IsMaterialized() && view.Name == topic {
			return "the materialized view " + topic
		}
	}
	for _, name := range slices.Sorted(maps.Keys(inserts)) {
		if inserts[name][0] == topic { // the other topics are its inputs
			return "the query " + name
		}
	}
	return ""
}
