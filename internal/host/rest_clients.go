package host

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/client/clientfile"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/restproxy"
)

// Confluent's proxy passes properties such as consumer.isolation.level on to its Kafka clients and serializers, and
// Strimzi's bridge does the same with kafka.consumer.isolation.level. This file reads such properties.

// restClients is the result of reading the properties of the proxy's clients.
type restClients struct {
	defaults restproxy.Defaults
	handled  []string // the properties that are obeyed or have a warning
	warnings []string
}

func readRESTClients(props Properties) (c restClients) {
	const both = clientfile.Producer // a producer has every difference that a consumer has
	// A later prefix takes precedence, as in Confluent's KafkaRestConfig.
	for _, source := range []struct {
		prefix string
		role   clientfile.Role
	}{
		{"schema.registry.", both},
		{"client.", both},
		{"kafka.", both},
		{"producer.", clientfile.Producer},
		{"kafka.producer.", clientfile.Producer},
		{"consumer.", clientfile.Consumer},
		{"kafka.consumer.", clientfile.Consumer},
	} {
		own := props.Under(source.prefix)
		for _, name := range slices.Sorted(maps.Keys(own)) {
			value := own[name]
			isDefault, err := c.defaults.Set(name, value)
			difference := ""
			if err != nil {
				difference = err.Error()
			} else if !isDefault {
				difference = cmp.Or(restDifference(name, value), clientfile.Difference(source.role, name, value))
			}
			c.note(source.prefix+name, isDefault, difference)
		}
	}
	c.noteSlips(props)
	const v3Limit = "api.v3.produce.request.size.limit.max.bytes"
	if limit, _ := strconv.Atoi(props[v3Limit]); limit > 0 {
		c.note(v3Limit, false, "the limit is ottla.rest.max.request.bytes")
	}
	return c
}

// noteSlips warns of a property that would be obeyed with the right spelling or prefix, such as isolation.level.
func (c *restClients) noteSlips(props Properties) {
	known := restproxy.DefaultNames()
	for _, name := range slices.Sorted(maps.Keys(props)) {
		if slices.Contains(c.handled, name) {
			continue
		}
		meant := config.NearMiss(name, known)
		for _, prefixed := range []string{"consumer." + name, "producer." + name} {
			if slices.Contains(known, prefixed) {
				meant = prefixed
			}
		}
		if meant != "" {
			c.note(name, false, "did you mean "+meant+"?")
		}
	}
}

func (c *restClients) note(name string, isKnown bool, difference string) {
	if isKnown || difference != "" {
		c.handled = append(c.handled, name)
	}
	if difference != "" {
		c.warnings = append(c.warnings, clientfile.NotObeyed(name, difference))
	}
}

// restDifference is clientfile.Difference for the properties of serializers, and for the limit of a request.
func restDifference(name, value string) string {
	if value == "" || strings.EqualFold(value, "false") {
		return ""
	}
	switch name {
	case "schema.registry.url":
		return "only schema.registry.url without a prefix selects the registry"
	case "context.name.strategy":
		return "subjects are in the default context, unless schema.registry.url ends with /contexts/NAME"
	case "key.schema.id.serializer", "value.schema.id.serializer":
		if !strings.HasSuffix(value, ".PrefixSchemaIdSerializer") {
			return "the schema ID is written before the data, and not in a header"
		}
	case "rule.executors":
		return "a write with a schema that has rules fails, and a consumer gets the values as they are stored"
	case "json.indent.output":
		return "JSON is stored without white space, so a key that is an object can reach another partition"
	case "max.request.size":
		return "the limits are ottla.rest.max.request.bytes and the topic's max.message.bytes"
	}
	return ""
}
