package health

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// This file has the problems of the services' topics. Both Diagnose and the brokers look for them.

// StateGap is the problem of a loss that has not been accepted.
func StateGap(gap *statetopic.Gap) finding.Finding {
	level := finding.Warn
	if gap.Witnessed != "" {
		level = finding.Bad
	}
	return finding.Finding{Level: level, What: gap.Problem(), Fix: gap.Remedy()}
}

// StateSpec returns the retention that a service's topic needs, both to keep its records and for the service to start.
func StateSpec(topic string) statetopic.Spec {
	startsUncompacted := topic == admin.SQLCatalogName || strings.HasPrefix(topic, model.RegistryIDsPrefix)
	return statetopic.Spec{Name: topic, AllowUnlimited: startsUncompacted}
}

// InvalidStateTopic is the problem of a topic that cannot keep a state.
func InvalidStateTopic(topic string, invalid *statetopic.InvalidError) finding.Finding {
	return finding.Finding{Level: finding.Warn, What: "topic " + topic + ": " + invalid.Problem, Fix: invalid.Remedy}
}

// FewStateReplicas reports a topic that has fewer replicas than the brokers' settings give a new one. Such a topic may
// have been created while its cluster was starting.
func FewStateReplicas(topic string, replicas, configured, brokers int) []finding.Finding {
	want := min(configured, statetopic.UsualReplicas, brokers)
	if replicas >= want {
		return nil
	}
	return []finding.Finding{{
		Level: finding.Warn,
		What: fmt.Sprintf("topic %s holds the state of a service, but has %s where the brokers are configured for %d",
			topic, human.Count(replicas, "replica", "replicas"), configured),
		Fix: fmt.Sprintf("add replicas with %s",
			finding.Ottla("cluster reassign %s --replication-factor %d --execute", topic, want)),
	}}
}

// DeletedSQLCatalog is the problem of a cluster that has reports of SQL runners, but no catalog.
func DeletedSQLCatalog() finding.Finding {
	lost := statetopic.LostError{
		Topic: admin.SQLCatalogName,
		Err:   errors.New("it went missing after SQL runners had read it"),
	}
	return finding.Finding{
		Level: finding.Bad,
		What:  lost.Error(),
		Fix: fmt.Sprintf("restore it with %s; if SQL is no longer in use, run %s",
			finding.Ottla("topic undelete %s", admin.SQLCatalogName),
			finding.Ottla("topic delete %s_status", admin.SQLCatalogName)),
	}
}

// MissingSchemas is the problem of a registry whose ID topic has records, while its own topic has none.
func MissingSchemas(topic string) finding.Finding {
	return finding.Finding{
		Level: finding.Bad,
		About: finding.Object{Type: finding.Schema},
		What:  "the schema registry has assigned IDs, but its topic " + topic + " is missing or empty",
		Fix: fmt.Sprintf("do not restart the registry, and send it POST /restore; if it is no longer in use, run %s",
			finding.Ottla("topic delete %s%s", model.RegistryIDsPrefix, topic)),
	}
}

// LostSchemas is the problem of a registry whose topic ends in its loss marker.
func LostSchemas(topic string) finding.Finding {
	return finding.Finding{
		Level: finding.Bad,
		About: finding.Object{Type: finding.Schema},
		What:  "the schema registry rejects changes, because its topic " + topic + " has lost records",
		Fix:   "do not restart the registry, and send it POST /restore to repair topic " + topic,
	}
}

// IsSchemaLossMarker reports whether the value of a record marks a registry's topic as lost.
func IsSchemaLossMarker(value []byte) bool {
	var marker struct{ Lost bool }
	return json.Unmarshal(value, &marker) == nil && marker.Lost
}
