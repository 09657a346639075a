package mirror

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/metadata/secrettopic"
)

// configRule decides which configs a remote topic takes from its source.
type configRule struct {
	excluded       func(string) bool
	sourceDefaults bool
	// sourceRetention means that the configs for which decidesRetention is true follow the source's effective values.
	sourceRetention bool
}

const defaultsProperty = "use.defaults.from"

func newConfigRule(cfg connect.Config) configRule {
	sourceDefaults := cfg.String(defaultsProperty) == source
	return configRule{
		excluded:        matcher(cfg, "config.properties.exclude"),
		sourceDefaults:  sourceDefaults,
		sourceRetention: sourceDefaults || !cfg.IsSet(defaultsProperty),
	}
}

// earlierRetention keeps the retention of existing copies, which may be longer than that of their source.
func earlierRetention() connect.EarlierDefault {
	return connect.EarlierDefault{
		Version:  1,
		Property: defaultsProperty,
		Value:    target,
		Risk:     "a copy may delete records that its source keeps",
	}
}

// decidesRetention reports whether a topic config decides which records a topic keeps. If the source topic is kept for
// ever by its brokers' log.retention.ms, a copy with the target's default would lose its records after a week.
func decidesRetention(name string) bool {
	return slices.Contains([]string{
		"cleanup.policy", "retention.ms", "retention.bytes", "delete.retention.ms", "min.compaction.lag.ms",
	}, name)
}

// hasEffectiveValue reports whether a remote topic already has the value of a source's config, by any level of its
// configuration. A new topic is assumed to have Kafka's default, and the next sync corrects that.
func hasEffectiveValue(remote []configEntry, from configEntry) bool {
	if remote == nil {
		return isKafkasDefault(from)
	}
	return slices.ContainsFunc(remote, func(e configEntry) bool {
		return e.Name == from.Name && e.Value != nil && *e.Value == *from.Value
	})
}

func isKafkasDefault(e configEntry) bool {
	return e.Source == kmsg.ConfigSourceDefaultConfig || e.IsDefault
}

// changes returns what makes the configs of a remote topic, which are nil for a new one, follow those
// of its source.
func (r configRule) changes(from, remote []configEntry) (changes []configChange) {
	overrides := map[string]*string{}
	for _, e := range remote {
		if e.Source == kmsg.ConfigSourceDynamicTopicConfig {
			overrides[e.Name] = e.Value
		}
	}
	for _, e := range from {
		current, overridden := overrides[e.Name]
		isInherited := e.Source != kmsg.ConfigSourceDynamicTopicConfig
		switch {
		case e.Name == secrettopic.Key: // the mark could lock the mirror out of its copy, and Apache Kafka rejects it
		case e.ReadOnly, e.IsSensitive, r.excluded(e.Name):
		case r.sourceRetention && decidesRetention(e.Name) && isInherited && e.Value != nil:
			if !hasEffectiveValue(remote, e) {
				changes = append(changes, configChange{
					Name:  e.Name,
					Op:    kmsg.IncrementalAlterConfigOpSet,
					Value: e.Value,
				})
			}
		case e.Source == kmsg.ConfigSourceStaticBrokerConfig:
		case e.Value == nil, isKafkasDefault(e) && !r.sourceDefaults:
			if overridden {
				changes = append(changes, configChange{Name: e.Name, Op: kmsg.IncrementalAlterConfigOpDelete})
			}
		case current == nil || *current != *e.Value:
			changes = append(changes, configChange{Name: e.Name, Op: kmsg.IncrementalAlterConfigOpSet, Value: e.Value})
		}
	}
	return changes
}
