package settings

import "ottla.dev/ottla/internal/kafka/config"

// A mirror follows the schema validation of its source. The copied records are not checked, so the configs take effect
// when the topic is promoted.

// addValidationDefaults adds the configs that a cluster describes only while they are set. A mirror would otherwise
// follow neither the first setting of such a config nor its removal.
func (d description) addValidationDefaults() {
	for _, name := range config.SchemaConfigs() {
		if len(d.values) > 0 && d.values[name] == "" {
			property, _ := config.LookupTopic(name)
			d.values[name] = property.Default
		}
	}
}

// dropUnsupportedValidation turns a copied switch off if the source names its subjects with its own class. The
// promoted topic would otherwise reject the records that the source accepts.
func dropUnsupportedValidation(topic string, source, copied map[string]string, found findings) {
	for _, s := range config.SchemaSwitches() {
		strategy := source[s.Strategy]
		if s.IsOn(copied) && strategy != "" && config.ValidateTopic(s.Strategy, strategy) != nil {
			copied[s.Name] = "false"
			found.add(topic, "%s is not copied to these topics, because Ottla does not support %s", s.Name, strategy)
		}
	}
}
