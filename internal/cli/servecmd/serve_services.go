package servecmd

import (
	"strings"

	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/kafka/config"
)

// addServiceDefaults adds the built-in values that concern the services, and records their keys in ours.
//
// The variables of a container image count as a properties file. Such a node stands in for a Kafka broker, next to
// the user's own Connect workers, and neither its loopback interface nor the parent of its volume is of use outside.
func (src *SettingsSource) addServiceDefaults(props map[string]string, ours map[string]bool) {
	add := func(key, value string) {
		if _, isSet := props[key]; !isSet {
			props[key] = value
			ours[key] = true
		}
	}
	const enable = string(config.OttlaServicesEnable)
	if src.File == "" && !src.Env {
		add(enable, "true")
	}
	if strings.EqualFold(strings.TrimSpace(props[enable]), "true") {
		add(string(config.OttlaHTTPListener), serviceaddr.DefaultHTTP) // for the console
	}
}
