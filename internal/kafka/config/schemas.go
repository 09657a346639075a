package config

import "strings"

// Confluent and Redpanda have different names for the topic configs of schema validation. Both work here: the keys or
// values of a topic are validated if either name is true.

// SchemaTLSPrefix starts the ssl.* properties for the connection to confluent.schema.registry.url.
const SchemaTLSPrefix = "confluent.ssl."

func isSchemaTLS(key string) bool {
	name, hasPrefix := strings.CutPrefix(key, SchemaTLSPrefix)
	_, isKnown := Lookup("ssl." + name)
	return hasPrefix && isKnown
}

// SchemaSwitch is a topic config that turns schema validation on.
type SchemaSwitch struct {
	Name     string
	Part     string // "key" or "value"
	Strategy string // the same vendor's config for the name of the subject
}

// SchemaSwitches returns all topic configs that turn schema validation on.
func SchemaSwitches() []SchemaSwitch {
	return []SchemaSwitch{
		{"confluent.key.schema.validation", "key", "confluent.key.subject.name.strategy"},
		{"redpanda.key.schema.id.validation", "key", "redpanda.key.subject.name.strategy"},
		{"confluent.value.schema.validation", "value", "confluent.value.subject.name.strategy"},
		{"redpanda.value.schema.id.validation", "value", "redpanda.value.subject.name.strategy"},
	}
}

// SchemaConfigs returns the names of all topic configs of schema validation.
func SchemaConfigs() []string {
	names := []string{SchemaContext}
	for _, s := range SchemaSwitches() {
		names = append(names, s.Strategy, s.Name)
	}
	return names
}

// IsOn reports whether the switch is true in a topic's configs.
func (s SchemaSwitch) IsOn(configs map[string]string) bool {
	return strings.EqualFold(strings.TrimSpace(configs[s.Name]), "true")
}

func setValidateKeys(t *Topic, v value)   { t.ValidateKeys = t.ValidateKeys || v.num != 0 }
func setValidateValues(t *Topic, v value) { t.ValidateValues = t.ValidateValues || v.num != 0 }
