package repair

import (
	"slices"
	"strings"
)

// These properties of a capturing connector limit its automatic repairs, as ModeProperty does.
const (
	MaxRowsProperty    = "ottla.repair.max.rows"
	DivergenceProperty = "ottla.divergence.handling.mode"
)

// RewindObstacle returns the setting that keeps a PostgreSQL connector from taking a new snapshot by itself, when a
// failover or a restore has moved its offset back behind its replication slot. It returns "" if there is none.
//
// The connector decides by this function, and the plan of a failover predicts with it.
func RewindObstacle(config map[string]string) string {
	valueOf := func(property string) string { return strings.ToLower(strings.TrimSpace(config[property])) }
	if mode := valueOf("snapshot.mode"); mode == "when_needed" || mode == "always" {
		return ""
	}
	for _, rule := range []struct {
		property string
		allowed  []string // besides leaving the property out
	}{
		{"snapshot.mode", []string{"initial"}},
		{"offset.mismatch.strategy", []string{"no_validation"}},
		{"slot.drop.on.stop", []string{"false"}},
		{ModeProperty, []string{"auto"}},
		{MaxRowsProperty, []string{"0"}},
		{DivergenceProperty, []string{"warn"}},
		// A snapshot that leaves out tables or rows would not replace all lost changes.
		{"snapshot.include.collection.list", nil},
		{"snapshot.select.statement.overrides", nil},
	} {
		if value := valueOf(rule.property); value != "" && !slices.Contains(rule.allowed, value) {
			return rule.property
		}
	}
	// A snapshot of an outbox sends its remaining messages again, and cannot bring back the deleted ones.
	for alias := range strings.SplitSeq(config["transforms"], ",") {
		if strings.HasSuffix(valueOf("transforms."+strings.TrimSpace(alias)+".type"), "eventrouter") {
			return "an outbox"
		}
	}
	return ""
}
